//! Tests of the exit status that a guard sends with its release, as seen by the nodes.

use std::time::Duration;

use leasehold_client::{Client, LockSpec, Loss, MultiGuard};
use leasehold_proto::v1::{self, answer::Answer, operation::Operation};
use tonic::Code;

use crate::support::{FakeCluster, ReceivedCall};

const TIMEOUT: Duration = Duration::from_secs(20);
const SHORT_HOLD: Duration = Duration::from_millis(50);

/// Acquires a lock with its own lease, on the calling task. With a maximum hold, also waits until that has passed.
async fn acquire(cluster: &mut FakeCluster, client: &Client, max_hold: Duration) -> MultiGuard {
    let request = client.locks([LockSpec::exclusive("a")]).own_lease().max_hold(max_hold);
    let grant = async { cluster.next_acquire().await.1.reply_granted(1, 30_000, false).await };
    let guard = tokio::join!(request.acquire(), grant).0.unwrap();
    if !max_hold.is_zero() {
        assert!(guard.lost().await.is_max_hold());
    }
    guard
}

/// Runs a task that panics while it has the value.
async fn panic_with(value: impl Send + 'static) {
    let task = tokio::spawn(async move {
        let _value = value;
        tokio::task::yield_now().await;
        panic!("the job fails");
    });
    assert!(task.await.unwrap_err().is_panic());
}

/// Confirms the next release, and returns its status.
async fn next_status(cluster: &mut FakeCluster) -> Option<i32> {
    let (release, call) = cluster.next_release().await;
    confirm(&release, call).await;
    release.exit_status
}

/// Fails two releases and confirms the third. Returns the statuses of all that arrive before the session is closed.
async fn statuses_before_close(cluster: &mut FakeCluster) -> Vec<Option<i32>> {
    let mut statuses = Vec::new();
    loop {
        let call = cluster.next_skipping_renewals().await;
        match call.operation.clone() {
            Operation::Release(release) => {
                statuses.push(release.exit_status);
                if statuses.len() < 3 {
                    call.fail(Code::Unavailable, "NO_LEADER").await;
                } else {
                    confirm(&release, call).await;
                }
            }
            Operation::CloseLease(_) => break,
            _ => {}
        }
    }
    statuses
}

async fn confirm(release: &v1::ReleaseRequest, call: ReceivedCall) {
    let locks = vec![v1::ReleasedLock { released: true, ..Default::default() }; release.locks.len()];
    call.reply(Answer::Release(v1::ReleaseResponse { released: true, locks, ..Default::default() })).await;
}

#[tokio::test]
async fn dropped_guard_reports_a_loss_or_a_panic_unless_another_failure_is_set() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    for (max_hold, panics, set, expected) in [
        (Duration::ZERO, false, None, None),
        (Duration::ZERO, true, None, Some(1)),
        (SHORT_HOLD, false, None, Some(76)),
        (SHORT_HOLD, true, None, Some(76)),
        (SHORT_HOLD, true, Some(3), Some(3)),
        (SHORT_HOLD, false, Some(0), Some(76)),
        (Duration::ZERO, false, Some(0), Some(0)),
    ] {
        let mut guard = acquire(&mut cluster, &client, max_hold).await;
        if let Some(status) = set {
            guard.set_exit_status(status);
        }
        if panics {
            panic_with(guard).await;
        } else {
            drop(guard);
        }
        assert_eq!(next_status(&mut cluster).await, expected, "{max_hold:?} {panics} {set:?}");
    }
}

#[tokio::test]
async fn explicit_release_has_no_status_even_after_the_maximum_hold() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let guard = acquire(&mut cluster, &client, SHORT_HOLD).await;
    assert_eq!(tokio::join!(guard.release(), next_status(&mut cluster)).1, None);
    acquire(&mut cluster, &client, SHORT_HOLD).await.release_in_background();
    assert_eq!(next_status(&mut cluster).await, None);
}

#[tokio::test]
async fn guard_that_is_dropped_for_a_shutdown_has_no_status() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let guard = acquire(&mut cluster, &client, Duration::ZERO).await;
    let work = async move { assert_eq!(guard.lost().await, Loss::Closed) };
    assert_eq!(tokio::join!(client.shutdown(TIMEOUT), work, next_status(&mut cluster)), (true, (), None));
}

#[tokio::test]
async fn only_the_last_guard_of_a_reentrant_lock_counts() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let (lock, actor) = (client.reentrant("a"), client.new_actor());
    for (token, outer_panics) in [(1, false), (2, true)] {
        let grant = async { cluster.next_acquire().await.1.reply_granted(token, 30_000, false).await };
        let outer = tokio::join!(lock.acquire(&actor), grant).0.unwrap();
        panic_with(lock.acquire(&actor).await.unwrap()).await;
        if outer_panics {
            panic_with(outer).await;
        } else {
            drop(outer);
        }
        assert_eq!(next_status(&mut cluster).await, outer_panics.then_some(1));
    }
}

/// Closing the session would end the grant as a failure, without its status.
#[tokio::test]
async fn session_is_closed_only_after_the_release_of_a_failed_job() {
    for is_shut_down in [false, true] {
        let (mut cluster, client) = FakeCluster::start_with_client(1).await;
        let guard = cluster.acquire_guard(&client, "a", 1).await;
        // The session's watch has started, so only the release and the close remain.
        let _watch = cluster.next_watch().await;
        cluster.disable_auto_replies();
        if is_shut_down {
            panic_with(guard).await;
            tokio::spawn(async move { client.shutdown(TIMEOUT).await });
        } else {
            panic_with((client, guard)).await;
        }
        assert_eq!(statuses_before_close(&mut cluster).await, [Some(1); 3], "{is_shut_down}");
    }
}

/// Closing the session would turn a job that has not failed into a failure.
#[tokio::test]
async fn session_is_closed_only_after_a_release_without_a_status() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let guard = cluster.acquire_guard(&client, "a", 1).await;
    let _watch = cluster.next_watch().await;
    cluster.disable_auto_replies();
    drop((client, guard));
    assert_eq!(statuses_before_close(&mut cluster).await, [None; 3]);
}
