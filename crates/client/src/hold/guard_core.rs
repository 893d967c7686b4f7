//! The core of every guard: the granted locks, and the logic to release them.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::error::Error;
use crate::hold::held_grants::HeldGrants;
use crate::hold::held_lease::{HeldLease, LeaseKind, ParentLease};
use crate::hold::inner::ClientInner;
use crate::hold::reporting::{LossReporter, PendingReport};
use crate::hold::session::{InFlightRequest, SessionCore};
use crate::ids::{LeaseId, SessionId};
use crate::loss::Loss;
use crate::mode::GrantInfo;
use crate::runtime::{is_shutting_down, with_timeout};
use crate::types::{Acquired, ReleasedLock};

/// What a guard reports that is dropped by a panic.
const EXIT_STATUS_PANICKED: i32 = 1;
/// What a guard reports that is dropped after a loss. `leasehold lock` exits with the same code.
const EXIT_STATUS_LOST: i32 = 76;

/// A set of held locks, which are renewed until this value is released, dropped or lost.
#[derive(Debug)]
pub(crate) struct GuardCore {
    pub(crate) inner: Arc<ClientInner>,
    pub(crate) namespace: String,
    pub(crate) grants: Arc<HeldGrants>,
    parent_lease: LeaseHandle,
    /// Whether the release is unnecessary, or is handled by another part of the client.
    skip_release: bool,
    /// What the application has set. It is sent with the release, however the guard ends.
    exit_status: Option<i32>,
    /// Set if the client has a hook.
    loss_reporter: Option<Box<LossReporter>>,
}

#[derive(Debug, Clone)]
enum LeaseHandle {
    /// A lease created by this acquire: its key in the renewer, and the token that stops `monitor_grants`. That task
    /// runs only if the lease has several locks.
    OwnLease(u64, CancellationToken),
    Session(Arc<SessionCore>),
}

impl GuardCore {
    fn new(inner: Arc<ClientInner>, namespace: String, grants: Arc<HeldGrants>, parent_lease: LeaseHandle) -> Self {
        inner.task_locks.insert(&grants);
        Self { inner, namespace, grants, parent_lease, skip_release: false, exit_status: None, loss_reporter: None }
    }

    pub(crate) fn with_own_lease(
        inner: &Arc<ClientInner>,
        namespace: String,
        ttl: Duration,
        max_hold: Option<Duration>,
        acquired: Acquired,
    ) -> Self {
        let lease = HeldLease::new(LeaseKind::OwnLease, acquired.lease, ttl, acquired.deadline);
        let lease = Arc::new(lease.with_max_hold(max_hold.map(|max_hold| inner.clock.now().after(max_hold))));
        let key = inner.renewer.register(lease.clone());
        let grants = Arc::new(HeldGrants::new(lease, acquired.grants).with_slots(acquired.slots));
        // A single lock needs no monitor: it ends together with its lease, which the renewals detect.
        let stop = CancellationToken::new();
        if grants.grants.len() > 1 {
            let monitor = monitor_grants(inner.clone(), namespace.clone(), grants.clone(), stop.clone());
            inner.spawner.spawn(monitor);
        }
        Self::new(inner.clone(), namespace, grants, LeaseHandle::OwnLease(key, stop))
    }

    pub(crate) fn in_session(core: Arc<SessionCore>, namespace: String, acquired: Acquired) -> Self {
        let grants = Arc::new(HeldGrants::new(core.lease().clone(), acquired.grants).with_slots(acquired.slots));
        core.tracker.track(&grants);
        core.lease().check_missed_force_releases(acquired.force_release_count);
        Self::new(core.inner.clone(), namespace, grants, LeaseHandle::Session(core))
    }

    /// Sends `report` when the locks are released or lost.
    pub(crate) fn attach_report(&mut self, report: Box<PendingReport>) {
        self.loss_reporter = Some(Box::new(LossReporter::start(&self.inner, self.grants.clone(), report)));
    }

    /// Ends the hold time, and returns the report unless it has been sent. Dropping the report sends it.
    fn end_report(&mut self) -> Option<Box<PendingReport>> {
        let mut report = self.loss_reporter.take()?.stop()?;
        report.end_hold(self.loss());
        Some(report)
    }

    /// Returns the lease id and marks the lease as shared, because the caller may pass the id to other clients.
    pub(crate) fn expose_lease_id(&self) -> &LeaseId {
        self.grants.lease.mark_shared();
        &self.grants.lease.id
    }

    pub(crate) fn session(&self) -> Option<SessionId> {
        match &self.parent_lease {
            LeaseHandle::OwnLease(..) => None,
            LeaseHandle::Session(core) => Some(core.expose_id()),
        }
    }

    pub(crate) fn parent_lease(&self) -> ParentLease {
        match &self.parent_lease {
            LeaseHandle::OwnLease(..) => ParentLease::RenewedLocally(self.grants.lease.clone()),
            LeaseHandle::Session(core) => core.as_parent_lease(),
        }
    }

    pub(crate) fn is_held(&self) -> bool {
        self.grants.is_held(&self.inner.clock)
    }

    pub(crate) fn loss(&self) -> Option<Loss> {
        self.grants.loss(&self.inner.clock)
    }

    pub(crate) fn time_remaining(&self) -> Duration {
        if self.is_held() { self.inner.time_until(self.grants.lease.deadline()) } else { Duration::ZERO }
    }

    /// Marks the grant as being converted to another mode, until the returned value is dropped. Meanwhile, the end of
    /// the old grant is not treated as a loss. Returns `None` for a lock with its own lease.
    pub(crate) fn begin_conversion(&self) -> Option<InFlightRequest> {
        match &self.parent_lease {
            LeaseHandle::OwnLease(..) => None,
            LeaseHandle::Session(core) => Some(core.tracker.begin_conversion(self.grants.first_grant().token)),
        }
    }

    /// Returns the guard state for the same lock after a mode conversion. `grant` replaces the old grant.
    pub(crate) fn into_converted(mut self, grant: GrantInfo) -> Self {
        self.skip_release = true;
        let grants = Arc::new(self.grants.with_converted_grant(grant));
        if let LeaseHandle::Session(core) = &self.parent_lease {
            core.tracker.untrack(&self.grants);
            core.tracker.track(&grants);
            // The force-release count at the time of the new grant is unknown. Assume zero, so that any force-release
            // triggers a recheck.
            core.lease().check_missed_force_releases(0);
        }
        let mut converted = Self::new(self.inner.clone(), self.namespace.clone(), grants, self.parent_lease.clone());
        if let Some(report) = self.loss_reporter.take().and_then(|reporter| reporter.stop()) {
            converted.attach_report(report);
        }
        converted
    }

    /// Stops renewing and tracking the locks. The caller must release them.
    pub(crate) fn detach(&mut self) {
        drop(self.end_report());
        self.skip_release = true;
        self.stop_tracking();
    }

    /// Stops renewing and tracking the locks. Returns whether they may still need to be released.
    fn stop_tracking(&self) -> bool {
        match &self.parent_lease {
            LeaseHandle::OwnLease(key, stop_monitor) => {
                self.inner.renewer.unregister(*key);
                stop_monitor.cancel();
                true
            }
            LeaseHandle::Session(core) => core.tracker.untrack(&self.grants),
        }
    }

    /// Releases all locks and waits for the response. If the future is dropped or the request times out, the release
    /// continues in the background.
    pub(crate) async fn release(mut self) -> Result<Vec<ReleasedLock>, Error> {
        let report = self.end_report();
        self.detach();
        let (result_tx, result_rx) = oneshot::channel();
        let (inner, namespace, grants) = (self.inner.clone(), self.namespace.clone(), self.grants.clone());
        let (parent_lease, exit_status) = (self.parent_lease(), self.exit_status);
        let pending = inner.pending_releases.begin(&grants.grants, false);
        self.inner.spawner.spawn_tracked(async move {
            let _pending = pending;
            let result = inner.release_grants(&namespace, &grants.grants, exit_status, inner.call_deadline()).await;
            if let Some(mut report) = report {
                // The response can reveal a loss that no renewal or event has reported yet.
                let lost = result.iter().flatten().find(|lock| !lock.released);
                report.end_hold(lost.map(|lock| Loss::Ended { reason: lock.reason, note: String::new() }));
            }
            let should_retry = result.as_ref().is_err_and(Error::is_retryable);
            // Compute this before sending the result. The caller may then drop the last reference to the session, which
            // closes it.
            let unreleased = if should_retry { grants.releasable_grants() } else { Vec::new() };
            // The caller may have dropped the future.
            let _ = result_tx.send(result);
            inner.release_with_retries(&namespace, &unreleased, exit_status, &parent_lease).await;
        });
        result_rx.await.unwrap_or(Err(Error::Closed))
    }

    /// Releases all locks without waiting for the response. Later acquires of these locks wait for the release.
    pub(crate) fn release_in_background(mut self) {
        self.spawn_release(true, |_| None);
    }

    /// Work that has outlasted its lock is no success. A later loss leaves the status alone, because the work has ended.
    pub(crate) fn set_exit_status(&mut self, exit_status: i32) {
        self.exit_status =
            Some(if exit_status == 0 && self.has_failed_to_hold() { EXIT_STATUS_LOST } else { exit_status });
    }

    /// Returns the failure that has ended the scope of the guard. A loss takes precedence over a panic, which it may
    /// have caused. A drop never shows a success: it may follow an early return with an error.
    fn exit_status_on_drop(&self) -> Option<i32> {
        if self.has_failed_to_hold() {
            Some(EXIT_STATUS_LOST)
        } else {
            std::thread::panicking().then_some(EXIT_STATUS_PANICKED)
        }
    }

    /// `Loss::Closed` only requests a stop, and is no failure.
    fn has_failed_to_hold(&self) -> bool {
        self.loss().is_some_and(|loss| loss != Loss::Closed)
    }

    fn spawn_release(&mut self, is_background: bool, default_exit_status: fn(&Self) -> Option<i32>) {
        drop(self.end_report());
        if std::mem::replace(&mut self.skip_release, true) || !self.stop_tracking() {
            return;
        }
        let exit_status = self.exit_status.or_else(|| default_exit_status(self));
        let (inner, namespace) = (self.inner.clone(), std::mem::take(&mut self.namespace));
        // Compute this now, because dropping the last reference to the session also closes it.
        let parent_lease = self.parent_lease();
        let grants = self.grants.releasable_grants();
        if grants.is_empty() {
            return;
        }
        let pending = inner.pending_releases.begin(&grants, is_background);
        self.inner.spawner.spawn_tracked(async move {
            inner.release_with_retries(&namespace, &grants, exit_status, &parent_lease).await;
            drop(pending);
        });
    }

    /// Signals the work to stop, and keeps the locks until their lease is lost or the process ends.
    ///
    /// A runtime that shuts down drops a task in the middle of its scope, for example while it awaits `spawn_blocking`.
    /// That thread goes on, so the drop is no release. A task of the client takes over a copy of the guard, which keeps
    /// its lease renewed, its session open and the client connected. If the client's runtime later drops that task,
    /// this method runs again.
    fn keep_locks(&mut self) {
        self.grants.signal_stop();
        drop(self.end_report());
        let inner = &self.inner;
        let mut kept = Self::new(inner.clone(), self.namespace.clone(), self.grants.clone(), self.parent_lease.clone());
        let is_client_running = !inner.spawner.is_shutting_down() || inner.outlive_runtime();
        if !is_client_running || !self.grants.lease.is_held(&inner.clock) {
            return kept.detach();
        }
        tracing::warn!(
            grants = ?self.grants.grants,
            "a runtime is shutting down, so dropping a guard does not release its locks, and they stay held until this \
             process ends: release the guard explicitly, or drop it before the runtime"
        );
        inner.spawner.spawn(async move {
            kept.grants.lease.loss_token().cancelled().await;
            kept.detach();
        });
    }
}

impl Drop for GuardCore {
    fn drop(&mut self) {
        if !self.skip_release && is_shutting_down() {
            return self.keep_locks();
        }
        // In this order, because a shutdown waits for the guards first, and then for the tracked tasks.
        self.spawn_release(false, Self::exit_status_on_drop);
        self.inner.task_locks.remove(&self.grants);
    }
}

/// Detects the loss of individual locks while their lease is alive. Checks whenever a renewal reports a force-release,
/// and also periodically, because any client that has a fencing token can release its lock.
async fn monitor_grants(inner: Arc<ClientInner>, namespace: String, grants: Arc<HeldGrants>, stop: CancellationToken) {
    let monitor = async {
        loop {
            let _notified = with_timeout(grants.lease.ttl() / 3, grants.lease.recheck_notify.notified()).await;
            for grant in &grants.grants {
                if let Some(loss) = inner.check_for_loss(&namespace, &grant.name, grant.token).await {
                    grants.mark_lost(grant.token, loss);
                }
            }
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = grants.lease.loss_token().cancelled() => {}
        () = monitor => {}
    }
}
