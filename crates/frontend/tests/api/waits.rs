//! Waiting acquires, and every way in which a wait can end.

use std::time::Duration;

use leasehold_consensus::runtime;
use leasehold_proto::v1;
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_state_machine::{RequestId, RequestView};
use tonic::{Code, Request};

use crate::server::{
    Server, acquire_request, code_and_reason, eventually, expect_granted, request_id, spawn_waiter, with_timeout,
};

#[tokio::test]
async fn release_grants_lock_to_first_waiter() {
    let server = Server::start().await;
    let (grant, _) = server.hold_lock("a").await;
    let first = spawn_waiter(&server, acquire_request("a", Some(30_000))).await;
    let second = spawn_waiter(&server, acquire_request("a", Some(30_000))).await;
    server.release("a", grant.token).await;
    let granted = expect_granted(with_timeout(first).await.unwrap().unwrap());
    assert!(granted.grants[0].token > grant.token);
    assert_eq!((granted.confirm, granted.ttl_ms), (true, 0), "a grant after a wait must be confirmed");
    assert!(!second.is_finished());
    assert_eq!(server.queue_length("a"), 1);
}

#[tokio::test]
async fn lease_expiry_grants_lock_to_waiter() {
    let server = Server::start().await;
    let mut short = acquire_request("a", None);
    short.ttl_ms = 200;
    server.lock_client().acquire(short).await.unwrap();
    // On a busy machine, the lease may have expired before this call is queued.
    expect_granted(
        with_timeout(server.lock_client().acquire(acquire_request("a", Some(30_000)))).await.unwrap().into_inner(),
    );
}

#[tokio::test]
async fn wait_times_out_at_log_time_deadline() {
    let server = Server::start().await;
    server.hold_lock("a").await;
    let other = spawn_waiter(&server, acquire_request("a", Some(30_000))).await;
    let waiter = spawn_waiter(&server, acquire_request("a", Some(100))).await;
    let response = with_timeout(waiter).await.unwrap().unwrap();
    let Some(AcquireResult::WaitEnded(ended)) = response.result else { panic!("{response:?}") };
    assert_eq!(ended.waiters, 1, "the other one still waits");
    drop(other);
}

/// The first response may have been lost. Returning `Ended` to the retry would imply that there had been a grant.
#[tokio::test]
async fn retry_of_timed_out_wait_reports_timeout_again() {
    let server = Server::start().await;
    server.hold_lock("a").await;
    for _ in 0..2 {
        let waiting = v1::AcquireRequest { request_id: request_id(1), ..acquire_request("a", Some(50)) };
        let response = with_timeout(server.lock_client().acquire(waiting)).await.unwrap().into_inner();
        assert!(matches!(response.result, Some(AcquireResult::WaitEnded(_))), "{response:?}");
    }
}

#[tokio::test]
async fn dropped_call_leaves_queue() {
    let server = Server::start().await;
    server.hold_lock("a").await;
    // Test both a node-generated request id and a client-supplied one, which the client could retry with.
    for id in [None, request_id(1)] {
        let waiter =
            spawn_waiter(&server, v1::AcquireRequest { request_id: id, ..acquire_request("a", Some(30_000)) }).await;
        waiter.abort();
        eventually("left the queue", || server.queue_length("a") == 0).await;
    }
}

#[tokio::test]
async fn client_deadline_removes_waiter_from_queue() {
    let server = Server::start().await;
    server.hold_lock("a").await;
    let mut request = Request::new(acquire_request("a", Some(30_000)));
    request.set_timeout(Duration::from_millis(500));
    let status = with_timeout(server.lock_client().acquire(request)).await.unwrap_err();
    // The error comes from the node, or from the client library if that times out first.
    assert!(matches!(status.code(), Code::DeadlineExceeded | Code::Cancelled), "{status:?}");
    eventually("left the queue", || server.queue_length("a") == 0).await;
}

#[tokio::test]
async fn later_attempt_supersedes_waiting_call() {
    let server = Server::start().await;
    let (grant, _) = server.hold_lock("a").await;
    let mut request = acquire_request("a", Some(30_000));
    request.request_id = request_id(1);
    let first = spawn_waiter(&server, request.clone()).await;
    request.attempt = 2;
    let mut locks = server.lock_client();
    let second = runtime::spawn(async move { locks.acquire(request).await.map(tonic::Response::into_inner) });
    let superseded = code_and_reason(with_timeout(first).await.unwrap());
    assert_eq!(superseded, (Code::Aborted, "SUPERSEDED".into()));
    let attempt = || server.node.state().request_status(RequestId { client: 0xC1, counter: 1 });
    eventually("re-armed", || attempt() == RequestView::Waiting { attempt: 2 }).await;
    assert_eq!(server.queue_length("a"), 1, "a request is queued once");
    server.release("a", grant.token).await;
    expect_granted(with_timeout(second).await.unwrap().unwrap());
}

/// Simulates two threads that share a client instance and omit `lowest_unanswered`.
#[tokio::test]
async fn concurrent_waits_of_one_client_are_independent() {
    let server = Server::start().await;
    let (a, _) = server.hold_lock("a").await;
    let (b, _) = server.hold_lock("b").await;
    let wait_request =
        |counter, name| v1::AcquireRequest { request_id: request_id(counter), ..acquire_request(name, Some(30_000)) };
    let first = spawn_waiter(&server, wait_request(1, "a")).await;
    let second = spawn_waiter(&server, wait_request(2, "b")).await;
    server.release("b", b.token).await;
    expect_granted(with_timeout(second).await.unwrap().unwrap());
    // The first thread resends its request, as clients do for any wait longer than 30 s.
    let mut locks = server.lock_client();
    let again = v1::AcquireRequest { attempt: 2, ..wait_request(1, "a") };
    let again = runtime::spawn(async move { locks.acquire(again).await.map(tonic::Response::into_inner) });
    assert_eq!(code_and_reason(with_timeout(first).await.unwrap()), (Code::Aborted, "SUPERSEDED".into()));
    server.release("a", a.token).await;
    expect_granted(with_timeout(again).await.unwrap().unwrap());
}

#[tokio::test]
async fn cancel_ends_wait_and_reports_reason() {
    let server = Server::start().await;
    server.hold_lock("a").await;
    let mut request = acquire_request("a", Some(30_000));
    request.request_id = request_id(1);
    let waiter = spawn_waiter(&server, request).await;
    let cancel = v1::CancelAcquireRequest { request_id: request_id(1), attempt: 1 };
    let canceled = server.lock_client().cancel_acquire(cancel).await.unwrap().into_inner();
    assert!(canceled.left_queue && !canceled.undid_grant);
    let response = with_timeout(waiter).await.unwrap().unwrap();
    let Some(AcquireResult::Ended(ended)) = response.result else { panic!("{response:?}") };
    assert_eq!(ended.reason(), v1::LossReason::Cancelled);
}

#[tokio::test]
async fn cancel_undoes_grant() {
    let server = Server::start().await;
    let mut request = acquire_request("a", None);
    request.request_id = request_id(1);
    server.lock_client().acquire(request).await.unwrap();
    let cancel = v1::CancelAcquireRequest { request_id: request_id(1), attempt: 1 };
    let canceled = server.lock_client().cancel_acquire(cancel).await.unwrap().into_inner();
    assert!(canceled.undid_grant);
    server.hold_lock("a").await;
}

#[tokio::test]
async fn shutdown_ends_calls_but_keeps_waiters_queued() {
    let mut server = Server::start().await;
    server.hold_lock("a").await;
    let mut request = acquire_request("a", Some(30_000));
    request.request_id = request_id(1);
    let waiter = spawn_waiter(&server, request).await;
    server.stop_frontend().await;
    assert_eq!(code_and_reason(with_timeout(waiter).await.unwrap()), (Code::Unavailable, "STOPPING".into()));
    assert_eq!(server.queue_length("a"), 1, "the wait can resume on another node");
}

/// The client does not have the generated request id, so it cannot resume the wait. If the wait stayed queued, it would
/// be granted the lock, and the client's retry would queue behind it.
#[tokio::test]
async fn shutdown_cancels_waits_with_server_generated_ids() {
    let mut server = Server::start().await;
    server.hold_lock("a").await;
    let waiter = spawn_waiter(&server, acquire_request("a", Some(30_000))).await;
    server.stop_frontend().await;
    assert_eq!(code_and_reason(with_timeout(waiter).await.unwrap()), (Code::Unavailable, "STOPPING".into()));
    assert_eq!(server.queue_length("a"), 0);
}
