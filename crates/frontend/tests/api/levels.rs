//! Format levels, as seen through the API.

use leasehold_proto::v1;
use leasehold_proto::v1::cluster_service_client::ClusterServiceClient;
use leasehold_state_machine::{LEVEL_MAX, LEVEL_MIN};
use tonic::Code;

use crate::server::{
    Server, ServerConfig, acquire_request, code_and_reason, open_session_request, renew_request,
    session_acquire_request,
};

async fn cluster_status(server: &Server) -> v1::StatusResponse {
    ClusterServiceClient::new(server.channel()).status(v1::StatusRequest::default()).await.unwrap().into_inner()
}

async fn raise_level(server: &Server, level: u32) -> Result<v1::RaiseLevelResponse, tonic::Status> {
    let mut cluster = ClusterServiceClient::new(server.channel());
    cluster.raise_level(v1::RaiseLevelRequest { level }).await.map(tonic::Response::into_inner)
}

#[tokio::test]
async fn higher_level_features_are_rejected_until_level_is_raised() {
    let server = ServerConfig { level_max: LEVEL_MIN, ..ServerConfig::default() }.start().await;
    let reported = cluster_status(&server).await;
    assert_eq!((reported.level, reported.nodes[0].level_max), (LEVEL_MIN, LEVEL_MIN));
    let before = server.node.state().last_applied();
    let too_low = (Code::FailedPrecondition, "LEVEL_TOO_LOW".to_owned());
    let rejected = server.lock_client().open_session(open_session_request(1)).await.unwrap_err();
    assert!(rejected.message().contains("level 2") && rejected.message().contains("at level 1"), "{rejected:?}");
    assert_eq!(code_and_reason::<()>(Err(rejected)), too_low);
    assert_eq!(
        code_and_reason(server.lock_client().acquire(session_acquire_request(1, "a", v1::Mode::Shared, None)).await),
        too_low
    );
    let delayed = v1::AcquireRequest { lock_delay_ms: 5, ..acquire_request("a", None) };
    assert_eq!(code_and_reason(server.lock_client().acquire(delayed).await), too_low);
    assert_eq!(server.node.state().last_applied(), before, "nothing reached the log");

    // Level 1 operations succeed even when sent concurrently with rejected ones.
    let (grant, lease) = server.hold_lock("a").await;
    let exact = v1::RenewLease { lease: lease.clone(), ttl_ms: 5_000, exact_for_token: grant.token };
    let plain = v1::RenewLease { lease, ttl_ms: 0, exact_for_token: 0 };
    let (mut one, mut other) = (server.lock_client(), server.lock_client());
    let (exact, plain) = tokio::join!(one.renew(renew_request(vec![exact])), other.renew(renew_request(vec![plain])));
    assert_eq!(code_and_reason(exact), too_low);
    assert!(plain.unwrap().into_inner().leases[0].alive);

    let unsupported = raise_level(&server, 2).await.unwrap_err();
    assert!(unsupported.message().contains("node 1 (up to 1)"), "{unsupported:?}");
    assert_eq!(code_and_reason::<()>(Err(unsupported)), (Code::FailedPrecondition, "LEVEL_UNSUPPORTED".into()));

    let dir = server.shut_down().await;
    let server = ServerConfig { temp_dir: dir, ..ServerConfig::default() }.start().await;
    let reported = cluster_status(&server).await;
    assert_eq!((reported.level, reported.nodes[0].level_max), (LEVEL_MIN, LEVEL_MAX), "an upgrade keeps the level");
    let raised = raise_level(&server, 0).await.unwrap();
    assert_eq!((raised.level, raised.level_before), (LEVEL_MAX, LEVEL_MIN));
    server.lock_client().open_session(open_session_request(1)).await.unwrap();
    assert_eq!(server.get_lock("a").await.holders[0].token, grant.token);
    assert_eq!(code_and_reason(raise_level(&server, 1).await), (Code::FailedPrecondition, "LEVEL_LOWER".into()));
}
