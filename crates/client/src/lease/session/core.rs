//! A session of this client: it is renewed and watched, and closed with its last user.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{join, join_all};
use leasehold_proto::v1;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::tracked::Tracked;
use super::watcher;
use crate::clock::Moment;
use crate::error::Error;
use crate::ids::{LeaseId, SessionId};
use crate::lease::held_lease::{HeldLease, LeaseKind, UnderLease};
use crate::lease::inner::{Inner, Renewal};
use crate::loss::Loss;
use crate::runtime::within;
use crate::types::LeaseClosed;
use crate::wire::call::millis;

/// The time in which the tasks of this process hear that the client leaves a session.
const LEAVING_MAX: Duration = Duration::from_secs(1);

/// What a session is opened with.
#[derive(Debug, Clone)]
pub(crate) struct SessionSpec {
    pub(crate) id: SessionId,
    pub(crate) ttl: Duration,
    pub(crate) owner: String,
    pub(crate) metadata: String,
}

/// Lives as long as a handle, a guard or an acquire of the session.
#[derive(Debug)]
pub(crate) struct SessionCore {
    pub(crate) inner: Arc<Inner>,
    pub(crate) id: SessionId,
    pub(crate) tracked: Arc<Tracked>,
    key: u64,
    /// Another client opened it. This one keeps it alive, but does not close it with its last user here.
    attached: bool,
    closed: AtomicBool,
    watching: CancellationToken,
}

impl SessionCore {
    pub(crate) fn as_under(&self) -> UnderLease {
        UnderLease::Kept(self.lease().clone())
    }

    /// Returns the id for the caller, who may give it to others.
    pub(crate) fn tell_id(&self) -> SessionId {
        self.lease().share();
        self.id
    }

    /// Opens a session.
    pub(crate) async fn open(inner: &Arc<Inner>, spec: &SessionSpec, deadline: Moment) -> Result<Arc<Self>, Error> {
        let request = v1::OpenSessionRequest {
            namespace: inner.options.namespace.clone(),
            session: spec.id.to_string(),
            ttl_ms: millis(spec.ttl),
            owner: spec.owner.clone(),
            metadata: spec.metadata.clone(),
        };
        // If the future is dropped before the answer comes, the session is closed again.
        let mut opening = Opening { inner, id: spec.id, done: false };
        let opened = inner.open_session(request, deadline).await;
        opening.done = !matches!(opened, Err(Error::FateUnknown { .. }));
        let (_, deadline) = opened?;
        Ok(Self::kept(inner, spec.id, spec.ttl, deadline, false))
    }

    /// Keeps a session alive that another client opened.
    pub(crate) async fn attach(inner: &Arc<Inner>, id: SessionId) -> Result<Arc<Self>, Error> {
        let lease = LeaseId::from(id);
        let answer = inner.get_session(&lease).await?;
        let not_open =
            |reason| Error::SessionLost { loss: Loss::SessionEnded { reason: crate::loss::remembered(reason) } };
        let Some(info) = answer.session.as_ref() else { return Err(not_open(answer.reason())) };
        if info.namespace != inner.options.namespace {
            let problem = format!("{id} belongs to namespace {:?}, not {:?}", info.namespace, inner.options.namespace);
            return Err(Error::Options { field: "session", problem });
        }
        match inner.renew(&lease, 0, inner.call_deadline()).await? {
            Renewal::Alive { deadline, .. } => {
                let core = Self::kept(inner, id, Duration::from_millis(info.ttl_ms), deadline, true);
                // No guard of this client holds the grants that were ended by force before.
                core.lease().forced(info.forced);
                Ok(core)
            }
            Renewal::Gone(reason) => Err(not_open(reason)),
        }
    }

    fn kept(inner: &Arc<Inner>, id: SessionId, ttl: Duration, deadline: Moment, attached: bool) -> Arc<Self> {
        let lease = Arc::new(HeldLease::new(LeaseKind::Session, id.into(), ttl, deadline));
        let key = inner.keeper.keep(lease.clone());
        let tracked = Arc::new(Tracked::new(lease, inner.options.namespace.clone()));
        let watching = CancellationToken::new();
        inner.spawner.spawn(watcher::watch(inner.clone(), tracked.clone(), watching.clone()));
        if attached {
            tracked.lease.share();
        }
        Arc::new(Self { inner: inner.clone(), id, tracked, key, attached, closed: AtomicBool::new(false), watching })
    }

    pub(crate) fn lease(&self) -> &Arc<HeldLease> {
        &self.tracked.lease
    }

    /// Returns whether it is alive. It reads the clock.
    pub(crate) fn is_alive(&self) -> bool {
        self.lease().is_held(&self.inner.clock)
    }

    pub(crate) fn loss(&self) -> Option<Loss> {
        if self.is_alive() { None } else { self.lease().loss() }
    }

    /// Waits until the session is lost.
    pub(crate) async fn until_lost(&self) -> Loss {
        self.lease().lost().cancelled().await;
        self.lease().loss().unwrap_or(Loss::Closed)
    }

    /// Asks why the session is not open, as a node has said, and tells every guard.
    pub(crate) async fn reported_gone(&self) {
        let lease = self.lease();
        if let Ok(Renewal::Gone(reason)) = self.inner.renew(&lease.lease, 0, self.inner.call_deadline()).await {
            lease.ended(reason);
        } else {
            lease.ended(v1::LossReason::Unspecified);
        }
    }

    /// Ends the session, with all that is held under it. Its guards are lost first, so none of them counts on a lock
    /// that is being given back. This goes on in the background if the future is dropped. It also does if no answer
    /// comes in time and another client may keep the session alive.
    pub(crate) async fn close(self: &Arc<Self>, bound: Duration) -> Result<LeaseClosed, Error> {
        if self.closed.swap(true, Ordering::AcqRel) {
            return Ok(LeaseClosed { closed: false, grants_ended: 0 });
        }
        self.let_go();
        // These locks are given back with the session.
        drop(self.tracked.take_live());
        let (answer, answered) = oneshot::channel();
        let (inner, id, under) = (self.inner.clone(), self.id, self.as_under());
        self.inner.spawner.spawn_errand(async move {
            let deadline = inner.clock.now().after(bound);
            let closed = inner.close_lease(&id.into(), deadline).await;
            if closed.as_ref().is_err_and(|error| inner.may_try_again(error)) && under.may_live(&inner.clock) {
                close_later(&inner, id, Some(under));
            }
            // The caller may have gone.
            let _ = answer.send(closed);
        });
        answered.await.unwrap_or(Err(Error::Closed))
    }

    /// Gives back what this client holds under the session of another one, in the background. Its guards are lost
    /// first.
    pub(crate) fn leave(&self) {
        self.let_go();
        let (inner, tracked, under) = (self.inner.clone(), self.tracked.clone(), self.as_under());
        self.inner.spawner.spawn_errand(async move {
            let give_back = || async {
                let held = tracked.take_live();
                join_all(held.iter().map(|grants| inner.give_back(&tracked.namespace, grants, &under))).await;
            };
            // Acquires that are under way end now. One of them may have been granted before.
            let late = async {
                within(LEAVING_MAX, tracked.nobody_asks()).await;
                give_back().await;
            };
            join(give_back(), late).await;
        });
    }

    fn let_go(&self) {
        self.inner.keeper.forget(self.key);
        self.watching.cancel();
        self.lease().lose(Loss::Closed);
    }
}

impl Drop for SessionCore {
    fn drop(&mut self) {
        let ended = self.lease().is_told_to_have_ended();
        self.let_go();
        if !self.attached && !ended && !self.closed.load(Ordering::Acquire) {
            close_later(&self.inner, self.id, Some(self.as_under()));
        }
    }
}

/// Closes a session without users. It repeats this while another client may keep the session alive.
fn close_later(inner: &Arc<Inner>, id: SessionId, under: Option<UnderLease>) {
    let inner_of_task = inner.clone();
    inner.spawner.spawn_errand(async move {
        let inner = inner_of_task;
        let lease = id.into();
        let closed = inner.see_to_it(under.as_ref(), |deadline| inner.close_lease(&lease, deadline)).await;
        if let Err(error) = closed
            && error != Error::Closed
        {
            tracing::warn!(%error, "failed to close a session; it will expire");
        }
    });
}

/// A session that is being opened. If it is dropped too early, it is closed.
struct Opening<'a> {
    inner: &'a Arc<Inner>,
    id: SessionId,
    done: bool,
}

impl Drop for Opening<'_> {
    fn drop(&mut self) {
        if !self.done {
            close_later(self.inner, self.id, None);
        }
    }
}
