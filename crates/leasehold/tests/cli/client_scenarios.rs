//! Features that only the Rust client has, or that the contract in `tests/clients` cannot reach. Each
//! scenario runs against both the fake and a real node, so that they cannot drift apart.

use std::time::Duration;

use leasehold_client::clock::Clock;
use leasehold_client::{
    Client, ClientOptions, Error, EventType, Fake, LockInfoExt, LockOutcome, Revision, TryAcquire, Wait, WatchItem,
    WatchTarget,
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
    upgrade_goes_ahead_of_the_queue,
    guard_has_its_full_ttl_after_a_wait,
    min_hold_outlasts_expired_lease,
    grant_with_min_hold_cannot_be_converted,
    watch_delivers_events_after_a_read,
    leader_can_be_read_and_followed,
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

async fn upgrade_goes_ahead_of_the_queue(a: Client, b: Client) {
    let reader = a.lock("x").shared().acquire().await.unwrap();
    let other_reader = b.lock("x").shared().acquire().await.unwrap();
    let writer = tokio::spawn(b.locks(["x", "y"]).acquire());
    wait_for_waiters(&a, "x", 1).await;
    let TryAcquire::Busy(held) = a.lock("x").shared().try_acquire().await.unwrap() else { panic!("overtook") };
    assert_eq!((held.holders.len(), held.waiters, held.by_self), (2, 1, true));
    assert!(a.lock("y").acquire_timeout(SHORT).await.unwrap().is_none());
    let upgrading = tokio::spawn(reader.upgrade());
    wait_for_waiters(&a, "x", 2).await;
    drop(other_reader);
    let upgraded_token = upgrading.await.unwrap().unwrap().token();
    let writer = writer.await.unwrap().unwrap();
    assert!(writer.token_of("x") > Some(upgraded_token));
    drop(writer);
    assert!(b.shutdown(TIMEOUT).await);
    assert!(a.get("x").await.unwrap().is_free());
}

async fn guard_has_its_full_ttl_after_a_wait(a: Client, b: Client) {
    let holder = a.lock("x").acquire().await.unwrap();
    let waiter = tokio::spawn(b.lock("x").own_lease().ttl(HOUR).acquire());
    wait_for_waiters(&a, "x", 1).await;
    drop(holder);
    let guard = waiter.await.unwrap().unwrap();
    assert!(guard.deadline_left() > HOUR / 2);
    assert_eq!(a.get("x").await.unwrap().holders[0].ttl_ms, 3_600_000);
}

async fn min_hold_outlasts_expired_lease(a: Client, b: Client) {
    let clock = Clock::system();
    let start = clock.now();
    a.raw(["y"]).ttl(2 * SHORT).min_hold(4 * SHORT).run(Wait::Try).await.unwrap();
    drop(b.lock("y").acquire().await.unwrap());
    assert!(clock.now().since(start) >= 4 * SHORT);
}

async fn grant_with_min_hold_cannot_be_converted(a: Client, _: Client) {
    let error = a.lock("y").min_hold(HOUR).acquire().await.unwrap().downgrade().await.unwrap_err().error;
    assert!(matches!(error, Error::InvalidArgument { .. }), "{error:?}");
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
    drop(leadership);
    assert_eq!(next_value().await, None);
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
