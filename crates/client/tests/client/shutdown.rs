//! Tests of client shutdown, as seen by the nodes.

use std::future::pending;
use std::time::Duration;

use futures_util::FutureExt as _;
use leasehold_client::{Client, ClientOptions, Error, Fake, Guard, LockInfoExt, Loss, LossReason, Wait};
use leasehold_proto::v1::operation::Operation;
use tokio::runtime::Builder;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::support::FakeCluster;

const SECOND: Duration = Duration::from_secs(1);
/// Ten times the default TTL.
const TEN_TTLS: Duration = Duration::from_secs(300);
/// For tests in real time, which wait a quarter of it for a renewal.
const SHORT_TTL: Duration = Duration::from_secs(3);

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
    // The TTL is shorter than the work, so the lock must be renewed during the grace period, and after it.
    for (timeout, work) in [(20_000, 1_000), (20_000, 60_000), (1_000, 60_000)] {
        let fake = Fake::new();
        let (client, other) = (fake.client("a"), fake.client("b"));
        let guard = client.lock("x").own_lease().ttl(ms(600)).acquire().await.unwrap();
        tokio::spawn(async move {
            assert_eq!(guard.lost().await, Loss::Closed);
            tokio::time::sleep(ms(work)).await;
        });
        let closing = tokio::spawn(async move { client.shutdown(ms(timeout)).await });
        for (pause, is_held) in [(work - 50, true), (100, false)] {
            tokio::time::sleep(ms(pause)).await;
            assert_eq!(other.get("x").await.unwrap().is_held(), is_held, "{timeout} {work}");
        }
        assert_eq!(closing.await.unwrap(), work == 1_000);
    }
}

/// Closes the client in one of the two ways, while a guard remains.
async fn close_under_work(client: &Client, is_graceful: bool) {
    if is_graceful {
        assert!(!client.shutdown(20 * SECOND).await);
    } else {
        client.close();
    }
}

async fn acquire(client: &Client, name: &str, has_own_lease: bool) -> Guard {
    let lock = client.lock(name);
    if has_own_lease { lock.own_lease().acquire().await } else { lock.acquire().await }.unwrap()
}

/// The guard never leaves the task that closes the client, as with a worker that has no access to the lock.
#[tokio::test(start_paused = true)]
async fn remaining_guard_is_renewed_until_it_is_dropped() {
    for (has_own_lease, is_graceful) in [(false, false), (false, true), (true, false), (true, true)] {
        let fake = Fake::new();
        let (client, other) = (fake.client("a"), fake.client("b"));
        let (first, last) = (acquire(&client, "x", has_own_lease).await, acquire(&client, "y", has_own_lease).await);
        close_under_work(&client, is_graceful).await;
        assert_eq!((last.lost().await, last.is_held()), (Loss::Closed, false));
        assert!(matches!(client.lock("z").acquire().await, Err(Error::Closed)));
        sleep(TEN_TTLS).await;
        assert!(first.release().await.unwrap().released, "{has_own_lease} {is_graceful}");
        sleep(TEN_TTLS).await;
        assert!(other.get("y").await.unwrap().is_held(), "{has_own_lease} {is_graceful}");
        drop(last);
        sleep(SECOND).await;
        assert!(other.get("y").await.unwrap().is_free(), "{has_own_lease} {is_graceful}");
        assert_eq!(client.get("y").await, Err(Error::Closed), "the client should have disconnected");
    }
}

/// Work that watches only its session would otherwise never stop, and so never drop its guard.
#[tokio::test(start_paused = true)]
async fn session_signals_the_stop_and_is_closed_after_its_last_guard() {
    for is_graceful in [false, true] {
        let fake = Fake::new();
        let (client, other) = (fake.client("a"), fake.client("b"));
        let session = client.session().open().await.unwrap();
        let (guard, stop) = (session.lock("x").acquire().await.unwrap(), session.cancellation_token());
        let id = other.get("x").await.unwrap().holders[0].lease.parse().unwrap();
        close_under_work(&client, is_graceful).await;
        assert!(stop.is_cancelled() && !session.is_alive());
        assert_eq!(session.lost().await, Loss::Closed);
        sleep(TEN_TTLS).await;
        assert!(other.get_session(id).await.unwrap().session.is_some());
        drop(guard);
        sleep(SECOND).await;
        assert_eq!(other.get_session(id).await.unwrap().reason(), LossReason::LeaseClosed);
    }
}

#[tokio::test(start_paused = true)]
async fn loss_after_shutdown_is_reported() {
    for has_own_lease in [false, true] {
        let fake = Fake::new();
        let client = fake.client("a");
        let guard = acquire(&client, "x", has_own_lease).await;
        assert!(!client.shutdown(20 * SECOND).await);
        fake.client("b").force_release("x", guard.token(), "test").await.unwrap();
        sleep(TEN_TTLS).await;
        let loss = guard.loss();
        assert!(matches!(loss, Some(Loss::Ended { reason: Some(LossReason::Forced), .. })), "{loss:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn maximum_hold_ends_renewals_after_close() {
    let fake = Fake::new();
    let (client, other) = (fake.client("a"), fake.client("b"));
    let guard = client.lock("x").own_lease().max_hold(2 * TEN_TTLS).acquire().await.unwrap();
    client.close();
    assert!(other.lock("x").acquire_timeout(TEN_TTLS).await.unwrap().is_none());
    assert!(other.lock("x").acquire_timeout(2 * TEN_TTLS).await.unwrap().is_some(), "the lock should expire");
    assert!(guard.loss().unwrap().is_max_hold());
}

#[tokio::test(start_paused = true)]
async fn second_shutdown_waits_for_the_late_release() {
    let fake = Fake::new();
    let client = fake.client("a");
    let guard = acquire(&client, "x", false).await;
    assert!(!client.shutdown(20 * SECOND).await);
    drop(guard);
    assert!(client.shutdown(20 * SECOND).await);
    assert!(fake.client("b").get("x").await.unwrap().is_free());
}

/// The connection stays open for the guard, so it no longer ends this wait.
#[tokio::test(start_paused = true)]
async fn close_ends_raw_wait_while_a_guard_remains() {
    let client = Fake::new().client("a");
    let _guard = acquire(&client, "x", false).await;
    let waiting = timeout(TEN_TTLS, client.raw(["x"]).run(Wait::Forever));
    let (result, ()) = tokio::join!(waiting, sleep(SECOND).map(|()| client.close()));
    assert!(matches!(result, Ok(Err(Error::Closed))), "{result:?}");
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

/// As when `main` returns, and its runtime waits for a blocking thread. The nodes run on the runtime of the test.
#[tokio::test]
async fn locks_are_renewed_after_the_runtime_of_the_client_has_ended() {
    for has_own_lease in [false, true] {
        for is_guard_in_task in [false, true] {
            let mut cluster = FakeCluster::start(1).await;
            let options = ClientOptions { session_ttl: SHORT_TTL, ..cluster.options() };
            let program = spawn_blocking(move || {
                let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
                let guard = runtime.block_on(async {
                    let lock = Client::connect(options).await.unwrap().lock("x");
                    if has_own_lease { lock.own_lease().ttl(SHORT_TTL).acquire().await } else { lock.acquire().await }
                });
                let (stop, mut guard) = (guard.as_ref().unwrap().cancellation_token(), guard.ok());
                let moved = guard.take_if(|_| is_guard_in_task);
                runtime.spawn(pending().map(|()| drop(moved)));
                (stop, guard)
            });
            let ttl_ms = SHORT_TTL.as_millis().try_into().unwrap();
            cluster.next_acquire().await.1.reply_granted(1, ttl_ms, false).await;
            let (stop, guard) = program.await.unwrap();
            assert!(stop.is_cancelled());
            cluster.next_renew().await.1.reply_renewed(ttl_ms).await;
            if let Some(guard) = guard {
                let confirm =
                    async { cluster.next_release().await.1.reply_released(true, LossReason::Unspecified).await };
                assert!(tokio::join!(guard.release(), confirm).0.unwrap().released);
            }
        }
    }
}

/// The dropped task may have been waiting for a thread that still works under the lock.
#[tokio::test(start_paused = true)]
async fn guard_dropped_by_shutdown_of_another_runtime_keeps_its_lock() {
    for has_own_lease in [false, true] {
        let fake = Fake::new();
        let (client, other) = (fake.client("a"), fake.client("b"));
        let guard = acquire(&client, "x", has_own_lease).await;
        let (lost, neighbor) = (guard.cancellation_token(), client.lock("y").acquire().await.unwrap());
        let runtime = Builder::new_current_thread().build().unwrap();
        runtime.spawn(pending().map(|()| drop(guard)));
        std::thread::spawn(move || drop(runtime)).join().unwrap();
        assert!(lost.is_cancelled() && neighbor.is_held());
        drop((client, neighbor));
        assert!(other.lock("x").acquire_timeout(TEN_TTLS).await.unwrap().is_none(), "{has_own_lease}");
    }
}

#[tokio::test(start_paused = true)]
async fn maximum_hold_limits_guard_dropped_by_shutdown_of_another_runtime() {
    let fake = Fake::new();
    let (client, other) = (fake.client("a"), fake.client("b"));
    let guard = client.lock("x").own_lease().max_hold(TEN_TTLS).acquire().await.unwrap();
    let runtime = Builder::new_current_thread().build().unwrap();
    runtime.spawn(pending().map(|()| drop(guard)));
    std::thread::spawn(move || drop(runtime)).join().unwrap();
    assert!(other.lock("x").acquire_timeout(TEN_TTLS).await.unwrap().is_none());
    assert!(other.lock("x").acquire_timeout(TEN_TTLS).await.unwrap().is_some(), "the lock should expire");
    assert!(client.shutdown(20 * SECOND).await);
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
