//! Limits, as seen by clients and operators.

use leasehold_frontend::FrontendOptions;
use leasehold_proto::v1;
use leasehold_proto::v1::cluster_service_client::ClusterServiceClient;
use leasehold_state_machine::Limits;
use tonic::{Code, Status};

use crate::server::{
    Server, acquire_request, code_and_reason, expect_granted, http_get, invalid_field, release_request, renew_request,
    with_timeout,
};

async fn set_limits(
    server: &Server,
    namespace: &str,
    changes: &[(&str, Option<u64>)],
) -> Result<Vec<v1::LimitChanged>, Status> {
    let change = |(name, value): &(&str, Option<u64>)| v1::LimitChange { name: (*name).into(), value: *value };
    let changes = changes.iter().map(change).collect();
    let request = v1::SetLimitsRequest { namespace: namespace.into(), changes };
    let response = ClusterServiceClient::new(server.channel()).set_limits(request).await;
    response.map(|response| response.into_inner().limits)
}

async fn get_limit(server: &Server, namespace: &str, name: &str) -> v1::LimitInfo {
    let request = v1::GetLimitsRequest { namespace: namespace.into(), stale: false };
    let limits = ClusterServiceClient::new(server.channel()).get_limits(request).await.unwrap().into_inner().limits;
    limits.into_iter().find(|limit| limit.name == name).unwrap()
}

#[tokio::test]
async fn concurrent_limit_changes_are_all_applied() {
    let server = Server::start().await;
    let (one, other) = tokio::join!(
        set_limits(&server, "", &[("leases_max", Some(9))]),
        set_limits(&server, "", &[("value_bytes_max", Some(8)), ("actor_bytes_max", Some(100))])
    );
    assert_eq!((one.unwrap().len(), other.unwrap().len()), (1, 2));
    let expected = Limits { leases_max: 9, value_bytes_max: 8, actor_bytes_max: 100, ..Limits::default() };
    assert_eq!(*server.node.state().limits("any"), expected);
}

#[tokio::test]
async fn namespace_inherits_cluster_limit_unless_overridden() {
    let server = Server::start().await;
    let changed = set_limits(&server, "a", &[("leases_max", Some(5))]).await.unwrap().remove(0);
    assert_eq!(changed.value_before, Limits::default().leases_max);
    let limit = changed.limit.unwrap();
    assert_eq!((limit.value, limit.own, limit.default_value), (5, true, Limits::default().leases_max));
    set_limits(&server, "", &[("leases_max", Some(70)), ("lock_delay_ms_max", Some(0))]).await.unwrap();
    let limit = get_limit(&server, "a", "leases_max").await;
    assert_eq!((limit.value, limit.own, limit.default_value), (5, true, 70));
    assert_eq!(get_limit(&server, "a", "lock_delay_ms_max").await.value, 0);
    let changed = set_limits(&server, "a", &[("leases_max", None)]).await.unwrap().remove(0);
    assert_eq!((changed.value_before, changed.limit.unwrap().value), (5, 70));
    assert!(!get_limit(&server, "a", "leases_max").await.own);
}

/// The names and owners of held locks may exceed the lowered limits.
#[tokio::test]
async fn lowered_limits_do_not_affect_existing_grants() {
    let server = Server::start().await;
    let name = "n".repeat(500);
    let (grant, lease) = server.hold_lock(&name).await;
    let lowered = [("name_bytes_max", Some(64)), ("ttl_ms_max", Some(30_000)), ("leases_max", Some(1))];
    set_limits(&server, "", &lowered).await.unwrap();
    assert_eq!(invalid_field(server.lock_client().acquire(acquire_request(&name, None)).await), "ttl_ms");
    let short = v1::AcquireRequest { ttl_ms: 0, ..acquire_request(&name, None) };
    assert_eq!(invalid_field(server.lock_client().acquire(short).await), "locks[0].name");
    let again = renew_request(vec![v1::RenewLease { lease, ttl_ms: 60_000, exact_for_token: 0 }]);
    assert!(server.lock_client().renew(again).await.unwrap().into_inner().leases[0].alive);
    assert_eq!(server.get_lock(&name).await.holders[0].token, grant.token);
    let check = v1::CheckTokenRequest { name: name.clone(), token: grant.token, ..Default::default() };
    assert!(server.lock_client().check_token(check).await.unwrap().into_inner().current);
    let released = server.lock_client().release(release_request(&name, grant.token)).await.unwrap();
    assert!(released.into_inner().released);
}

#[tokio::test]
async fn invalid_limit_change_reports_field() {
    let server = Server::start().await;
    let before = server.node.state().last_applied();
    assert_eq!(invalid_field(set_limits(&server, "", &[]).await), "changes");
    assert_eq!(invalid_field(set_limits(&server, "", &[("nonsense", None)]).await), "changes");
    assert_eq!(invalid_field(set_limits(&server, "", &[("leases_max", Some(0))]).await), "leases_max");
    assert_eq!(invalid_field(set_limits(&server, "\n", &[("leases_max", Some(1))]).await), "namespace");
    assert_eq!(server.node.state().last_applied(), before, "nothing reached the log");
    let one = vec![v1::LimitChange { name: "leases_max".into(), value: Some(0) }];
    let request = v1::SetLimitsRequest { namespace: String::new(), changes: one };
    let rejected = ClusterServiceClient::new(server.channel()).set_limits(request).await;
    assert_eq!(code_and_reason(rejected), (Code::InvalidArgument, "INVALID_FIELD".into()));
}

#[tokio::test]
async fn metric_reports_limit_usage_ratio() {
    let server = Server::start().await;
    set_limits(&server, "default", &[("leases_max", Some(4))]).await.unwrap();
    let (grant, _) = server.hold_lock("a").await;
    let text = http_get(server.http_addr, "/metrics").await.body;
    assert!(text.contains("\n# TYPE leasehold_limit_use_ratio gauge\n"), "{text}");
    assert!(text.contains("\nleasehold_limit_use_ratio{namespace=\"default\",limit=\"leases_max\"} 0.25\n"), "{text}");
    assert!(text.contains("\nleasehold_limit_use_ratio{namespace=\"\",limit=\"instances_max\"} 0.000001\n"), "{text}");
    server.release("a", grant.token).await;
    let text = http_get(server.http_addr, "/metrics").await.body;
    assert!(!text.contains("namespace=\"default\",limit"), "namespaces without leases are omitted: {text}");
}

#[tokio::test]
async fn acquire_is_rejected_at_memory_limit_until_locks_are_released() {
    let server = Server::start_with(FrontendOptions { memory_max: Some(1), ..FrontendOptions::default() }).await;
    let (mut locks, mut held) = (server.lock_client(), Vec::new());
    let rejected = loop {
        let lock = |number| v1::LockRequest { name: format!("{}-{number}", held.len()), ..Default::default() };
        let several = v1::AcquireRequest { locks: (0..64).map(lock).collect(), ..acquire_request("", None) };
        match locks.acquire(several).await {
            Ok(response) => held.push(expect_granted(response.into_inner()).lease),
            Err(status) => break status,
        }
    };
    assert!(rejected.message().contains("memory-mib"), "{rejected:?}");
    assert_eq!(code_and_reason::<()>(Err(rejected)), (Code::ResourceExhausted, "LIMIT_REACHED".into()));
    let again = renew_request(vec![v1::RenewLease { lease: held[0].clone(), ..Default::default() }]);
    assert!(locks.renew(again).await.unwrap().into_inner().leases[0].alive);
    let memory_freed = async {
        while locks.acquire(acquire_request("late", None)).await.is_err() {
            if let Some(lease) = held.pop() {
                assert!(locks.close_lease(v1::CloseLeaseRequest { lease }).await.unwrap().into_inner().closed);
            }
        }
    };
    with_timeout(memory_freed).await;
}
