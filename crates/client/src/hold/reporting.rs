//! Times acquires and held locks for the client's hook. A client without a hook creates none of these values.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::clock::{Clock, Moment};
use crate::hold::held_grants::HeldGrants;
use crate::hold::inner::ClientInner;
use crate::loss::Loss;
use crate::mode::LockSpec;
use crate::report::{Hook, LockOutcome, LockReport};

/// A report that is sent when it is dropped, and therefore exactly once.
#[derive(Debug)]
pub(crate) struct PendingReport {
    hook: Arc<Hook>,
    clock: Clock,
    names: Vec<String>,
    requested_at: Moment,
    acquired_at: Option<Moment>,
    ended_at: Option<Moment>,
    pub(crate) outcome: LockOutcome,
    loss: Option<Loss>,
}

impl PendingReport {
    /// Starts timing an acquire, if the client has a hook.
    pub(crate) fn start(inner: &ClientInner, locks: &[LockSpec]) -> Option<Box<Self>> {
        let hook = inner.hook()?;
        Some(Box::new(Self {
            hook,
            clock: inner.clock.clone(),
            names: locks.iter().map(|lock| lock.name.clone()).collect(),
            requested_at: inner.clock.now(),
            acquired_at: None,
            ended_at: None,
            outcome: LockOutcome::Cancelled,
            loss: None,
        }))
    }

    /// Reports the grant. From now on, this value is the report about the end of the held locks.
    pub(crate) fn report_acquired(&mut self) {
        let now = self.clock.now();
        self.send(LockOutcome::Acquired, now);
        (self.acquired_at, self.outcome) = (Some(now), LockOutcome::Released);
    }

    /// Stops the timer and records the loss, if any. The first time and the first loss are kept.
    pub(crate) fn end_hold(&mut self, loss: Option<Loss>) {
        self.ended_at.get_or_insert(self.clock.now());
        if self.loss.is_none() && loss.is_some() {
            (self.outcome, self.loss) = (LockOutcome::Lost, loss);
        }
    }

    fn send(&self, outcome: LockOutcome, end: Moment) {
        let wait_time = self.acquired_at.unwrap_or(end).since(self.requested_at);
        let hold_time = self.acquired_at.map_or(Duration::ZERO, |start| end.since(start));
        self.hook.send(LockReport {
            names: self.names.clone(),
            outcome,
            wait_time,
            hold_time,
            loss: self.loss.clone(),
        });
    }
}

impl Drop for PendingReport {
    fn drop(&mut self) {
        self.send(self.outcome, self.ended_at.unwrap_or_else(|| self.clock.now()));
    }
}

/// Keeps the report of held locks, and sends it as soon as one of them is lost, even if their guard is never checked.
#[derive(Debug)]
pub(crate) struct LossReporter {
    report: Arc<Mutex<Option<Box<PendingReport>>>>,
    _stop_task: DropGuard,
}

impl LossReporter {
    pub(crate) fn start(inner: &ClientInner, grants: Arc<HeldGrants>, report: Box<PendingReport>) -> Self {
        let (report, stop) = (Arc::new(Mutex::new(Some(report))), CancellationToken::new());
        let reporter = Self { report: report.clone(), _stop_task: stop.clone().drop_guard() };
        inner.spawner.spawn(async move {
            if let Some(loss) = stop.run_until_cancelled(grants.wait_until_lost()).await
                && let Some(mut report) = report.lock().take()
            {
                report.end_hold(Some(loss));
            }
        });
        reporter
    }

    /// Returns the report, unless a loss has already been reported.
    pub(crate) fn stop(self) -> Option<Box<PendingReport>> {
        self.report.lock().take()
    }
}
