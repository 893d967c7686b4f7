//! Converting a grant to another mode without releasing the lock.

use leasehold_proto::v1;
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_state_machine::{RequestId, RequestView};
use tonic::Code;

use crate::server::{
    Server, code_and_reason, eventually, expect_granted, release_request, request_id, session_acquire_request,
    spawn_waiter, with_timeout,
};

fn conversion_request(token: u64, mode: v1::Mode, wait_ms: Option<u64>) -> v1::AcquireRequest {
    v1::AcquireRequest {
        locks: vec![v1::LockRequest { name: "a".into(), mode: mode.into(), ..Default::default() }],
        replaces: token,
        wait_ms,
        request_id: request_id(1),
        ..Default::default()
    }
}

/// Starts a server on which two sessions hold lock `a` in shared mode.
async fn start_with_shared_lock() -> (Server, v1::Grant, v1::Grant) {
    let server = Server::start().await;
    for session in [1, 2] {
        server.open_session(session).await;
    }
    let first = v1::AcquireRequest { value: vec![7], ..session_acquire_request(1, "a", v1::Mode::Shared, None) };
    let first = server.acquire_now(first).await;
    let second = server.acquire_now(session_acquire_request(2, "a", v1::Mode::Shared, None)).await;
    (server, first, second)
}

#[tokio::test]
async fn upgrade_requires_sole_holder_and_downgrade_is_immediate() {
    let (server, first, second) = start_with_shared_lock().await;
    let response = server
        .lock_client()
        .acquire(conversion_request(first.token, v1::Mode::Exclusive, None))
        .await
        .unwrap()
        .into_inner();
    assert!(matches!(response.result, Some(AcquireResult::Busy(_))), "{response:?}");
    server.release("a", second.token).await;
    let up = v1::AcquireRequest { attempt: 2, ..conversion_request(first.token, v1::Mode::Exclusive, None) };
    let up = server.acquire_now(up).await;
    assert!(up.token > first.token);
    let old = server.lock_client().release(release_request("a", first.token)).await.unwrap().into_inner();
    assert_eq!((old.released, old.reason()), (false, v1::LossReason::Converted), "a retry reports the conversion");
    let holder = server.get_lock("a").await.holders.remove(0);
    assert_eq!((holder.token, holder.mode(), holder.value), (up.token, v1::Mode::Exclusive, vec![7]));

    let down = v1::AcquireRequest { request_id: request_id(2), ..conversion_request(up.token, v1::Mode::Shared, None) };
    let down = server.acquire_now(down).await;
    assert!(down.token > up.token);
    server.acquire_now(session_acquire_request(2, "a", v1::Mode::Shared, None)).await;
}

#[tokio::test]
async fn upgrade_has_priority_and_second_upgrade_deadlocks() {
    let (server, first, second) = start_with_shared_lock().await;
    let waiter = spawn_waiter(&server, session_acquire_request(2, "a", v1::Mode::Exclusive, Some(30_000))).await;
    let upgrade = spawn_waiter(&server, conversion_request(first.token, v1::Mode::Exclusive, Some(30_000))).await;
    assert_eq!(server.get_lock("a").await.waiters[0].converts, first.token);
    let rival = v1::AcquireRequest {
        request_id: request_id(2),
        ..conversion_request(second.token, v1::Mode::Exclusive, Some(30_000))
    };
    let response = with_timeout(server.lock_client().acquire(rival)).await.unwrap().into_inner();
    assert!(matches!(response.result, Some(AcquireResult::Deadlock(_))), "{response:?}");
    server.release("a", second.token).await;
    let upgraded = expect_granted(with_timeout(upgrade).await.unwrap().unwrap());
    assert!(!waiter.is_finished());
    server.release("a", upgraded.grants[0].token).await;
    expect_granted(with_timeout(waiter).await.unwrap().unwrap());
}

#[tokio::test]
async fn conversion_with_released_or_wrong_token_is_rejected() {
    let (server, first, _second) = start_with_shared_lock().await;
    server.release("a", first.token).await;
    let gone =
        server.lock_client().acquire(conversion_request(first.token, v1::Mode::Exclusive, None)).await.unwrap_err();
    assert!(gone.message().contains("released"), "gives the reason: {gone:?}");
    assert_eq!(code_and_reason::<()>(Err(gone)), (Code::FailedPrecondition, "NOT_HELD".into()));
    let (other, _) = server.hold_lock("b").await;
    let request =
        v1::AcquireRequest { request_id: request_id(3), ..conversion_request(other.token, v1::Mode::Shared, None) };
    let foreign = server.lock_client().acquire(request).await;
    assert_eq!(code_and_reason(foreign), (Code::FailedPrecondition, "WRONG_TOKEN".into()));
}

#[tokio::test]
async fn dropped_conversion_call_stays_queued() {
    let (server, first, second) = start_with_shared_lock().await;
    let call = spawn_waiter(&server, conversion_request(first.token, v1::Mode::Exclusive, Some(30_000))).await;
    call.abort();
    let other = spawn_waiter(&server, crate::server::acquire_request("a", Some(30_000))).await;
    other.abort();
    eventually("the other one left", || server.queue_length("a") == 1).await;
    let request = RequestId { client: 0xC1, counter: 1 };
    assert_eq!(server.node.state().request_status(request), RequestView::Waiting { attempt: 1 });
    server.release("a", second.token).await;
    let again = v1::AcquireRequest { attempt: 2, ..conversion_request(first.token, v1::Mode::Exclusive, Some(30_000)) };
    let found = expect_granted(with_timeout(server.lock_client().acquire(again)).await.unwrap().into_inner());
    assert_eq!(server.get_lock("a").await.holders[0].token, found.grants[0].token);
}

#[tokio::test]
async fn cancel_keeps_shared_grant_and_completed_conversion() {
    let (server, first, second) = start_with_shared_lock().await;
    let upgrade = spawn_waiter(&server, conversion_request(first.token, v1::Mode::Exclusive, Some(30_000))).await;
    let cancel = |attempt| v1::CancelAcquireRequest { request_id: request_id(1), attempt };
    let canceled = server.lock_client().cancel_acquire(cancel(1)).await.unwrap().into_inner();
    assert!(canceled.left_queue && canceled.kept_token == 0);
    let response = with_timeout(upgrade).await.unwrap().unwrap();
    assert!(matches!(response.result, Some(AcquireResult::Ended(_))), "{response:?}");
    assert_eq!(server.get_lock("a").await.holders.len(), 2);

    server.release("a", second.token).await;
    let again = v1::AcquireRequest { attempt: 2, ..conversion_request(first.token, v1::Mode::Exclusive, None) };
    let upgraded = server.acquire_now(again).await;
    let kept = server.lock_client().cancel_acquire(cancel(2)).await.unwrap().into_inner();
    assert_eq!((kept.undid_grant, kept.kept_token), (false, upgraded.token));
    assert_eq!(kept.kept_mode(), v1::Mode::Exclusive);
    assert_eq!(server.get_lock("a").await.holders[0].token, upgraded.token);
}
