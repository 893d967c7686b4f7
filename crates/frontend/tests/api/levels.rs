//! Format levels, as seen through the API.

use leasehold_proto::v1;
use leasehold_proto::v1::cluster_service_client::ClusterServiceClient;
use leasehold_state_machine::{LEVEL_MAX, LEVEL_SERVING_MIN};
use tonic::Code;

use crate::server::{Server, ServerConfig, code_and_reason};

async fn cluster_status(server: &Server) -> v1::StatusResponse {
    ClusterServiceClient::new(server.channel()).status(v1::StatusRequest::default()).await.unwrap().into_inner()
}

async fn raise_level(server: &Server, level: u32) -> Result<v1::RaiseLevelResponse, tonic::Status> {
    let mut cluster = ClusterServiceClient::new(server.channel());
    cluster.raise_level(v1::RaiseLevelRequest { level }).await.map(tonic::Response::into_inner)
}

#[tokio::test]
async fn level_is_raised_only_on_request_and_never_lowered() {
    let server = ServerConfig { level_max: LEVEL_SERVING_MIN, ..ServerConfig::default() }.start().await;
    let reported = cluster_status(&server).await;
    assert_eq!((reported.level, reported.nodes[0].level_max), (LEVEL_SERVING_MIN, LEVEL_SERVING_MIN));
    let (grant, _) = server.hold_lock("a").await;

    let unsupported = raise_level(&server, LEVEL_MAX).await.unwrap_err();
    assert!(unsupported.message().contains("node 1 (up to 8)"), "{unsupported:?}");
    assert_eq!(code_and_reason::<()>(Err(unsupported)), (Code::FailedPrecondition, "LEVEL_UNSUPPORTED".into()));

    let dir = server.shut_down().await;
    let server = ServerConfig { temp_dir: dir, ..ServerConfig::default() }.start().await;
    let reported = cluster_status(&server).await;
    assert_eq!(
        (reported.level, reported.nodes[0].level_max),
        (LEVEL_SERVING_MIN, LEVEL_MAX),
        "an upgrade keeps the level"
    );
    let raised = raise_level(&server, 0).await.unwrap();
    assert_eq!((raised.level, raised.level_before), (LEVEL_MAX, LEVEL_SERVING_MIN));
    assert_eq!(server.get_lock("a").await.holders[0].token, grant.token);
    assert_eq!(code_and_reason(raise_level(&server, 1).await), (Code::FailedPrecondition, "LEVEL_LOWER".into()));
}
