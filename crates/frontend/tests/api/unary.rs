//! The basic lifecycle of locks and leases over unary calls.

use leasehold_frontend::FrontendOptions;
use leasehold_proto::v1;
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::cluster_service_client::ClusterServiceClient;
use leasehold_proto::v1::operation::Operation as OperationKind;
use tonic::Code;

use crate::server::{
    Server, acquire_request, code_and_reason, eventually, expect_granted, invalid_field, release_request,
    renew_request, request_id, spawn_waiter,
};
use crate::stream::ConnectStream;

fn lease_renewal(lease: &str, ttl_ms: u64) -> v1::RenewLease {
    v1::RenewLease { lease: lease.into(), ttl_ms, exact_for_token: 0 }
}

#[tokio::test]
async fn successive_grants_have_increasing_tokens() {
    let server = Server::start().await;
    let (first, _) = server.hold_lock("a").await;
    server.release("a", first.token).await;
    let (second, _) = server.hold_lock("a").await;
    assert!(second.token > first.token);

    let again = server.lock_client().release(release_request("a", first.token)).await.unwrap().into_inner();
    assert_eq!((again.released, again.reason()), (false, v1::LossReason::Released));
    let got = server.lock_client().get(v1::GetRequest { name: "a".into(), ..Default::default() }).await.unwrap();
    let lock = got.into_inner().lock.unwrap();
    assert_eq!(lock.namespace, "default");
    assert_eq!(lock.holders[0].token, second.token, "a late release is harmless");
}

#[tokio::test]
async fn try_lock_on_held_lock_returns_holder() {
    let server = Server::start().await;
    let (grant, lease) = server.hold_lock("a").await;
    let response = server.lock_client().acquire(acquire_request("a", None)).await.unwrap().into_inner();
    let Some(AcquireResult::Busy(busy)) = response.result else { panic!("not busy: {response:?}") };
    assert_eq!((busy.name.as_str(), busy.waiters), ("a", 0));
    assert_eq!((busy.holders[0].token, busy.holders[0].owner.as_str()), (grant.token, "tester"));
    assert_eq!(busy.holders[0].lease, lease);
}

#[tokio::test]
async fn acquire_with_same_request_id_is_idempotent() {
    let server = Server::start().await;
    let mut request = acquire_request("a", None);
    request.request_id = request_id(1);
    let first = expect_granted(server.lock_client().acquire(request.clone()).await.unwrap().into_inner());
    request.attempt = 2;
    let second = expect_granted(server.lock_client().acquire(request.clone()).await.unwrap().into_inner());
    assert_eq!((&first.lease, first.grants[0].token), (&second.lease, second.grants[0].token));

    request.attempt = 1;
    assert_eq!(
        code_and_reason(server.lock_client().acquire(request.clone()).await),
        (Code::Aborted, "SUPERSEDED".into())
    );
    request.attempt = 3;
    request.owner = "somebody else".into();
    let error = code_and_reason(server.lock_client().acquire(request).await);
    assert_eq!(error, (Code::InvalidArgument, "BODY_MISMATCH".into()));
}

#[tokio::test]
async fn multi_lock_acquire_is_all_or_nothing() {
    let server = Server::start().await;
    let (grant, _) = server.hold_lock("b").await;
    let mut both = acquire_request("a", None);
    both.locks.push(v1::LockRequest { name: "b".into(), ..Default::default() });
    let response = server.lock_client().acquire(both.clone()).await.unwrap().into_inner();
    assert!(matches!(&response.result, Some(AcquireResult::Busy(busy)) if busy.name == "b"), "{response:?}");
    server.release("b", grant.token).await;
    let granted = expect_granted(server.lock_client().acquire(both).await.unwrap().into_inner());
    assert_eq!(granted.grants.len(), 2);
}

#[tokio::test]
async fn release_with_token_of_another_lock_is_rejected() {
    let server = Server::start().await;
    let (grant, _) = server.hold_lock("a").await;
    let error = code_and_reason(server.lock_client().release(release_request("b", grant.token)).await);
    assert_eq!(error, (Code::FailedPrecondition, "WRONG_TOKEN".into()));
    assert_eq!(invalid_field(server.lock_client().release(release_request("a", 0)).await), "token");
    assert_eq!(server.node.state().get_lock("default", "a").unwrap().holders.len(), 1);
}

#[tokio::test]
async fn batch_renewal_returns_result_per_lease() {
    let server = Server::start().await;
    let (_, lease) = server.hold_lock("a").await;
    let leases = vec![lease_renewal("00000000000000ff", 0), lease_renewal(&lease, 120_000), lease_renewal(&lease, 1)];
    let response = server.lock_client().renew(renew_request(leases)).await.unwrap().into_inner();
    assert!(!response.leases[0].alive);
    assert!(response.leases[1].alive);
    assert!((60_001..=120_000).contains(&response.leases[1].ttl_ms), "{}", response.leases[1].ttl_ms);
    let error = response.leases[2].error.as_ref().unwrap();
    assert_eq!((error.code, error.field.as_str()), (Code::InvalidArgument.into(), "leases[2].ttl_ms"));

    let alone = renew_request(vec![lease_renewal(&lease, 1)]);
    assert_eq!(invalid_field(server.lock_client().renew(alone).await), "leases[0].ttl_ms");
    let unknown = renew_request(vec![lease_renewal("00000000000000ff", 0)]);
    assert!(!server.lock_client().renew(unknown).await.unwrap().into_inner().leases[0].alive);
}

#[tokio::test]
async fn closing_lease_releases_its_locks() {
    let server = Server::start().await;
    let (_, lease) = server.hold_lock("a").await;
    let close = || v1::CloseLeaseRequest { lease: lease.clone() };
    let closed = server.lock_client().close_lease(close()).await.unwrap().into_inner();
    assert_eq!((closed.closed, closed.grants_ended), (true, 1));
    assert!(!server.lock_client().close_lease(close()).await.unwrap().into_inner().closed);
    server.hold_lock("a").await;
}

#[tokio::test]
async fn get_of_free_lock_returns_empty_lock() {
    let server = Server::start().await;
    let request = v1::GetRequest { namespace: "other".into(), name: "nobody's".into(), stale: false };
    let lock = server.lock_client().get(request).await.unwrap().into_inner().lock.unwrap();
    assert_eq!((lock.namespace.as_str(), lock.name.as_str()), ("other", "nobody's"));
    assert!(lock.holders.is_empty() && lock.waiters.is_empty());
    assert!(lock.revision > 0);
}

#[tokio::test]
async fn list_paginates_without_gaps() {
    let server = Server::start().await;
    for name in ["b/1", "a/1", "b/3", "b/2", "c", "b/4", "b/5"] {
        server.hold_lock(name).await;
    }
    let mut names = Vec::new();
    let mut page_token = String::new();
    let mut pages = 0;
    loop {
        let request = v1::ListRequest { prefix: "b/".into(), page_size: 2, page_token, ..Default::default() };
        let page = server.lock_client().list(request).await.unwrap().into_inner();
        names.extend(page.locks.into_iter().map(|lock| lock.name));
        pages += 1;
        page_token = page.next_page_token;
        if page_token.is_empty() {
            break;
        }
    }
    assert_eq!(names, ["b/1", "b/2", "b/3", "b/4", "b/5"]);
    assert_eq!(pages, 3);
    let foreign = v1::ListRequest { page_token: "nonsense".into(), ..Default::default() };
    assert_eq!(invalid_field(server.lock_client().list(foreign).await), "page_token");
    let oversized = v1::ListRequest { page_size: 1_001, ..Default::default() };
    assert_eq!(invalid_field(server.lock_client().list(oversized).await), "page_size");
}

#[tokio::test]
async fn contended_locks_are_listed_by_longest_wait() {
    let server = Server::start().await;
    let mut waits = Vec::new();
    for name in ["b/1", "b/2", "b/3", "b/4", "c"] {
        server.hold_lock(name).await;
    }
    for name in ["b/3", "b/1", "c", "b/4", "b/3"] {
        waits.push(spawn_waiter(&server, acquire_request(name, Some(30_000))).await);
    }
    let list_request = |prefix: &str, page_token| v1::ListRequest {
        prefix: prefix.into(),
        page_size: 2,
        page_token,
        longest_wait_first: true,
        ..Default::default()
    };
    let mut pages = Vec::new();
    let mut page_token = String::new();
    loop {
        let page = server.lock_client().list(list_request("b/", page_token)).await.unwrap().into_inner();
        assert!(page.longest_wait_first);
        pages.push(page.locks.into_iter().map(|lock| (lock.name, lock.waiter_count)).collect::<Vec<_>>());
        page_token = page.next_page_token;
        if page_token.is_empty() {
            break;
        }
    }
    assert_eq!(pages, [vec![("b/3".into(), 2), ("b/1".into(), 1)], vec![("b/4".into(), 1)]]);
    let uncontended = server.lock_client().list(list_request("b/2", String::new())).await.unwrap().into_inner();
    assert_eq!((uncontended.locks.len(), uncontended.next_page_token.as_str()), (0, ""), "it has no waiters");

    let by_name = v1::ListRequest { page_size: 1, ..Default::default() };
    let by_name = server.lock_client().list(by_name).await.unwrap().into_inner();
    assert!(!by_name.longest_wait_first);
    assert_eq!(invalid_field(server.lock_client().list(list_request("", by_name.next_page_token)).await), "page_token");
}

#[tokio::test]
async fn status_lists_members() {
    let server = Server::start().await;
    let mut cluster = ClusterServiceClient::new(server.channel());
    let status = cluster.status(v1::StatusRequest::default()).await.unwrap().into_inner();
    assert_eq!((status.leader, status.node_id), (Some(1), 1));
    assert_eq!(status.cluster_id.len(), 32);
    assert_eq!(status.nodes.len(), 1);
    assert_eq!(status.nodes[0].address, server.grpc_addr.to_string());
    assert_eq!(status.nodes[0].role(), v1::Role::Leader);
    assert!(status.nodes[0].up && status.nodes[0].applied > 0);
}

/// A lock records only its most recent loss, but a retried release must report how its own grant ended.
#[tokio::test]
async fn repeated_release_returns_loss_reason_of_own_shared_grant() {
    let server = Server::start().await;
    let shared = |ttl_ms| {
        let locks = vec![v1::LockRequest { name: "a".into(), mode: v1::Mode::Shared.into(), ..Default::default() }];
        v1::AcquireRequest { locks, ttl_ms, ..acquire_request("a", None) }
    };
    let (released, last) = (server.acquire_now(shared(60_000)).await, server.acquire_now(shared(60_000)).await);
    server.release("a", released.token).await;
    let expired = server.acquire_now(shared(200)).await;
    eventually("it expires", || server.node.state().get_lock("default", "a").unwrap().holders.len() == 1).await;
    server.release("a", last.token).await;
    let ends = [(&released, v1::LossReason::Released), (&expired, v1::LossReason::Expired)];
    for (grant, reason) in ends {
        let again = server.lock_client().release(release_request("a", grant.token)).await.unwrap().into_inner();
        assert_eq!((again.released, again.reason()), (false, reason));
    }
    // Repeat the check over a stream, with several locks.
    let mut stream = ConnectStream::open(&server).await;
    let locks = ends.map(|(grant, _)| v1::HeldLock { name: "a".into(), token: grant.token }).to_vec();
    stream.send(vec![(1, OperationKind::Release(v1::ReleaseRequest { locks, ..Default::default() }))]).await;
    let Answer::Release(again) = stream.next_response(1).await else { panic!("not a release response") };
    assert_eq!(again.locks.iter().map(v1::ReleasedLock::reason).collect::<Vec<_>>(), ends.map(|(_, reason)| reason));
}

/// Simulates a lost release response, retried on a node that has already discarded the release event.
#[tokio::test]
async fn repeated_release_returns_released_after_later_grants() {
    let server = Server::start_with(FrontendOptions { watch_events_max: 1, ..FrontendOptions::default() }).await;
    let (first, _) = server.hold_lock("a").await;
    server.release("a", first.token).await;
    for _ in 0..3 {
        let (next, _) = server.hold_lock("a").await;
        server.release("a", next.token).await;
    }
    let again = server.lock_client().release(release_request("a", first.token)).await.unwrap().into_inner();
    assert_eq!((again.released, again.reason()), (false, v1::LossReason::Released));
}

#[tokio::test]
async fn exact_renewal_sets_requested_ttl() {
    let server = Server::start().await;
    let (grant, lease) = server.hold_lock("a").await;
    for (ttl_ms, all_or_nothing) in [(50_000, false), (10_000, true), (20_000, false)] {
        let one = v1::RenewLease { lease: lease.clone(), ttl_ms, exact_for_token: grant.token };
        // A request may list the same lease twice.
        let request = v1::RenewRequest { leases: vec![one; 2], all_or_nothing };
        let renewed = server.lock_client().renew(request).await.unwrap().into_inner().leases;
        assert!(renewed.iter().all(|one| one.alive && !one.untouched && one.ttl_ms == ttl_ms), "{renewed:?}");
    }
}
