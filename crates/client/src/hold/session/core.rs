//! A session of this client. It is renewed and watched while in use, and closed when its last reference is dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use leasehold_proto::v1;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::tracker::GrantTracker;
use super::watcher;
use crate::clock::Moment;
use crate::connection::call::ceil_millis;
use crate::error::Error;
use crate::hold::held_lease::{HeldLease, LeaseKind, ParentLease};
use crate::hold::inner::{ClientInner, RenewalOutcome};
use crate::ids::{LeaseId, SessionId};
use crate::loss::{Loss, reason_if_known};
use crate::types::LeaseClosed;

/// The parameters for opening a session.
#[derive(Debug, Clone)]
pub(crate) struct SessionSpec {
    pub(crate) id: SessionId,
    pub(crate) ttl: Duration,
    pub(crate) owner: String,
    pub(crate) metadata: String,
}

/// The shared state of a session, kept alive by its handles, guards and pending acquires.
#[derive(Debug)]
pub(crate) struct SessionCore {
    pub(crate) inner: Arc<ClientInner>,
    pub(crate) id: SessionId,
    pub(crate) tracker: Arc<GrantTracker>,
    renewer_key: u64,
    /// Whether another client opened the session. If so, this client renews it but does not close it on drop.
    is_attached: bool,
    is_closed: AtomicBool,
    stop_watcher: CancellationToken,
    /// Signals the application to stop its work. Cancelled when the session is lost, and when the client is closed.
    pub(crate) loss_signal: CancellationToken,
}

impl SessionCore {
    pub(crate) fn as_parent_lease(&self) -> ParentLease {
        ParentLease::RenewedLocally(self.lease().clone())
    }

    /// Returns the id and marks the session as shared, because the caller may pass the id to other clients.
    pub(crate) fn expose_id(&self) -> SessionId {
        self.lease().mark_shared();
        self.id
    }

    pub(crate) async fn open(
        inner: &Arc<ClientInner>,
        spec: &SessionSpec,
        deadline: Moment,
    ) -> Result<Arc<Self>, Error> {
        let request = v1::OpenSessionRequest {
            namespace: inner.options.namespace.clone(),
            session: spec.id.to_string(),
            ttl_ms: ceil_millis(spec.ttl),
            owner: spec.owner.clone(),
            metadata: spec.metadata.clone(),
        };
        // Closes the session if the future is dropped before the response arrives.
        let mut close_on_drop = CloseOnDrop { inner, id: spec.id, is_disarmed: false };
        let opened = inner.open_session(request, deadline).await;
        close_on_drop.is_disarmed = !matches!(opened, Err(Error::FateUnknown { .. }));
        let (_, deadline) = opened?;
        Ok(Self::start(inner, spec.id, spec.ttl, deadline, false))
    }

    /// Starts renewing a session that another client opened.
    pub(crate) async fn attach(inner: &Arc<ClientInner>, id: SessionId) -> Result<Arc<Self>, Error> {
        let lease = LeaseId::from(id);
        let response = inner.get_session(&lease, inner.call_deadline()).await?;
        let not_open = |reason| Error::SessionLost { loss: Loss::SessionEnded { reason: reason_if_known(reason) } };
        let Some(info) = response.session.as_ref() else { return Err(not_open(response.reason())) };
        if info.namespace != inner.options.namespace {
            let problem = format!("{id} belongs to namespace {:?}, not {:?}", info.namespace, inner.options.namespace);
            return Err(Error::Options { field: "session", problem });
        }
        match inner.renew(&lease, 0, inner.call_deadline()).await? {
            RenewalOutcome::Alive { deadline, .. } => {
                let core = Self::start(inner, id, Duration::from_millis(info.ttl_ms), deadline, true);
                // Earlier force-releases cannot affect any guard of this client.
                core.lease().record_force_release_count(info.forced);
                Ok(core)
            }
            RenewalOutcome::Ended(reason) => Err(not_open(reason)),
        }
    }

    fn start(inner: &Arc<ClientInner>, id: SessionId, ttl: Duration, deadline: Moment, is_attached: bool) -> Arc<Self> {
        let lease = Arc::new(HeldLease::new(LeaseKind::Session, id.into(), ttl, deadline));
        let renewer_key = inner.renewer.register(lease.clone());
        let tracker = Arc::new(GrantTracker::new(lease, inner.options.namespace.clone()));
        let stop_watcher = CancellationToken::new();
        inner.spawner.spawn(watcher::watch_session(inner.clone(), tracker.clone(), stop_watcher.clone()));
        if is_attached {
            tracker.lease.mark_shared();
        }
        let core = Arc::new(Self {
            inner: inner.clone(),
            id,
            loss_signal: tracker.lease.loss_token().child_token(),
            tracker,
            renewer_key,
            is_attached,
            is_closed: AtomicBool::new(false),
            stop_watcher,
        });
        inner.sessions.add(&core);
        core
    }

    pub(crate) fn lease(&self) -> &Arc<HeldLease> {
        &self.tracker.lease
    }

    /// Returns whether the application may use the session. Reads the clock.
    pub(crate) fn is_alive(&self) -> bool {
        self.loss().is_none()
    }

    pub(crate) fn loss(&self) -> Option<Loss> {
        // Read first, because a loss records its reason before it cancels the signal.
        let is_signalled = self.loss_signal.is_cancelled();
        if self.lease().is_held(&self.inner.clock) { is_signalled.then_some(Loss::Closed) } else { self.lease().loss() }
    }

    pub(crate) async fn wait_until_lost(&self) -> Loss {
        self.loss_signal.cancelled().await;
        self.lease().loss().unwrap_or(Loss::Closed)
    }

    /// Handles a `NO_SESSION` error: fetches the reason why the session ended, and notifies every guard.
    pub(crate) async fn handle_no_session(&self) {
        let lease = self.lease();
        if let Ok(RenewalOutcome::Ended(reason)) = self.inner.renew(&lease.id, 0, self.inner.call_deadline()).await {
            lease.mark_ended(reason);
        } else {
            lease.mark_ended(v1::LossReason::Unspecified);
        }
    }

    /// Closes the session and releases all its locks. Its guards are marked as lost first, so that none relies on a
    /// lock that is being released. The close continues in the background if the future is dropped, or if it times out
    /// and the session may still be alive.
    pub(crate) async fn close(self: &Arc<Self>, timeout: Duration) -> Result<LeaseClosed, Error> {
        if self.is_closed.swap(true, Ordering::AcqRel) {
            return Ok(LeaseClosed { closed: false, grants_ended: 0 });
        }
        self.stop_and_mark_closed();
        // Closing the session releases these locks.
        self.tracker.untrack_all();
        let (result_tx, result_rx) = oneshot::channel();
        let (inner, id, parent_lease) = (self.inner.clone(), self.id, self.as_parent_lease());
        self.inner.spawner.spawn_tracked(async move {
            let deadline = inner.clock.now().after(timeout);
            let closed = inner.close_lease(&id.into(), deadline).await;
            if closed.as_ref().is_err_and(|error| inner.should_retry(error)) && parent_lease.may_be_alive(&inner.clock)
            {
                close_in_background(&inner, id, Some(parent_lease));
            }
            // The caller may have dropped the future.
            let _ = result_tx.send(closed);
        });
        result_rx.await.unwrap_or(Err(Error::Closed))
    }

    fn stop_and_mark_closed(&self) {
        self.inner.renewer.unregister(self.renewer_key);
        self.stop_watcher.cancel();
        self.lease().mark_lost(Loss::Closed);
    }
}

impl Drop for SessionCore {
    fn drop(&mut self) {
        let ended = self.lease().is_end_confirmed();
        self.stop_and_mark_closed();
        if !self.is_attached && !ended && !self.is_closed.load(Ordering::Acquire) {
            close_in_background(&self.inner, self.id, Some(self.as_parent_lease()));
        }
    }
}

/// Closes an unused session in the background, retrying as long as the session may be alive.
fn close_in_background(inner: &Arc<ClientInner>, id: SessionId, parent_lease: Option<ParentLease>) {
    let task_inner = inner.clone();
    inner.spawner.spawn_tracked(async move {
        let inner = task_inner;
        let lease = id.into();
        let closed =
            inner.retry_while_lease_alive(parent_lease.as_ref(), |deadline| inner.close_lease(&lease, deadline)).await;
        if let Err(error) = closed
            && error != Error::Closed
        {
            tracing::warn!(%error, "failed to close a session; it will expire");
        }
    });
}

/// Closes a session that is being opened, unless it is disarmed before it is dropped.
struct CloseOnDrop<'a> {
    inner: &'a Arc<ClientInner>,
    id: SessionId,
    is_disarmed: bool,
}

impl Drop for CloseOnDrop<'_> {
    fn drop(&mut self) {
        if !self.is_disarmed {
            close_in_background(self.inner, self.id, None);
        }
    }
}
