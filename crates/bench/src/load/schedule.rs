//! The times of a run, which all its connections share.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use leasehold_client::clock::{Clock, Moment};

use super::record::Window;

/// Tells a run to end early, after a signal.
#[derive(Debug, Clone, Default)]
pub(crate) struct Stop(Arc<AtomicBool>);

impl Stop {
    pub(crate) fn ask(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_asked(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// The times of one run.
#[derive(Debug, Clone)]
pub(crate) struct Schedule {
    pub(crate) clock: Clock,
    pub(crate) window: Window,
    stop: Stop,
}

impl Schedule {
    /// A run that begins now with its warm-up.
    pub(crate) fn begin(clock: &Clock, warm_up: Duration, length: Duration, stop: &Stop) -> Self {
        let from = clock.now().after(warm_up);
        Self { clock: clock.clone(), window: Window { from, until: from.after(length) }, stop: stop.clone() }
    }

    pub(crate) fn is_ending(&self, now: Moment) -> bool {
        now >= self.window.until || self.is_stopped()
    }

    /// Whether it ends early.
    pub(crate) fn is_stopped(&self) -> bool {
        self.stop.is_asked()
    }
}

/// Waits until this moment, to about a millisecond.
pub(crate) async fn sleep_until(clock: &Clock, moment: Moment) {
    tokio::time::sleep(moment.since(clock.now())).await;
}

/// The result of the future, or an error after a time limit.
pub(crate) async fn within<T>(
    bound: Duration,
    what: &str,
    future: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    match tokio::time::timeout(bound, future).await {
        Ok(result) => result,
        Err(_) => Err(format!("timed out after {bound:?} waiting for {what}")),
    }
}
