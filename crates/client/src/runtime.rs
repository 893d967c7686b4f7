//! The async runtime of the client: how tasks are spawned, and how they sleep.

use std::future::Future;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The longest time for which [`left_at_most`] trusts a timer.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Spawns the client's tasks on the runtime that the client was made on, also from a `drop` outside of it. It counts
/// the tasks that should end before the process does.
#[derive(Debug, Clone)]
pub(crate) struct Spawner {
    handle: Handle,
    /// The number of errands under way: cancels and releases in the background, whose caller has gone.
    tracked_tasks: watch::Sender<usize>,
}

impl Spawner {
    /// Uses the current runtime. Like tokio, it panics if there is none.
    pub(crate) fn current() -> Self {
        Self { handle: Handle::current(), tracked_tasks: watch::Sender::new(0) }
    }

    /// Spawns a task that lives as long as the client.
    pub(crate) fn spawn<F>(&self, task: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.handle.spawn(task);
    }

    /// Spawns a task that [`Spawner::wait_for_tracked_tasks`] waits for.
    pub(crate) fn spawn_tracked<F>(&self, task: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let count = CountGuard::increment(&self.tracked_tasks);
        self.handle.spawn(async move {
            let _count = count;
            task.await;
        });
    }

    pub(crate) fn has_tracked_tasks(&self) -> bool {
        *self.tracked_tasks.borrow() > 0
    }

    /// Waits until no errand is under way.
    pub(crate) async fn wait_for_tracked_tasks(&self) {
        wait_for_zero(&self.tracked_tasks).await;
    }
}

/// Waits until the count is zero.
pub(crate) async fn wait_for_zero(count: &watch::Sender<usize>) {
    // This cannot fail, because the caller has the sender.
    let _ = count.subscribe().wait_for(|count| *count == 0).await;
}

/// Counts one thing from its beginning to its end, in whatever way it ends.
pub(crate) struct CountGuard(watch::Sender<usize>);

impl CountGuard {
    pub(crate) fn increment(count: &watch::Sender<usize>) -> Self {
        count.send_modify(|count| *count += 1);
        Self(count.clone())
    }
}

impl Drop for CountGuard {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

/// Sleeps. Timers do not count the time in which the machine is suspended, so callers that guard a lease must read the
/// clock afterwards.
pub(crate) async fn sleep(duration: Duration) {
    tokio::time::sleep(duration).await;
}

/// Returns the output of the future, or `None` after `span`.
pub(crate) async fn with_timeout<F: Future>(duration: Duration, future: F) -> Option<F::Output> {
    tokio::time::timeout(duration, future).await.ok()
}

/// Waits until at most `margin` is left, or `lost` is cancelled. It reads the clock often, because timers do not count
/// the time in which the machine is suspended.
pub(crate) async fn wait_until_remaining_at_most(
    margin: Duration,
    lost: &CancellationToken,
    remaining: impl Fn() -> Duration,
) {
    loop {
        let remaining = remaining();
        if remaining <= margin {
            return;
        }
        tokio::select! {
            () = lost.cancelled() => return,
            () = sleep((remaining - margin).min(CLOCK_CHECK_INTERVAL)) => {}
        }
    }
}
