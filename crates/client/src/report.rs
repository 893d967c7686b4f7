//! The reports that [`Client::on_lock`](crate::Client::on_lock) receives, and the thread that delivers them.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::mpsc;

use crate::loss::Loss;

/// The maximum number of reports that wait for a slow hook. Further reports are dropped.
const QUEUED_REPORTS_MAX: usize = 65_536;

/// The end of an acquire, or of a held lock; see [`Client::on_lock`](crate::Client::on_lock).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LockReport {
    /// The locks, in the order requested.
    pub names: Vec<String>,
    /// What happened.
    pub outcome: LockOutcome,
    /// How long the acquire took.
    pub wait_time: Duration,
    /// How long the locks were held. Zero unless the outcome is `Released` or `Lost`.
    pub hold_time: Duration,
    /// The reason, if the outcome is `Lost`.
    pub loss: Option<Loss>,
}

/// How an acquire or a held lock ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum LockOutcome {
    /// The locks were granted. `Released` or `Lost` follows.
    Acquired,
    /// A try-lock was denied, the wait timed out, or waiting would deadlock.
    Busy,
    /// The future of the acquire was dropped.
    Cancelled,
    /// The acquire returned an error other than a deadlock.
    Failed,
    /// The guard was released or dropped.
    Released,
    /// A lock was lost before its guard was released.
    Lost,
}

impl LockOutcome {
    /// Returns the name in lower case, for use as a metric label.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Acquired => "acquired",
            Self::Busy => "busy",
            Self::Cancelled => "cancelled",
            Self::Failed => "failed",
            Self::Released => "released",
            Self::Lost => "lost",
        }
    }
}

/// The queue to a user's hook. The hook has its own thread, so that it cannot delay renewals, even on a single-threaded
/// runtime. The thread exits when this value is dropped.
#[derive(Debug)]
pub(crate) struct Hook {
    queue: mpsc::Sender<HookMessage>,
    dropped: AtomicU64,
}

enum HookMessage {
    Report(LockReport),
    /// The sender is dropped once all earlier reports have been handled.
    Flush(std::sync::mpsc::Sender<()>),
}

impl Hook {
    pub(crate) fn start(mut hook: impl FnMut(LockReport) + Send + 'static) -> Arc<Self> {
        let (queue, mut messages) = mpsc::channel(QUEUED_REPORTS_MAX);
        std::thread::spawn(move || {
            while let Some(message) = messages.blocking_recv() {
                match message {
                    HookMessage::Report(report) => catch_unwind(AssertUnwindSafe(|| hook(report)))
                        .unwrap_or_else(|_| tracing::warn!("the on_lock hook panicked")),
                    HookMessage::Flush(done) => drop(done),
                }
            }
        });
        Arc::new(Self { queue, dropped: AtomicU64::new(0) })
    }

    pub(crate) fn send(&self, report: LockReport) {
        if self.queue.try_send(HookMessage::Report(report)).is_err() {
            let dropped = self.dropped.fetch_add(1, Ordering::Relaxed) + 1;
            if dropped.is_power_of_two() {
                tracing::warn!(dropped, "dropping lock reports, because the on_lock hook is too slow");
            }
        }
    }

    /// Waits up to `timeout` for the hook to handle the queued reports, unless the queue is full.
    pub(crate) async fn flush(&self, timeout: Duration) {
        let (done, flushed) = std::sync::mpsc::channel();
        if self.queue.try_send(HookMessage::Flush(done)).is_ok() {
            // In a test with paused time, a tokio timer would fire without waiting for the hook's thread.
            let _ = tokio::task::spawn_blocking(move || flushed.recv_timeout(timeout)).await;
        }
    }
}
