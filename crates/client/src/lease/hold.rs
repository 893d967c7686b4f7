//! What every guard is made of: granted locks, and how they are given back.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::error::Error;
use crate::ids::{LeaseId, SessionId};
use crate::lease::background_releases::PendingRelease;
use crate::lease::held_grants::HeldGrants;
use crate::lease::held_lease::{HeldLease, UnderLease};
use crate::lease::inner::Inner;
use crate::lease::session::{Asking, SessionCore};
use crate::loss::Loss;
use crate::mode::GrantInfo;
use crate::runtime::within;
use crate::types::{Acquired, ReleasedLock};

/// The locks are kept alive until this is released, dropped or lost.
#[derive(Debug)]
pub(crate) struct Hold {
    pub(crate) inner: Arc<Inner>,
    pub(crate) namespace: String,
    pub(crate) grants: Arc<HeldGrants>,
    under: KeptBy,
    /// Whether nothing is left to release here, or another part of the client does it.
    done: bool,
}

#[derive(Debug, Clone)]
enum KeptBy {
    /// The key of the lease in the keeper. If several locks hang on the lease, a task looks for single losses until the
    /// token is cancelled.
    Keeper(u64, CancellationToken),
    Session(Arc<SessionCore>),
}

impl Hold {
    pub(crate) fn own(inner: &Arc<Inner>, namespace: String, lease: Arc<HeldLease>, grants: Vec<GrantInfo>) -> Self {
        let key = inner.keeper.keep(lease.clone());
        let grants = Arc::new(HeldGrants::new(lease, grants));
        // The only lock of a lease ends with the lease, and the renewals tell of that.
        let stop = CancellationToken::new();
        if grants.grants.len() > 1 {
            let looking = look_when_in_doubt(inner.clone(), namespace.clone(), grants.clone(), stop.clone());
            inner.spawner.spawn(looking);
        }
        Self { inner: inner.clone(), namespace, grants, under: KeptBy::Keeper(key, stop), done: false }
    }

    pub(crate) fn in_session(core: Arc<SessionCore>, namespace: String, acquired: Acquired) -> Self {
        let grants = Arc::new(HeldGrants::new(core.lease().clone(), acquired.grants));
        core.tracked.hold(&grants);
        core.lease().granted_after(acquired.forced);
        Self { inner: core.inner.clone(), namespace, grants, under: KeptBy::Session(core), done: false }
    }

    /// Returns the lease for the caller, who may give its id to others.
    pub(crate) fn tell_lease(&self) -> &LeaseId {
        self.grants.lease.share();
        &self.grants.lease.lease
    }

    pub(crate) fn session(&self) -> Option<SessionId> {
        match &self.under {
            KeptBy::Keeper(..) => None,
            KeptBy::Session(core) => Some(core.tell_id()),
        }
    }

    /// Returns what the locks hang on.
    pub(crate) fn under(&self) -> UnderLease {
        match &self.under {
            KeptBy::Keeper(..) => UnderLease::Kept(self.grants.lease.clone()),
            KeptBy::Session(core) => core.as_under(),
        }
    }

    pub(crate) fn is_held(&self) -> bool {
        self.grants.is_held(&self.inner.clock)
    }

    pub(crate) fn loss(&self) -> Option<Loss> {
        self.grants.loss(&self.inner.clock)
    }

    pub(crate) fn deadline_left(&self) -> Duration {
        if self.is_held() { self.inner.left_until(self.grants.lease.deadline()) } else { Duration::ZERO }
    }

    /// Returns a scope for a conversion. While it lives, the end of the old grant is no loss.
    pub(crate) fn converting(&self) -> Option<Asking> {
        match &self.under {
            KeptBy::Keeper(..) => None,
            KeptBy::Session(core) => Some(core.tracked.converting(self.grants.first().token)),
        }
    }

    /// Returns the same lock under its new grant.
    pub(crate) fn converted(mut self, grant: GrantInfo) -> Self {
        self.done = true;
        let grants = Arc::new(self.grants.converted(grant));
        if let KeptBy::Session(core) = &self.under {
            core.tracked.forget(&self.grants);
            core.tracked.hold(&grants);
            // It is not known when the new grant was made.
            core.lease().granted_after(0);
        }
        let (inner, namespace, under) = (self.inner.clone(), self.namespace.clone(), self.under.clone());
        Self { inner, namespace, grants, under, done: false }
    }

    /// Stops keeping the locks. The caller must release them.
    pub(crate) fn abandon(&mut self) {
        self.done = true;
        self.stop_keeping();
    }

    /// Returns whether there may be something to give back.
    fn stop_keeping(&self) -> bool {
        match &self.under {
            KeptBy::Keeper(key, looking) => {
                self.inner.keeper.forget(*key);
                looking.cancel();
                true
            }
            KeptBy::Session(core) => core.tracked.forget(&self.grants),
        }
    }

    /// Gives all locks back and waits for the answer. If the future is dropped or no answer comes in time, this goes on
    /// in the background.
    pub(crate) async fn release(mut self) -> Result<Vec<ReleasedLock>, Error> {
        self.abandon();
        let (answer, answered) = oneshot::channel();
        let (inner, namespace, grants) = (self.inner.clone(), self.namespace.clone(), self.grants.clone());
        let under = self.under();
        let on_the_way = inner.returning.begin(&grants.grants);
        self.inner.spawner.spawn_errand(async move {
            let _on_the_way = on_the_way;
            let result = inner.release_grants(&namespace, &grants.grants, inner.call_deadline()).await;
            let unanswered = result.as_ref().is_err_and(Error::is_retryable);
            // This must be known before the answer is sent: the caller may be the last user of the session.
            let rest = if unanswered { grants.releasable() } else { Vec::new() };
            // The caller may have gone.
            let _ = answer.send(result);
            inner.give_back(&namespace, &rest, &under).await;
        });
        answered.await.unwrap_or(Err(Error::Closed))
    }

    /// Like dropping the hold, but later acquires of its locks wait for the release.
    pub(crate) fn release_in_background(mut self) {
        let pending = self.inner.background_releases.begin(&self.grants.grants);
        self.spawn_release(Some(pending));
    }

    fn spawn_release(&mut self, pending: Option<PendingRelease>) {
        if std::mem::replace(&mut self.done, true) || !self.stop_keeping() {
            return;
        }
        let (inner, namespace) = (self.inner.clone(), std::mem::take(&mut self.namespace));
        // This must be known now: with its last user, the session is closed, too.
        let under = self.under();
        let grants = self.grants.releasable();
        if grants.is_empty() {
            return;
        }
        let on_the_way = inner.returning.begin(&grants);
        self.inner.spawner.spawn_errand(async move {
            inner.give_back(&namespace, &grants, &under).await;
            drop((on_the_way, pending));
        });
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.spawn_release(None);
    }
}

/// Notices single locks that were lost while their lease lives. It looks when renewals tell of a lock that was ended by
/// force. It also looks now and then, because anybody who knows a token can release its lock.
async fn look_when_in_doubt(inner: Arc<Inner>, namespace: String, grants: Arc<HeldGrants>, stop: CancellationToken) {
    let looking = async {
        loop {
            let _told = within(grants.lease.ttl / 3, grants.lease.in_doubt.notified()).await;
            for grant in &grants.grants {
                if let Some(loss) = inner.look_for_loss(&namespace, &grant.name, grant.token).await {
                    grants.lose(grant.token, loss);
                }
            }
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = grants.lease.lost().cancelled() => {}
        () = looking => {}
    }
}
