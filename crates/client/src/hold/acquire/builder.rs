//! The builder behind every acquire that returns a guard: the locks to acquire, and the lease to attach them to. If the
//! default session ends, the wait continues under a new one, unless someone has closed the session (RULES.md, M151).

use std::sync::Arc;
use std::time::Duration;

use leasehold_proto::v1::LossReason;

use crate::clock::Moment;
use crate::connection::call::ceil_millis;
use crate::error::Error;
use crate::hold::acquire::execute::{deadline_for_wait, execute_acquire};
use crate::hold::acquire::request::{AcquireOutcome, AcquireSpec, LeaseSpec, Wait};
use crate::hold::client_core::ClientCore;
use crate::hold::guard_core::GuardCore;
use crate::hold::inner::ClientInner;
use crate::hold::reporting::PendingReport;
use crate::hold::session::SessionCore;
use crate::hold::task_locks::warn_on_self_wait;
use crate::loss::Loss;
use crate::mode::LockSpec;
use crate::options::TTL_DEFAULT;
use crate::report::LockOutcome;
use crate::selection::constants::TRY_LOCK;
use crate::types::{Acquired, BusyInfo};

/// The lease or session to attach the grants to.
#[derive(Debug, Clone)]
pub(crate) enum LeaseSource {
    /// The client's default session.
    DefaultSession,
    /// An explicitly chosen session.
    Session(Arc<SessionCore>),
    /// A dedicated lease with this TTL.
    OwnLease(Duration),
}

/// An acquire request that has not been sent yet.
#[derive(Debug, Clone)]
pub(crate) struct AcquireBuilder {
    client: Arc<ClientCore>,
    lease_source: LeaseSource,
    pub(crate) spec: AcquireSpec,
}

/// The outcome of an acquire with a guard.
#[derive(Debug)]
enum GuardOutcome {
    Acquired(GuardCore),
    Busy(BusyInfo),
    TimedOut,
}

/// The outcome of a try-lock with a guard.
#[derive(Debug)]
pub(crate) enum TryLockOutcome {
    Acquired(GuardCore),
    Busy(BusyInfo),
}

impl AcquireBuilder {
    pub(crate) fn new(client: Arc<ClientCore>, lease_source: LeaseSource, locks: Vec<LockSpec>) -> Self {
        // The lease is a placeholder until one is chosen.
        let spec = AcquireSpec::new(client.inner.options.namespace.clone(), locks, LeaseSpec::OwnLease { ttl_ms: 0 });
        Self { client, lease_source, spec }
    }

    pub(crate) fn inner(&self) -> &Arc<ClientInner> {
        &self.client.inner
    }

    pub(crate) fn use_own_lease(&mut self) {
        if !matches!(self.lease_source, LeaseSource::OwnLease(_)) {
            self.set_ttl(TTL_DEFAULT);
        }
    }

    pub(crate) fn set_ttl(&mut self, ttl: Duration) {
        self.lease_source = LeaseSource::OwnLease(ttl);
        self.spec.lease = LeaseSpec::OwnLease { ttl_ms: ceil_millis(ttl) };
    }

    /// Builds the request, filling in the client's owner if the locks have their own lease. The cluster enforces the
    /// limits.
    pub(crate) fn build_spec(&self) -> Result<AcquireSpec, Error> {
        if self.spec.locks.is_empty() {
            return Err(Error::Options { field: "locks", problem: "at least one lock is required".to_owned() });
        }
        let mut spec = self.spec.clone();
        let has_own_lease =
            matches!(self.lease_source, LeaseSource::OwnLease(_)) && matches!(spec.lease, LeaseSpec::OwnLease { .. });
        if has_own_lease && spec.owner.is_empty() {
            spec.owner.clone_from(&self.inner().options.owner);
        }
        Ok(spec)
    }

    pub(crate) async fn acquire(self) -> Result<GuardCore, Error> {
        match self.run(Wait::Forever).await? {
            GuardOutcome::Acquired(core) => Ok(core),
            _ => Err(Error::server("unexpected response to a blocking acquire request")),
        }
    }

    pub(crate) async fn acquire_timeout(self, wait: Duration) -> Result<Option<GuardCore>, Error> {
        match self.run(Wait::For(wait)).await? {
            GuardOutcome::Acquired(core) => Ok(Some(core)),
            GuardOutcome::TimedOut => Ok(None),
            GuardOutcome::Busy(_) => Err(Error::server("unexpected try-lock response to an acquire")),
        }
    }

    pub(crate) async fn try_acquire(self) -> Result<TryLockOutcome, Error> {
        match self.run(Wait::Try).await? {
            GuardOutcome::Acquired(core) => Ok(TryLockOutcome::Acquired(core)),
            GuardOutcome::Busy(busy) => Ok(TryLockOutcome::Busy(busy)),
            GuardOutcome::TimedOut => Err(Error::server("unexpected timeout response to a try-lock")),
        }
    }

    async fn run(&self, wait: Wait) -> Result<GuardOutcome, Error> {
        let report = PendingReport::start(self.inner(), &self.spec.locks);
        let _warning = if wait == Wait::Try { None } else { warn_on_self_wait(self.inner(), &self.spec.locks) };
        let mut result = self.acquire_under_lease(wait).await;
        if let Some(mut report) = report {
            match &mut result {
                Ok(GuardOutcome::Acquired(core)) => {
                    report.report_acquired();
                    core.attach_report(report);
                }
                Ok(_) | Err(Error::Deadlock(_)) => report.outcome = LockOutcome::Busy,
                Err(_) => report.outcome = LockOutcome::Failed,
            }
        }
        result
    }

    async fn acquire_under_lease(&self, wait: Wait) -> Result<GuardOutcome, Error> {
        let wait_deadline = deadline_for_wait(self.inner(), wait);
        let spec = self.build_spec()?;
        match &self.lease_source {
            LeaseSource::OwnLease(ttl) => {
                let inner = self.inner();
                let acquiring = async {
                    let outcome = execute_acquire(inner, &spec, wait, wait_deadline, None).await?;
                    to_guard_outcome(outcome, |acquired| {
                        GuardCore::with_own_lease(inner, spec.namespace.clone(), *ttl, spec.max_hold, acquired)
                    })
                };
                inner.shutdown_gate.run_unless_closed(Box::pin(acquiring)).await
            }
            LeaseSource::Session(core) => acquire_in_session(core, &spec, wait, wait_deadline).await,
            LeaseSource::DefaultSession => loop {
                let core = self.default_session(wait_deadline).await?;
                match acquire_in_session(&core, &spec, wait, wait_deadline).await {
                    // Rejoin the end of the queue under a new session, unless the session was closed deliberately.
                    Err(Error::SessionLost { loss }) if loss != Loss::Closed => {
                        if wait != Wait::Try && was_closed_by_another(&core, &loss, wait_deadline).await {
                            let loss = Loss::SessionEnded { reason: Some(LossReason::LeaseClosed) };
                            return Err(Error::SessionLost { loss });
                        }
                        tracing::debug!(session = %core.id, %loss, "retrying an acquire under a new session");
                        if wait_deadline.is_some_and(|end| self.inner().clock.now() >= end) {
                            return Ok(GuardOutcome::TimedOut);
                        }
                    }
                    Err(Error::SessionLost { .. }) if self.inner().shutdown_gate.is_closed() => {
                        return Err(Error::Closed);
                    }
                    result => return result,
                }
            },
        }
    }

    async fn default_session(&self, wait_deadline: Option<Moment>) -> Result<Arc<SessionCore>, Error> {
        let inner = self.inner();
        let end = inner.call_deadline();
        // Allow time to open the session, so that even a zero wait gets a response from the cluster.
        let end =
            wait_deadline.map_or(end, |wait_deadline| wait_deadline.max(inner.clock.now().after(TRY_LOCK)).min(end));
        self.client.default_session.get_or_open(&self.client, inner.time_until(end)).await
    }
}

/// A process that was paused for longer than the TTL finds its session expired before the cluster's event arrives, so
/// it has to ask why the session ended. This client closes a lost session only when `core` is dropped.
async fn was_closed_by_another(core: &SessionCore, loss: &Loss, wait_deadline: Option<Moment>) -> bool {
    if let Loss::SessionEnded { reason: Some(reason) } = loss {
        return *reason == LossReason::LeaseClosed;
    }
    let deadline = core.inner.call_deadline();
    let deadline = wait_deadline.map_or(deadline, |end| end.min(deadline));
    let response = core.inner.get_session(&core.id.into(), deadline).await;
    response.is_ok_and(|response| response.reason() == LossReason::LeaseClosed)
}

fn to_guard_outcome(outcome: AcquireOutcome, wrap: impl FnOnce(Acquired) -> GuardCore) -> Result<GuardOutcome, Error> {
    match outcome {
        AcquireOutcome::Acquired(acquired) => Ok(GuardOutcome::Acquired(wrap(acquired))),
        AcquireOutcome::Busy(busy) => Ok(GuardOutcome::Busy(busy)),
        AcquireOutcome::TimedOut => Ok(GuardOutcome::TimedOut),
        AcquireOutcome::Deadlock(deadlock) => Err(Error::Deadlock(deadlock)),
        AcquireOutcome::GrantEnded(_) => Err(Error::server("unexpected conversion response to an acquire")),
    }
}

/// Acquires under a live session. Returns [`Error::SessionLost`] if the session ends first.
async fn acquire_in_session(
    core: &Arc<SessionCore>,
    spec: &AcquireSpec,
    wait: Wait,
    wait_deadline: Option<Moment>,
) -> Result<GuardOutcome, Error> {
    let (lease, parent_lease) = (LeaseSpec::Session(core.id), Some(core.as_parent_lease()));
    let spec = AcquireSpec { lease, parent_lease, ..spec.clone() };
    if let Some(loss) = core.loss() {
        return Err(Error::SessionLost { loss });
    }
    let shutdown_gate = &core.inner.shutdown_gate;
    let _entered = shutdown_gate.enter();
    if shutdown_gate.is_closed() {
        return Err(Error::SessionLost { loss: Loss::Closed });
    }
    // From here on, the event that ends a grant can arrive before the grant itself.
    let _in_flight = core.tracker.begin_request();
    let outcome = tokio::select! {
        biased;
        outcome = execute_acquire(&core.inner, &spec, wait, wait_deadline, None) => outcome,
        loss = core.wait_until_lost() => return Err(Error::SessionLost { loss }),
        // The session stays open during the grace period of a shutdown, but no more work may start.
        () = shutdown_gate.wait_until_closed() => return Err(Error::SessionLost { loss: Loss::Closed }),
    };
    match outcome {
        Ok(outcome) => {
            to_guard_outcome(outcome, |acquired| GuardCore::in_session(core.clone(), spec.namespace, acquired))
        }
        Err(error) if error.is_session_not_found() => {
            core.handle_no_session().await;
            let loss = core.loss().unwrap_or(Loss::SessionEnded { reason: None });
            Err(Error::SessionLost { loss })
        }
        Err(error) => Err(error),
    }
}
