//! Tests of the controls of `Fake`. `tests/clients` compares its lock semantics with those of a node.

use std::sync::mpsc;
use std::time::Duration;

use leasehold_client::{Fake, LockInfoExt, LockOutcome};
use tokio::time::sleep;

const MINUTE: Duration = Duration::from_secs(60);

#[tokio::test(start_paused = true)]
async fn busy_lock_is_granted_once_it_is_freed() {
    let fake = Fake::new();
    let client = fake.client("a");
    let previous = client.lock("x").acquire().await.unwrap();
    fake.make_busy("x");
    assert!(!previous.is_held());
    let waiting = tokio::spawn(client.lock("x").own_lease().acquire());
    assert!(client.lock("x").acquire_timeout(2 * MINUTE).await.unwrap().is_none());
    assert_eq!(client.get("x").await.unwrap().waiter_count, 1);
    fake.make_free("x");
    let guard = waiting.await.unwrap().unwrap();
    fake.make_free("x");
    assert!(guard.is_held() && client.get("x").await.unwrap().is_held());
}

#[tokio::test(start_paused = true)]
async fn waiter_with_a_priority_goes_first_and_gets_its_slots() {
    let fake = Fake::new();
    let client = fake.client("a");
    let wait = |priority| client.lock("x").own_lease().permits(2, 3).priority(priority).acquire();
    let holder = wait(0).await.unwrap();
    let (ordinary, urgent) = (tokio::spawn(wait(0)), tokio::spawn(wait(1)));
    while client.get("x").await.unwrap().waiter_count < 2 {
        tokio::task::yield_now().await;
    }
    let waiters = client.get("x").await.unwrap().waiters;
    assert_eq!((waiters[0].priority, waiters[1].priority), (1, 0));
    drop(holder);
    let urgent = urgent.await.unwrap().unwrap();
    assert_eq!((urgent.slots(), urgent.slot(), ordinary.is_finished()), (&[0, 1][..], None, false));
}

#[tokio::test]
async fn lose_reaches_every_guard_of_the_lock_immediately() {
    let fake = Fake::new();
    let in_session = fake.client("a").lock("x").shared().acquire().await.unwrap();
    let own_lease = fake.client("b").lock("x").shared().own_lease().acquire().await.unwrap();
    let unrelated = fake.client("c").lock("y").acquire().await.unwrap();
    assert!(fake.lose("x"));
    assert!(!in_session.is_held() && !own_lease.is_held() && unrelated.is_held());
    assert!(!fake.lose("x"));
}

#[tokio::test(start_paused = true)]
async fn hook_that_blocks_or_panics_does_not_affect_locks() {
    let client = Fake::new().client("a");
    let ((unblock, blocked), (report_tx, reports)) = (mpsc::channel::<()>(), mpsc::channel());
    client.on_lock(move |report| {
        let _ = blocked.recv();
        assert_ne!(report.outcome, LockOutcome::Acquired, "this panic is expected");
        report_tx.send(report).unwrap();
    });
    let guard = client.lock("x").acquire().await.unwrap();
    sleep(2 * MINUTE).await;
    assert!(guard.release().await.unwrap().released);
    drop(unblock);
    assert!(client.settle(MINUTE).await);
    let report = reports.try_recv().unwrap();
    assert_eq!((report.outcome, report.hold_time), (LockOutcome::Released, 2 * MINUTE));
}
