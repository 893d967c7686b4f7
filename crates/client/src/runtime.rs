//! The client's interface to the async runtime: spawning tasks, sleeping and timeouts.

use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The longest that [`wait_until_near_expiry`] sleeps without reading the clock.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Spawns tasks on the runtime that the client was created on, even from a `drop` outside that runtime. Tracks the
/// tasks that should finish before the process exits.
#[derive(Debug, Clone)]
pub(crate) struct Spawner {
    handle: Handle,
    /// The number of running tracked tasks, such as background cancellations and releases.
    tracked_tasks: watch::Sender<usize>,
}

impl Spawner {
    /// Uses the current tokio runtime. Panics if there is none.
    pub(crate) fn current() -> Self {
        Self { handle: Handle::current(), tracked_tasks: watch::Sender::new(0) }
    }

    /// Spawns an untracked task, which may run for as long as the client lives.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        // tokio's task code is compiled for each type of future. Erasing the type saves that in debug builds.
        #[cfg(debug_assertions)]
        let task: std::pin::Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(task);
        self.handle.spawn(task);
    }

    /// Spawns a task that [`Spawner::wait_for_tracked_tasks`] waits for.
    pub(crate) fn spawn_tracked(&self, task: impl Future<Output = ()> + Send + 'static) {
        let count = CountGuard::increment(&self.tracked_tasks);
        self.spawn(async move {
            let _count = count;
            task.await;
        });
    }

    /// Returns whether the runtime has begun to shut down, and therefore runs no new task.
    pub(crate) fn is_shutting_down(&self) -> bool {
        cancels_new_tasks(&self.handle)
    }

    pub(crate) fn has_tracked_tasks(&self) -> bool {
        *self.tracked_tasks.borrow() > 0
    }

    pub(crate) async fn wait_for_tracked_tasks(&self) {
        wait_for_zero(&self.tracked_tasks).await;
    }
}

/// Identifies a spawned task, or the thread that runs `block_on`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum TaskId {
    Spawned(tokio::task::Id),
    Thread(std::thread::ThreadId),
}

impl TaskId {
    pub(crate) fn current() -> Self {
        tokio::task::try_id().map_or_else(|| Self::Thread(std::thread::current().id()), Self::Spawned)
    }
}

/// Returns whether the current thread's runtime is shutting down, and therefore drops its tasks wherever they are.
pub(crate) fn is_shutting_down() -> bool {
    Handle::try_current().is_ok_and(|runtime| cancels_new_tasks(&runtime))
}

/// tokio has no query for a shutdown. Such a runtime cancels a new task at once, and nothing else can finish this one.
fn cancels_new_tasks(runtime: &Handle) -> bool {
    let probe = runtime.spawn(std::future::pending::<()>());
    let is_cancelled = probe.is_finished();
    probe.abort();
    is_cancelled
}

pub(crate) async fn wait_for_zero(count: &watch::Sender<usize>) {
    // Cannot fail, because the caller holds the sender.
    let _ = count.subscribe().wait_for(|count| *count == 0).await;
}

/// Increments a counter on creation and decrements it on drop.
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

/// Sleeps for `duration`. Timers stop while the machine is suspended, so callers that guard a lease must read the clock
/// afterward.
pub(crate) async fn sleep(duration: Duration) {
    tokio::time::sleep(duration).await;
}

/// Returns the output of the future, or `None` if it times out.
pub(crate) async fn with_timeout<F: Future>(duration: Duration, future: F) -> Option<F::Output> {
    tokio::time::timeout(duration, future).await.ok()
}

/// Waits until at most `margin` is left, or `lost` is cancelled. Reads the clock frequently, because timers stop while
/// the machine is suspended.
pub(crate) async fn wait_until_near_expiry(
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
