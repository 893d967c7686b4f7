//! The timing of a run, shared by all its connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use leasehold_client::clock::{Clock, Moment};

use super::stats::MeasurementWindow;

/// Set on a signal to stop a run early.
#[derive(Debug, Clone, Default)]
pub(crate) struct StopFlag(Arc<AtomicBool>);

impl StopFlag {
    pub(crate) fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Schedule {
    pub(crate) clock: Clock,
    pub(crate) window: MeasurementWindow,
    stop_flag: StopFlag,
}

impl Schedule {
    /// Creates a schedule whose warm-up starts now.
    pub(crate) fn starting_now(clock: &Clock, warm_up: Duration, duration: Duration, stop: &StopFlag) -> Self {
        let starts_at = clock.now().after(warm_up);
        let window = MeasurementWindow { starts_at, ends_at: starts_at.after(duration) };
        Self { clock: clock.clone(), window, stop_flag: stop.clone() }
    }

    pub(crate) fn is_ending(&self, now: Moment) -> bool {
        now >= self.window.ends_at || self.is_stopped()
    }

    /// Returns whether an early stop was requested.
    pub(crate) fn is_stopped(&self) -> bool {
        self.stop_flag.is_set()
    }
}

/// Sleeps until `moment`, with a precision of about one millisecond.
pub(crate) async fn sleep_until(clock: &Clock, moment: Moment) {
    tokio::time::sleep(moment.since(clock.now())).await;
}

/// Awaits `future`, or returns an error that includes `description` if the timeout elapses.
pub(crate) async fn with_timeout<T>(
    timeout: Duration,
    description: &str,
    future: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    let result = tokio::time::timeout(timeout, future).await;
    result.map_err(|_| format!("timed out after {timeout:?} waiting for {description}"))?
}
