//! Tests of upgrade and downgrade, as seen by the nodes.

use std::time::Duration;

use leasehold_client::{Client, ClientOptions, Error, Guard, Loss, LossReason, Shared, Token, UpgradeFailure, Wait};
use leasehold_proto::v1::{self, acquire_response};
use tonic::Code;

use crate::support::{FakeCluster, ManualTime};

const SECOND: Duration = Duration::from_secs(1);

async fn setup_shared_guard(nodes: usize) -> (FakeCluster, Client, Guard<Shared>) {
    let mut cluster = FakeCluster::start(nodes).await;
    let client = Client::connect(cluster.options()).await.unwrap();
    let acquiring = tokio::spawn(client.lock("a").shared().metadata("m").acquire());
    let (request, call) = cluster.next_acquire().await;
    assert_eq!(request.locks[0].mode(), v1::Mode::Shared);
    call.reply_granted(1, 30_000, false).await;
    let guard = acquiring.await.unwrap().unwrap();
    (cluster, client, guard)
}

fn converted_event(token: u64, replaced: u64) -> v1::WatchEvent {
    v1::WatchEvent { r#type: v1::EventType::Converted.into(), token, replaced, ..Default::default() }
}

#[tokio::test]
async fn upgrade_replaces_grant_and_token() {
    let (mut cluster, _client, guard) = setup_shared_guard(1).await;
    let (watch, lost) = (cluster.next_watch().await, guard.cancellation_token());
    let upgrading = tokio::spawn(guard.upgrade());
    let (request, call) = cluster.next_acquire().await;
    assert_eq!((request.replaces, request.locks[0].mode()), (1, v1::Mode::Exclusive));
    assert_eq!((request.session.as_str(), request.owner.as_str(), request.metadata.as_str()), ("", "", ""));
    assert_eq!((request.ttl_ms, request.wait_ms), (0, Some(30_000)));
    // The event may arrive before the response, and must not be treated as a loss.
    watch.send_event(20, converted_event(2, 1)).await;
    cluster.end_grant(1);
    call.reply_granted(2, 30_000, false).await;
    let exclusive = upgrading.await.unwrap().unwrap();
    assert_eq!(exclusive.token(), Token(2));
    assert!(exclusive.is_held() && !lost.is_cancelled());
    let forced = v1::WatchEvent { r#type: v1::EventType::ForceReleased.into(), token: 2, ..Default::default() };
    watch.send_event(30, forced).await;
    assert!(matches!(exclusive.lost().await, Loss::Ended { reason: Some(LossReason::Forced), .. }));
    assert!(lost.is_cancelled(), "the shared guard's loss signal also fires");
}

#[tokio::test]
async fn downgrade_replaces_grant_and_token() {
    let (mut cluster, client, guard) = setup_shared_guard(1).await;
    drop(guard);
    cluster.next_release().await.1.reply_released(true, LossReason::Unspecified).await;
    let acquiring = tokio::spawn(client.lock("b").acquire());
    cluster.next_acquire().await.1.reply_granted(5, 30_000, false).await;
    let exclusive = acquiring.await.unwrap().unwrap();
    let downgrading = tokio::spawn(exclusive.downgrade());
    let (request, call) = cluster.next_acquire().await;
    assert_eq!((request.replaces, request.locks[0].mode(), request.wait_ms), (5, v1::Mode::Shared, None));
    call.reply_granted(6, 30_000, false).await;
    let shared = downgrading.await.unwrap().unwrap();
    assert_eq!((shared.name(), shared.token()), ("b", Token(6)));
    let releasing = tokio::spawn(shared.release());
    let (release, call) = cluster.next_release().await;
    assert_eq!(release.token, 6, "the new token is released");
    call.reply_released(true, LossReason::Unspecified).await;
    assert!(releasing.await.unwrap().unwrap().released);
}

#[tokio::test]
async fn failed_upgrade_returns_shared_guard() {
    let (mut cluster, _client, guard) = setup_shared_guard(1).await;
    let upgrading = tokio::spawn(guard.try_upgrade());
    let busy = v1::Busy { name: "a".to_owned(), waiters: 2, ..Default::default() };
    cluster.next_acquire().await.1.reply_acquire_result(acquire_response::Result::Busy(busy)).await;
    let failed = upgrading.await.unwrap().unwrap_err();
    assert!(matches!(failed.why, UpgradeFailure::Busy(busy) if busy.waiters == 2));

    let upgrading = tokio::spawn(failed.guard.upgrade());
    let deadlock = v1::Deadlock { cycle: vec![v1::DeadlockStep::default(); 2], more: 0 };
    cluster.next_acquire().await.1.reply_acquire_result(acquire_response::Result::Deadlock(deadlock)).await;
    let failed = upgrading.await.unwrap().unwrap_err();
    assert!(matches!(failed.why, UpgradeFailure::Deadlock(deadlock) if deadlock.cycle.len() == 2));

    let upgrading = tokio::spawn(failed.guard.upgrade_timeout(Duration::from_millis(200)));
    let (request, _queued) = cluster.next_acquire().await;
    cluster.next_cancel_after_timeout(&request).await.reply_cancelled().await;
    let failed = upgrading.await.unwrap().unwrap_err();
    assert_eq!(failed.why, UpgradeFailure::TimedOut);
    assert!(failed.guard.is_held());
    assert_eq!(failed.guard.token(), Token(1));
}

#[tokio::test]
async fn dropped_upgrade_attempt_keeps_shared_lock() {
    let (mut cluster, client, guard) = setup_shared_guard(2).await;
    let mut upgrade = guard.begin_upgrade();
    let (request, queued) = tokio::select! {
        outcome = upgrade.attempt(Wait::Forever) => panic!("{outcome:?}"),
        call = cluster.next_acquire() => call,
    };
    drop(queued);
    let giving_up = tokio::spawn(upgrade.give_up());
    let (first, call) = cluster.next_cancel().await;
    assert_eq!((first.request_id, first.attempt), (request.request_id, 1));
    call.break_stream().await;
    let (second, call) = cluster.next_cancel().await;
    assert_eq!(second, first, "retried until it succeeds");
    call.reply_cancelled().await;
    let shared = giving_up.await.unwrap().unwrap();
    assert!(shared.is_held());
    assert_eq!(shared.token(), Token(1));
    assert!(client.settle(10 * SECOND).await, "nothing was released");
}

#[tokio::test]
async fn give_up_downgrades_if_dropped_upgrade_was_granted() {
    let (mut cluster, _client, guard) = setup_shared_guard(1).await;
    let mut upgrade = guard.begin_upgrade();
    tokio::select! {
        outcome = upgrade.attempt(Wait::Forever) => panic!("{outcome:?}"),
        _ = cluster.next_acquire() => {}
    }
    let giving_up = tokio::spawn(upgrade.give_up());
    cluster.next_cancel().await.1.reply_already_converted(2, v1::Mode::Exclusive).await;
    let (downgrade, call) = cluster.next_acquire().await;
    assert_eq!((downgrade.replaces, downgrade.locks[0].mode()), (2, v1::Mode::Shared));
    call.reply_granted(3, 30_000, false).await;
    let shared = giving_up.await.unwrap().unwrap();
    assert_eq!(shared.token(), Token(3));
    assert!(shared.is_held());
}

#[tokio::test]
async fn next_attempt_succeeds_if_dropped_upgrade_was_granted() {
    let (mut cluster, _client, guard) = setup_shared_guard(1).await;
    let mut upgrade = guard.begin_upgrade();
    tokio::select! {
        outcome = upgrade.attempt(Wait::Forever) => panic!("{outcome:?}"),
        _ = cluster.next_acquire() => {}
    }
    let (exclusive, ()) = tokio::join!(upgrade.attempt(Wait::Forever), async {
        cluster.next_cancel().await.1.reply_already_converted(2, v1::Mode::Exclusive).await;
    });
    assert_eq!(exclusive.unwrap().token(), Token(2));
    assert!(upgrade.give_up().await.is_none());
}

#[tokio::test]
async fn dropping_upgrade_and_guard_releases_lock_with_current_token() {
    let (mut cluster, client, guard) = setup_shared_guard(1).await;
    let upgrading = tokio::spawn(guard.upgrade());
    let _queued = cluster.next_acquire().await;
    upgrading.abort();
    cluster.next_cancel().await.1.reply_already_converted(2, v1::Mode::Exclusive).await;
    let (release, call) = cluster.next_release().await;
    assert_eq!(release.token, 2);
    call.reply_released(true, LossReason::Unspecified).await;
    assert!(client.settle(10 * SECOND).await);
}

/// The session id was exposed, so another client may be keeping the session alive.
#[tokio::test]
async fn upgrade_granted_after_local_expiry_is_released() {
    let (clock, time) = ManualTime::with_clock();
    let mut cluster = FakeCluster::start(1).await;
    let client = Client::connect(ClientOptions { clock, ..cluster.options() }).await.unwrap();
    let session = client.session().open().await.unwrap();
    let _shared_id = session.id();
    let acquiring = tokio::spawn(session.lock("a").shared().acquire());
    cluster.next_acquire().await.1.reply_granted(1, 30_000, false).await;
    let upgrading = tokio::spawn(acquiring.await.unwrap().unwrap().upgrade());
    let _queued = cluster.next_acquire().await;
    time.advance(31 * SECOND);
    let failed = upgrading.await.unwrap().unwrap_err();
    assert_eq!(failed.why, UpgradeFailure::Lost(Loss::Expired));
    cluster.next_cancel().await.1.reply_already_converted(2, v1::Mode::Exclusive).await;
    let (release, call) = cluster.next_release().await;
    assert_eq!(release.token, 2);
    call.reply_released(true, LossReason::Unspecified).await;
}

#[tokio::test]
async fn upgrade_of_lost_lock_returns_lost() {
    let (mut cluster, _client, guard) = setup_shared_guard(1).await;
    let upgrading = tokio::spawn(guard.upgrade());
    let ended = v1::Ended { reason: LossReason::Forced.into(), token: 0 };
    cluster.next_acquire().await.1.reply_acquire_result(acquire_response::Result::Ended(ended)).await;
    let failed = upgrading.await.unwrap().unwrap_err();
    let lost = Loss::Ended { reason: Some(LossReason::Forced), note: String::new() };
    assert_eq!(failed.why, UpgradeFailure::Lost(lost.clone()));
    assert_eq!(failed.guard.loss(), Some(lost));
}

#[tokio::test]
async fn downgrade_is_retried_beyond_call_timeout() {
    let mut cluster = FakeCluster::start(2).await;
    let options = leasehold_client::ClientOptions { call_timeout: Duration::from_millis(400), ..cluster.options() };
    let client = Client::connect(options).await.unwrap();
    let acquiring = tokio::spawn(client.lock("a").acquire());
    cluster.next_acquire().await.1.reply_granted(1, 30_000, false).await;
    let mut downgrading = tokio::spawn(acquiring.await.unwrap().unwrap().downgrade());
    // Simulate a leaderless period that is longer than `call_timeout`.
    let clock = leasehold_client::clock::Clock::system();
    let start = clock.now();
    while clock.now().since(start) < Duration::from_millis(600) {
        tokio::select! {
            result = &mut downgrading => panic!("{result:?}"),
            (_, asked) = cluster.next_acquire() => asked.fail(Code::Unavailable, "NO_LEADER").await,
        }
    }
    cluster.next_acquire().await.1.reply_granted(2, 30_000, false).await;
    assert_eq!(downgrading.await.unwrap().unwrap().token(), Token(2));
}

#[tokio::test]
async fn convert_with_stale_token_returns_not_held() {
    let (mut cluster, client, _guard) = setup_shared_guard(1).await;
    let converting = tokio::spawn(async move {
        client.convert_raw("a", Token(9), leasehold_client::Convert::ToExclusive, Wait::Try).await
    });
    cluster.next_acquire().await.1.fail(Code::FailedPrecondition, "NOT_HELD").await;
    assert_eq!(converting.await.unwrap().unwrap_err(), Error::NotHeld { reason: None });
}
