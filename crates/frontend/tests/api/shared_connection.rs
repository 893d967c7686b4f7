//! Many long-lived calls on one shared connection, as gRPC recommends.

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use leasehold_consensus::runtime;
use leasehold_proto::v1;
use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::hold_service_client::HoldServiceClient;
use leasehold_proto::v1::lock_service_client::LockServiceClient;
use leasehold_proto::v1::operation::Operation as OperationKind;
use tokio::task::JoinHandle;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::http::client::hold_id;
use crate::server::{
    Server, acquire_request, code_and_reason, eventually, expect_granted, release_request, renew_request, with_timeout,
};
use crate::stream::ConnectStream;

/// The server's limit on waits per connection.
const WAITS_MAX: usize = 1_024;
const EXCESS_WAITS: usize = 76;

type PendingAcquires = FuturesUnordered<JoinHandle<Result<v1::AcquireResponse, Status>>>;

fn spawn_waiters(locks: &LockServiceClient<Channel>, name: &str, count: usize) -> PendingAcquires {
    let wait = |_| {
        let (mut locks, request) = (locks.clone(), acquire_request(name, Some(30_000)));
        runtime::spawn(async move { locks.acquire(request).await.map(tonic::Response::into_inner) })
    };
    (0..count).map(wait).collect()
}

fn watch_request() -> v1::WatchRequest {
    v1::WatchRequest::default()
}

/// The renewal shares a connection with about a thousand calls that wait for its lock. If it had to queue behind them,
/// the lease would expire.
#[tokio::test]
async fn holder_can_renew_and_release_at_connection_wait_limit() {
    let server = Server::start().await;
    let (grant, lease) = server.hold_lock("hot").await;
    let channel = server.channel();
    let mut locks = LockServiceClient::new(channel.clone());
    let mut waits = spawn_waiters(&locks, "hot", WAITS_MAX + EXCESS_WAITS);
    for _ in 0..EXCESS_WAITS {
        let rejected = with_timeout(waits.next()).await.unwrap().unwrap();
        let text = rejected.as_ref().unwrap_err().message().to_owned();
        assert!(text.contains("1024 waits and watches") && text.contains("`Connect`"), "{text}");
        assert_eq!(code_and_reason(rejected), (Code::ResourceExhausted, "LIMIT_REACHED".into()));
    }
    eventually("all others wait", || server.queue_length("hot") == WAITS_MAX).await;

    let lease = v1::RenewLease { lease, ..Default::default() };
    let renewed = with_timeout(locks.renew(renew_request(vec![lease]))).await.unwrap().into_inner();
    assert!(renewed.leases[0].alive);
    expect_granted(with_timeout(locks.acquire(acquire_request("free", Some(30_000)))).await.unwrap().into_inner());
    let hold = |name| {
        let locks = acquire_request(name, None).locks;
        v1::HoldRequest { id: hold_id(name.len() as u64), locks, wait_ms: Some(5_000), ..Default::default() }
    };
    let mut holds = HoldServiceClient::new(channel);
    let held = with_timeout(holds.hold(hold("also free"))).await.unwrap().into_inner();
    assert!(matches!(held.state, Some(v1::hold_response::State::Held(_))), "{held:?}");
    assert_eq!(code_and_reason(holds.hold(hold("hot")).await), (Code::ResourceExhausted, "LIMIT_REACHED".into()));
    // Watches share the same limit. The workarounds that the error suggests must work.
    assert_eq!(
        code_and_reason(with_timeout(locks.watch(watch_request())).await.map(drop)),
        (Code::ResourceExhausted, "LIMIT_REACHED".into())
    );
    with_timeout(server.lock_client().watch(watch_request())).await.expect("on another connection");
    let mut stream = with_timeout(ConnectStream::open_with_client(&mut locks)).await;
    stream
        .send(vec![
            (1, OperationKind::Watch(watch_request())),
            (2, OperationKind::Acquire(acquire_request("hot", Some(50)))),
        ])
        .await;
    assert!(matches!(stream.next_response(1).await, Answer::Watch(_)));
    assert!(matches!(stream.next_response(2).await, Answer::Acquire(_)));

    assert!(with_timeout(locks.release(release_request("hot", grant.token))).await.unwrap().into_inner().released);
}

#[tokio::test]
async fn canceled_waits_and_watches_free_connection_slots() {
    let server = Server::start().await;
    server.hold_lock("hot").await;
    let mut locks = server.lock_client();
    for _ in 0..2 {
        let waits = spawn_waiters(&locks, "hot", WAITS_MAX / 2);
        eventually("they wait", || server.queue_length("hot") == WAITS_MAX / 2).await;
        let mut watches = Vec::new();
        for _ in 0..WAITS_MAX / 2 {
            watches.push(with_timeout(locks.watch(watch_request())).await.unwrap());
        }
        assert!(with_timeout(locks.watch(watch_request())).await.is_err(), "at the limit");
        waits.iter().for_each(JoinHandle::abort);
        drop(watches);
        eventually("nobody waits", || server.queue_length("hot") == 0).await;
        // The watches end only once the node detects that they were dropped.
        let again = async { while locks.watch(watch_request()).await.is_err() {} };
        with_timeout(again).await;
    }
}
