//! Scenarios for the Rust client. Each runs against both the fake and a real node, so that they cannot drift apart.

use std::time::Duration;

use leasehold_client::clock::Clock;
use leasehold_client::{
    Client, ClientOptions, Error, EventType, Fake, LockInfoExt, LockOutcome, LockSpec, Loss, LossReason, Revision,
    TryAcquire, Wait, WatchItem, WatchTarget,
};
use tokio::time::{sleep, timeout};

use crate::support::{Cluster, TIMEOUT};

const SHORT: Duration = Duration::from_millis(100);
const HOUR: Duration = Duration::from_secs(3_600);

macro_rules! scenarios {
    ($($scenario:ident,)*) => {$(
        mod $scenario {
            use super::*;

            #[tokio::test]
            async fn on_fake() {
                let fake = Fake::new();
                timeout(TIMEOUT, Box::pin($scenario(fake.client("a"), fake.client("b")))).await.unwrap();
            }

            #[tokio::test]
            async fn on_node() {
                let cluster = Cluster::start();
                let (a, b) = (connect(&cluster, "a").await, connect(&cluster, "b").await);
                timeout(TIMEOUT, Box::pin($scenario(a, b))).await.unwrap();
            }
        }
    )*};
}

scenarios! {
    requests_are_granted_in_queue_order,
    single_permit_gets_lowest_free_slot,
    min_hold_reserves_lock_and_slot,
    invalid_requests_are_rejected,
    watch_delivers_events_after_a_read,
    leader_can_be_read_and_followed,
    reentry_needs_same_actor_and_fails_after_loss,
    cycle_of_actors_is_a_deadlock,
    hook_reports_each_outcome_once,
}

async fn connect(cluster: &Cluster, owner: &str) -> Client {
    let options = ClientOptions { owner: owner.to_owned(), ..ClientOptions::new([&cluster.endpoints]) };
    Client::connect(options).await.unwrap()
}

async fn wait_for_waiters(client: &Client, name: &str, count: u32) {
    while client.get(name).await.unwrap().waiter_count != count {
        sleep(Duration::from_millis(5)).await;
    }
}

async fn requests_are_granted_in_queue_order(a: Client, b: Client) {
    let reader = a.lock("x").shared().acquire().await.unwrap();
    let other_reader = b.lock("x").shared().acquire().await.unwrap();
    let writer = tokio::spawn(b.locks(["x", "y"]).acquire());
    wait_for_waiters(&a, "x", 1).await;
    let TryAcquire::Held(held) = a.lock("x").shared().try_acquire().await.unwrap() else { panic!("overtook") };
    assert_eq!((held.holders.len(), held.waiters, held.by_self), (2, 1, true));
    assert!(a.lock("y").acquire_timeout(SHORT).await.unwrap().is_none());
    let upgrading = tokio::spawn(reader.upgrade());
    wait_for_waiters(&a, "x", 2).await;
    drop(other_reader);
    let upgraded_token = upgrading.await.unwrap().unwrap().token();
    let writer = writer.await.unwrap().unwrap();
    assert!(writer.token_of("x") > Some(upgraded_token));
    assert!(b.shutdown(TIMEOUT).await);
    assert!(a.get("x").await.unwrap().is_free());
}

async fn single_permit_gets_lowest_free_slot(a: Client, b: Client) {
    let first = a.lock("x").permits(1, 4).acquire().await.unwrap();
    let second = b.lock("x").permits(1, 4).own_lease().acquire().await.unwrap();
    let pair = b.lock("x").permits(2, 4).acquire().await.unwrap();
    assert_eq!((first.slot(), second.slot(), pair.slot()), (Some(0), Some(1), None));
    let waiting = tokio::spawn(a.locks([LockSpec::exclusive("y"), LockSpec::permits("x", 1, 4)]).acquire());
    wait_for_waiters(&a, "x", 1).await;
    drop(second);
    let both = waiting.await.unwrap().unwrap();
    assert_eq!((both.slot_of("x"), both.slot_of("y")), (Some(1), None));
    let slots: Vec<_> = b.get("x").await.unwrap().holders.iter().map(|holder| holder.slot).collect();
    assert_eq!(slots, [Some(0), None, Some(1)]);
}

async fn min_hold_reserves_lock_and_slot(a: Client, b: Client) {
    let guard = a.lock("x").permits(1, 2).min_hold(HOUR).acquire().await.unwrap();
    let token = guard.token();
    assert!(guard.release().await.unwrap().released);
    let lock = b.list("x").await.unwrap().remove(0);
    assert!(!lock.is_held() && !lock.is_free());
    assert_eq!((lock.reservations[0].token, lock.reservations[0].slot), (token.0, Some(0)));
    let other = a.lock("x").permits(1, 2).min_hold(HOUR).acquire().await.unwrap();
    assert_eq!(other.slot(), Some(1));
    assert!(a.lock("x").permits(1, 2).try_acquire().await.unwrap().acquired().is_none());
    for token in [token, other.token()] {
        assert!(b.force_release("x", token, "test").await.unwrap().released);
    }
    assert!(b.get("x").await.unwrap().is_free());

    // The minimum also outlasts an expired lease.
    let clock = Clock::system();
    let start = clock.now();
    a.raw(["y"]).ttl(2 * SHORT).min_hold(4 * SHORT).run(Wait::Try).await.unwrap();
    drop(b.lock("y").acquire().await.unwrap());
    assert!(clock.now().since(start) >= 4 * SHORT);
}

async fn invalid_requests_are_rejected(a: Client, b: Client) {
    let errors = [
        a.lock("").acquire().await.unwrap_err(),
        a.locks(["x", "x"]).acquire().await.unwrap_err(),
        a.lock("x").permits(3, 2).acquire().await.unwrap_err(),
        a.lock("x").min_hold(25 * HOUR).acquire().await.unwrap_err(),
        a.lock("y").min_hold(HOUR).acquire().await.unwrap().downgrade().await.unwrap_err().error,
    ];
    assert!(errors.iter().all(|error| matches!(error, Error::InvalidArgument { .. })), "{errors:?}");
    let _permit = a.lock("x").permits(1, 2).acquire().await.unwrap();
    let error = b.lock("x").permits(1, 3).acquire().await.unwrap_err();
    assert!(matches!(&error, Error::Refused { reason, .. } if reason == "LIMIT_CONFLICT"), "{error:?}");
}

async fn watch_delivers_events_after_a_read(a: Client, b: Client) {
    let guard = a.lock("jobs/x").metadata("note").acquire().await.unwrap();
    let lock = b.get("jobs/x").await.unwrap();
    assert_eq!((&*lock.holders[0].owner, &*lock.holders[0].metadata), ("a", "note"));
    guard.set_value(0, "v").await.unwrap();
    let after = Revision { index: lock.revision, ordinal: u32::MAX };
    let mut watch = b.watch_after(WatchTarget::Prefix("jobs/".to_owned()), after);
    assert!(matches!(watch.next().await, Some(Ok(WatchItem::Started { .. }))));
    let _unrelated = a.lock("other").acquire().await.unwrap();
    let waiting = tokio::spawn(b.lock("jobs/x").acquire());
    wait_for_waiters(&a, "jobs/x", 1).await;
    drop(guard);
    let _next = waiting.await.unwrap().unwrap();
    let mut events = Vec::new();
    while events.len() < 4 {
        if let WatchItem::Event(event) = watch.next().await.unwrap().unwrap() {
            events.push(event.r#type());
        }
    }
    assert_eq!(events, [EventType::ValueSet, EventType::Queued, EventType::Released, EventType::Granted]);
    assert_eq!(b.list("jobs/").await.unwrap().len(), 1);
}

async fn leader_can_be_read_and_followed(a: Client, b: Client) {
    let mut leaders = b.election("x").watch_leader();
    let mut next_value = async || leaders.next().await.unwrap().unwrap().map(|leader| leader.value);
    assert_eq!(next_value().await, None);
    let mut leadership = a.election("x").campaign("one").await.unwrap();
    assert_eq!(next_value().await.unwrap(), b"one");
    leadership.proclaim("two").await.unwrap();
    assert_eq!(next_value().await.unwrap(), b"two");
    assert_eq!(b.election("x").leader().await.unwrap().unwrap().token, leadership.token());
    a.shutdown(TIMEOUT).await;
    assert_eq!(next_value().await, None);
}

async fn reentry_needs_same_actor_and_fails_after_loss(a: Client, b: Client) {
    let (lock, actor) = (a.reentrant("x").fail_if_lost(), a.new_actor());
    let outer = lock.acquire(&actor).await.unwrap();
    assert_eq!(a.reentrant("x").acquire(&actor).await.unwrap().token(), outer.token());
    assert!(lock.try_acquire(&a.new_actor()).await.unwrap().acquired().is_none());
    b.force_release("x", outer.token(), "test").await.unwrap();
    let reason = Some(LossReason::Forced);
    assert_eq!(outer.lost().await, Loss::Ended { reason, note: "test".to_owned() });
    assert_eq!(lock.acquire(&actor).await.unwrap_err(), Error::NotHeld { reason });
    drop(outer);
    assert!(lock.acquire(&actor).await.unwrap().is_held());
}

async fn cycle_of_actors_is_a_deadlock(a: Client, b: Client) {
    let _x = a.lock("x").actor("one").acquire().await.unwrap();
    let error = a.lock("x").actor("one").acquire().await.unwrap_err();
    assert!(error.to_string().contains("Client::reentrant"), "{error}");
    let _y = b.lock("y").actor("two").acquire().await.unwrap();
    let _waiting = tokio::spawn(b.lock("x").actor("two").acquire());
    wait_for_waiters(&a, "x", 1).await;
    let error = a.lock("y").actor("one").acquire().await.unwrap_err();
    assert_eq!(error.to_string(), "deadlock: one waits for y, two waits for x");
}

async fn hook_reports_each_outcome_once(a: Client, b: Client) {
    let (report_tx, mut reports) = tokio::sync::mpsc::unbounded_channel();
    a.on_lock(move |report| report_tx.send(report).unwrap());
    let mut expect = async |outcome| {
        let report = reports.recv().await.unwrap();
        assert_eq!((report.outcome, report.loss.is_some()), (outcome, outcome == LockOutcome::Lost));
        report
    };
    let guard = a.lock("x").acquire().await.unwrap();
    assert_eq!(expect(LockOutcome::Acquired).await.names, ["x"]);
    a.lock("x").acquire_timeout(SHORT).await.unwrap();
    assert!(expect(LockOutcome::Busy).await.wait_time >= SHORT / 2);
    timeout(SHORT, a.lock("x").acquire()).await.unwrap_err();
    expect(LockOutcome::Cancelled).await;
    let guard = guard.downgrade().await.unwrap();
    a.lock("").acquire().await.unwrap_err();
    expect(LockOutcome::Failed).await;
    drop(guard);
    assert!(expect(LockOutcome::Released).await.hold_time >= SHORT);

    let guard = a.lock("y").acquire().await.unwrap();
    expect(LockOutcome::Acquired).await;
    b.force_release("y", guard.token(), "test").await.unwrap();
    expect(LockOutcome::Lost).await;
    drop(guard);

    // A lock with its own lease is not watched, so only the release reveals this loss.
    let guard = a.lock("z").own_lease().acquire().await.unwrap();
    expect(LockOutcome::Acquired).await;
    b.force_release("z", guard.token(), "test").await.unwrap();
    guard.release().await.unwrap();
    expect(LockOutcome::Lost).await;
    a.shutdown(TIMEOUT).await;
    assert!(reports.is_empty());
}
