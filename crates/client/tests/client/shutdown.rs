//! Tests of client shutdown, as seen by the nodes.

use std::future::pending;
use std::time::Duration;

use futures_util::FutureExt as _;
use leasehold_client::{Error, Fake, LockInfoExt, Loss, LossReason, Wait};
use leasehold_proto::v1::operation::Operation;
use tokio::runtime::Builder;

use crate::support::FakeCluster;

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test]
async fn shutdown_marks_guards_lost_then_closes_all_sessions() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let a = cluster.acquire_guard(&client, "a", 1).await;
    let extra = client.session().open().await.unwrap();
    let waiting = tokio::spawn(client.lock("b").acquire());
    let _queued = cluster.next_acquire().await;
    cluster.disable_auto_replies();
    let client_clone = client.clone();
    let closing = tokio::spawn(async move { client_clone.shutdown(20 * SECOND).await });
    let (lease, loss) = (a.lease().to_string(), a.lost().await);
    assert_eq!(loss, Loss::Closed);
    drop(a);
    let mut closed = Vec::new();
    while closed.len() < 2 {
        let call = cluster.next_skipping_renewals().await;
        assert!(!matches!(call.operation, Operation::OpenSession(_)), "the wait opens no other session");
        if matches!(call.operation, Operation::Cancel(_)) {
            call.reply_cancelled().await;
        } else if let Operation::CloseLease(close) = &call.operation {
            closed.push(close.lease.clone());
            call.reply_lease_closed().await;
        } else if matches!(call.operation, Operation::Release(_)) {
            call.reply_released(true, LossReason::Unspecified).await;
        }
    }
    while !closing.is_finished() {
        // The cancellation of the wait may still arrive.
        tokio::select! {
            call = cluster.next_skipping_renewals() => {
                assert!(!matches!(call.operation, Operation::OpenSession(_)), "the wait opens no other session");
                if matches!(call.operation, Operation::Cancel(_)) {
                    call.reply_cancelled().await;
                } else if matches!(call.operation, Operation::Release(_)) {
                    call.reply_released(true, LossReason::Unspecified).await;
                }
            }
            () = tokio::task::yield_now() => {}
        }
    }
    assert!(closing.await.unwrap());
    let ended = waiting.await.unwrap().unwrap_err();
    assert!(matches!(ended, Error::SessionLost { loss: Loss::Closed } | Error::Closed), "{ended}");
    assert!(matches!(client.lock("c").acquire().await, Err(Error::Closed)));
    assert!(closed.contains(&lease) && closed.contains(&extra.id().to_string()));
}

#[tokio::test(start_paused = true)]
async fn shutdown_releases_lock_only_after_its_guard_is_dropped() {
    let ms = Duration::from_millis;
    // The TTL is shorter than the grace period, so the lock must also be renewed. It expires a TTL after the last
    // renewal, which is up to a third of the TTL before the end of that period.
    let cases = [(20_000, 1_000, 1_000, 0), (20_000, 60_000, 3_400, 200), (4_000, 60_000, 2_400, 200)];
    for (timeout, work, held_for, tolerance) in cases {
        let fake = Fake::new();
        let (client, other) = (fake.client("a"), fake.client("b"));
        let guard = client.lock("x").own_lease().ttl(ms(600)).acquire().await.unwrap();
        tokio::spawn(async move {
            assert_eq!(guard.lost().await, Loss::Closed);
            tokio::time::sleep(ms(work)).await;
        });
        let closing = tokio::spawn(async move { client.shutdown(ms(timeout)).await });
        for (pause, is_held) in [(held_for - 50, true), (100 + tolerance, false)] {
            tokio::time::sleep(ms(pause)).await;
            assert_eq!(other.get("x").await.unwrap().is_held(), is_held, "{timeout} {work}");
        }
        assert_eq!(closing.await.unwrap(), work == 1_000);
    }
}

/// The guard never leaves the task that shuts down, as with a worker that knows nothing of the lock.
#[tokio::test(start_paused = true)]
async fn shutdown_leaves_lock_of_remaining_guard_to_expire() {
    for has_own_lease in [false, true] {
        let fake = Fake::new();
        let (client, other) = (fake.client("a"), fake.client("b"));
        let lock = client.lock("kept");
        let kept = if has_own_lease { lock.own_lease().acquire().await } else { lock.acquire().await }.unwrap();
        let stopping = client.lock("dropped").acquire().await.unwrap();
        let work = async move { stopping.lost().await };
        assert_eq!(tokio::join!(client.shutdown(20 * SECOND), work), (false, Loss::Closed));
        assert_eq!(kept.loss(), Some(Loss::Closed));
        assert!(other.get("dropped").await.unwrap().is_free());
        assert!(other.get("kept").await.unwrap().is_held());
        assert!(other.lock("kept").acquire_timeout(60 * SECOND).await.unwrap().is_some(), "the lock should expire");
    }
}

#[tokio::test(start_paused = true)]
async fn shutdown_does_not_close_session_whose_id_was_passed_on() {
    let fake = Fake::new();
    let (client, other) = (fake.client("a"), fake.client("b"));
    let session = client.session().open().await.unwrap();
    client.raw(["x"]).session(session.id()).run(Wait::Try).await.unwrap();
    assert!(client.shutdown(20 * SECOND).await);
    assert!(other.get("x").await.unwrap().is_held());
    assert!(other.lock("x").acquire_timeout(60 * SECOND).await.unwrap().is_some(), "the session should expire");
}

#[test]
fn runtime_shutdown_signals_the_loss_to_blocking_work() {
    for has_own_lease in [false, true] {
        for is_guard_in_task in [false, true] {
            let runtime = Builder::new_current_thread().enable_all().build().unwrap();
            let (_fake, guard) = runtime.block_on(async {
                let fake = Fake::new();
                let lock = fake.client("a").lock("x");
                let guard = if has_own_lease { lock.own_lease().acquire().await } else { lock.acquire().await };
                (fake, guard.unwrap())
            });
            let (lost, mut guard) = (guard.cancellation_token(), Some(guard));
            let moved = guard.take_if(|_| is_guard_in_task);
            runtime.spawn(pending().map(|()| drop(moved)));
            drop(runtime);
            assert!(lost.is_cancelled(), "{has_own_lease} {is_guard_in_task}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn guard_dropped_by_shutdown_of_another_runtime_expires() {
    for has_own_lease in [false, true] {
        let fake = Fake::new();
        let (client, other) = (fake.client("a"), fake.client("b"));
        let lock = client.lock("x");
        let guard = if has_own_lease { lock.own_lease().acquire().await } else { lock.acquire().await }.unwrap();
        let (lost, neighbor) = (guard.cancellation_token(), client.lock("y").acquire().await.unwrap());
        let runtime = Builder::new_current_thread().build().unwrap();
        runtime.spawn(pending().map(|()| drop(guard)));
        std::thread::spawn(move || drop(runtime)).join().unwrap();
        assert!(other.lock("x").acquire_timeout(5 * SECOND).await.unwrap().is_none(), "{has_own_lease}");
        assert!(lost.is_cancelled());
        assert!(other.lock("x").acquire_timeout(60 * SECOND).await.unwrap().is_some(), "the lock should expire");
        assert!(neighbor.is_held());
    }
}

/// Otherwise a restarted service would have to wait for the session to expire.
#[tokio::test]
async fn default_session_opened_during_shutdown_is_closed() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    cluster.disable_auto_replies();
    let acquiring = tokio::spawn(client.lock("a").acquire());
    let (open, call) = cluster.next_open_session().await;
    let client_clone = client.clone();
    let closing = tokio::spawn(async move { client_clone.shutdown(20 * SECOND).await });
    while client.default_session().now_or_never().is_none_or(|opened| opened.is_ok()) {
        tokio::task::yield_now().await;
    }
    call.reply_session_opened(30_000).await;
    loop {
        let call = cluster.next_skipping_renewals().await;
        match &call.operation {
            Operation::CloseLease(close) => {
                assert_eq!(close.lease, open.session);
                break call.reply_lease_closed().await;
            }
            Operation::Watch(_) | Operation::StopWatch(_) => {}
            other => panic!("{other:?}"),
        }
    }
    assert!(closing.await.unwrap());
    assert_eq!(acquiring.await.unwrap().unwrap_err(), Error::Closed);
}

/// The client that opened the session keeps it alive, so the lock would otherwise stay held.
#[tokio::test]
async fn shutdown_releases_locks_in_attached_session() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let guard = cluster.acquire_guard_in_attached_session(&client).await;
    let closing = tokio::spawn(async move { client.shutdown(20 * SECOND).await });
    assert_eq!(guard.lost().await, Loss::Closed);
    drop(guard);
    let (release, call) = cluster.next_release().await;
    assert_eq!((release.name.as_str(), release.token), ("a", 1));
    call.reply_released(true, LossReason::Unspecified).await;
    assert!(closing.await.unwrap());
}

#[tokio::test]
async fn work_that_outlasts_shutdown_still_releases_its_lock_in_attached_session() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let guard = cluster.acquire_guard_in_attached_session(&client).await;
    assert!(!tokio::spawn(async move { client.shutdown(SECOND / 5).await }).await.unwrap());
    drop(guard);
    assert_eq!(cluster.next_release().await.0.name, "a");
}

#[tokio::test]
async fn shutdown_cancels_waits_in_attached_session() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let guard = cluster.acquire_guard_in_attached_session(&client).await;
    let (client_clone, id) = (client.clone(), guard.session().unwrap());
    let session = tokio::spawn(async move { client_clone.attach_session(id).await });
    cluster.next_renew().await.1.reply_renewed(30_000).await;
    let session = session.await.unwrap().unwrap();
    let waiting = tokio::spawn(session.lock("b").acquire());
    let (request, _queued) = cluster.next_acquire().await;
    drop(guard);
    cluster.next_release().await.1.reply_released(true, LossReason::Unspecified).await;
    let closing = tokio::spawn(async move { client.shutdown(20 * SECOND).await });
    let (cancel, call) = cluster.next_cancel().await;
    assert_eq!(cancel.request_id, request.request_id);
    call.reply_cancelled().await;
    assert!(closing.await.unwrap());
    assert!(matches!(waiting.await.unwrap(), Err(Error::SessionLost { loss: Loss::Closed })));
}

/// Otherwise the lock could be granted to a client that has exited, and stay held until the lease expires.
#[tokio::test]
async fn shutdown_cancels_waits_with_own_lease() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let waiting = tokio::spawn(client.lock("a").own_lease().acquire());
    let (request, _queued) = cluster.next_acquire().await;
    let closing = tokio::spawn(async move { client.shutdown(20 * SECOND).await });
    let (cancel, call) = cluster.next_cancel().await;
    assert_eq!(cancel.request_id, request.request_id);
    call.reply_cancelled().await;
    assert!(closing.await.unwrap());
    assert!(matches!(waiting.await.unwrap(), Err(Error::Closed)));
}

#[tokio::test]
async fn shutdown_closes_session_that_is_still_opening() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    cluster.disable_auto_replies();
    let opening = tokio::spawn(client.session().open());
    let (open, _unanswered) = cluster.next_open_session().await;
    let closing = tokio::spawn(async move { client.shutdown(20 * SECOND).await });
    let close = |operation: &Operation| match operation {
        Operation::CloseLease(close) => Some(close.lease.clone()),
        _ => None,
    };
    let (closed, call) = cluster.next_matching_call(close).await;
    assert_eq!(closed, open.session);
    call.reply_lease_closed().await;
    assert!(closing.await.unwrap());
    assert!(matches!(opening.await.unwrap(), Err(Error::Closed)));
}

#[tokio::test(start_paused = true)]
async fn shutdown_does_not_release_lock_whose_maximum_hold_has_passed() {
    let fake = Fake::new();
    let client = fake.client("a");
    let request = client.lock("x").own_lease().ttl(600 * SECOND).max_hold(SECOND);
    let raw = request.clone().acquire_raw(Wait::Try).await;
    assert!(matches!(raw, Err(Error::Options { field: "max_hold", .. })), "{raw:?}");
    let guard = request.acquire().await.unwrap();
    assert!(guard.lost().await.is_max_hold());
    assert!(fake.client("b").get("x").await.unwrap().is_held());
    assert!(!client.shutdown(20 * SECOND).await);
    assert!(fake.client("b").get("x").await.unwrap().is_held());
}
