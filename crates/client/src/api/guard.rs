//! The guard of a held lock.

use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::api::convert::{NotDowngraded, NotUpgraded, Upgrade};
use crate::error::Error;
use crate::hold::acquire::builder::TryLockOutcome;
use crate::hold::acquire::request::Wait;
use crate::hold::guard_core::GuardCore;
use crate::ids::{LeaseId, SessionId, Token};
use crate::loss::Loss;
use crate::mode::{Exclusive, LockMode, Permits, Shared};
use crate::runtime::wait_until_near_expiry;
use crate::types::{BusyInfo, Released, ValueSet};

/// A held lock. The client renews it until the guard is released, dropped or lost. The type parameter is the lock mode:
/// [`Exclusive`], [`Shared`] or [`Permits`].
///
/// A guard does not prove that you hold the lock: a process can be paused between a check and a write. Send
/// [`Guard::token`] to the resource, and have it reject older tokens.
///
/// A grant has one guard, which cannot be cloned:
/// ```compile_fail,E0599
/// fn twice(guard: leasehold_client::Guard) -> (leasehold_client::Guard, leasehold_client::Guard) {
///     (guard.clone(), guard)
/// }
/// ```
/// You cannot use a lock after releasing it:
/// ```compile_fail,E0382
/// async fn after(guard: leasehold_client::Guard) {
///     guard.release().await;
///     guard.token();
/// }
/// ```
///
/// # Shutdown
///
/// Closing the client, or the end of its runtime, signals [`Loss::Closed`], but the lock stays renewed until the guard
/// is gone. A runtime that shuts down drops its tasks, whose work may go on in other threads. A guard that is dropped
/// on a thread of such a runtime therefore keeps its lock until the process ends. This includes `spawn_blocking`, so
/// end such work with [`Guard::release_in_background`].
///
/// # Exit status
///
/// The history of the lock records a dropped guard as a failure if the lock was lost or had reached its maximum hold
/// (exit status 76), or if a panic dropped it (1). A guard cannot see what your function returns, so any other drop
/// has an unknown outcome, and so has an explicit release. Report a success or an error with
/// [`MultiGuard::set_exit_status`](crate::MultiGuard::set_exit_status).
#[must_use = "dropping the guard releases the lock"]
pub struct Guard<M = Exclusive> {
    core: GuardCore,
    mode: PhantomData<fn() -> M>,
}

impl<M> Guard<M> {
    pub(crate) fn new(core: GuardCore) -> Self {
        Self { core, mode: PhantomData }
    }

    pub(crate) fn into_core(self) -> GuardCore {
        self.core
    }

    /// Returns the name of the lock.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.core.grants.first_grant().name
    }

    /// Returns the fencing token. It increases with every grant.
    #[must_use]
    pub fn token(&self) -> Token {
        self.core.grants.first_grant().token
    }

    /// Returns the lease or session that the lock is attached to.
    #[must_use]
    pub fn lease(&self) -> &LeaseId {
        self.core.expose_lease_id()
    }

    /// Returns the session that the lock is attached to, or `None` if it has its own lease.
    #[must_use]
    pub fn session(&self) -> Option<SessionId> {
        self.core.session()
    }

    /// Returns whether the lock is held, based on the client's clock and the cluster's reports. Each call reads the
    /// clock.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.core.is_held()
    }

    /// Returns how long you can rely on the lock if no further renewal succeeds, or zero once it is lost.
    #[must_use]
    pub fn deadline_left(&self) -> Duration {
        self.core.time_remaining()
    }

    /// Returns why the lock was lost, if it was.
    #[must_use]
    pub fn loss(&self) -> Option<Loss> {
        self.core.loss()
    }

    /// Waits until the lock is lost, and returns the reason.
    pub async fn lost(&self) -> Loss {
        self.core.grants.wait_until_lost().await
    }

    /// Waits until at most `margin` is left, or the lock is lost. Stop the protected work when this returns.
    pub async fn left_at_most(&self, margin: Duration) {
        wait_until_near_expiry(margin, self.core.grants.loss_token(), || self.deadline_left()).await;
    }

    /// Returns a token that is cancelled when the lock is lost. Use it for the work that the lock protects.
    #[must_use]
    pub fn cancellation_token(&self) -> CancellationToken {
        self.core.grants.loss_token().child_token()
    }

    /// Replaces the value published with the grant, if it still has this version. A grant starts at version 0, and each
    /// change increments it.
    pub async fn set_value(&self, version: u64, value: impl Into<Vec<u8>>) -> Result<ValueSet, Error> {
        let core = &self.core;
        let set = core.inner.set_value(&core.namespace, self.name(), self.token(), version, value.into()).await?;
        if let ValueSet::NotHeld { reason } = set {
            core.grants.mark_lost(self.token(), Loss::Ended { reason, note: String::new() });
        }
        Ok(set)
    }

    /// Releases the lock and waits for the response. Fails if none arrives in time. In that case, or if you drop the
    /// future, the release continues in the background.
    pub async fn release(self) -> Result<Released, Error> {
        let released = self.core.release().await?;
        let first = released.first().map(|lock| Released { released: lock.released, reason: lock.reason });
        first.ok_or_else(|| Error::server("empty response to a release request"))
    }

    /// Releases the lock without waiting for the response. The release is retried until the cluster confirms it or the
    /// lease ends.
    ///
    /// Unlike dropping the guard, this makes the client's next acquire of the lock wait for the release to finish. That
    /// acquire fails with [`Error::Unavailable`] if the release is still pending after `call_timeout`.
    ///
    /// Before the runtime ends, flush pending releases with [`Client::shutdown`](crate::Client::shutdown) or
    /// [`Client::settle`](crate::Client::settle).
    pub fn release_in_background(self) {
        self.core.release_in_background();
    }
}

impl Guard<Exclusive> {
    /// Downgrades the lock to shared without releasing it. This is always possible while the lock is held, unless it
    /// has a minimum hold. The grant gets a new token. If you drop the future, the lock is released.
    pub async fn downgrade(self) -> Result<Guard<Shared>, NotDowngraded> {
        crate::api::convert::downgrade(self).await
    }
}

/// You can upgrade only a shared lock, and downgrade only an exclusive one:
/// ```
/// use leasehold_client::{Exclusive, Guard, Shared};
/// async fn up(guard: Guard<Shared>) {
///     let _ = guard.upgrade().await;
/// }
/// async fn down(guard: Guard<Exclusive>) {
///     let _ = guard.downgrade().await;
/// }
/// ```
/// ```compile_fail,E0599
/// async fn up(guard: leasehold_client::Guard<leasehold_client::Exclusive>) {
///     let _ = guard.upgrade().await;
/// }
/// ```
/// ```compile_fail,E0599
/// async fn down(guard: leasehold_client::Guard<leasehold_client::Permits>) {
///     let _ = guard.downgrade().await;
/// }
/// ```
impl Guard<Shared> {
    /// Upgrades the lock to exclusive without releasing it, waiting until it has no other holder. The upgrade goes
    /// ahead of the queue, and the grant gets a new token. On failure, the shared guard is returned.
    ///
    /// If you drop the future, the lock is released. Where that can happen, such as in a `select!`, use
    /// [`Guard::begin_upgrade`].
    pub async fn upgrade(self) -> Result<Guard<Exclusive>, NotUpgraded> {
        self.begin_upgrade().finish(Wait::Forever).await
    }

    /// Upgrades the lock if it currently has no other holder.
    pub async fn try_upgrade(self) -> Result<Guard<Exclusive>, NotUpgraded> {
        self.begin_upgrade().finish(Wait::Try).await
    }

    /// Like [`upgrade`](Self::upgrade), with a timeout.
    pub async fn upgrade_timeout(self, wait: Duration) -> Result<Guard<Exclusive>, NotUpgraded> {
        self.begin_upgrade().finish(Wait::For(wait)).await
    }

    /// Starts an upgrade whose attempts you can drop without losing the shared lock.
    pub fn begin_upgrade(self) -> Upgrade {
        Upgrade::new(self)
    }
}

impl Guard<Permits> {
    /// Returns the number of the permit, from 0 to the limit minus 1: the lowest that was free when it was granted. No
    /// other holder has the same slot. Returns `None` for a grant of several permits.
    #[must_use]
    pub fn slot(&self) -> Option<u32> {
        self.core.grants.slots.get(self.name())
    }

    /// Returns the slot of each permit, in ascending order. Empty for more than 256 permits, and for several permits
    /// from a cluster below format level 10.
    #[must_use]
    pub fn slots(&self) -> &[u32] {
        self.core.grants.slots.all(self.name())
    }

    /// Returns how many permits are held.
    #[must_use]
    pub fn permits(&self) -> u32 {
        self.permits_and_limit().0
    }

    /// Returns how many permits the lock has.
    #[must_use]
    pub fn limit(&self) -> u32 {
        self.permits_and_limit().1
    }

    fn permits_and_limit(&self) -> (u32, u32) {
        match self.core.grants.first_grant().mode {
            LockMode::Permits { permits, limit } => (permits, limit),
            LockMode::Exclusive | LockMode::Shared => (0, 0),
        }
    }
}

impl<M> fmt::Debug for Guard<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (grant, lease) = (self.core.grants.first_grant(), &self.core.grants.lease.id);
        f.debug_struct("Guard").field("grant", grant).field("lease", lease).field("loss", &self.loss()).finish()
    }
}

/// The outcome of a try-lock.
#[derive(Debug)]
pub enum TryAcquire<G = Guard> {
    /// The caller holds the lock.
    Acquired(G),
    /// The lock is held or reserved, or others are ahead in its queue.
    Busy(BusyInfo),
}

impl<G> TryAcquire<G> {
    pub(crate) fn from_outcome(outcome: TryLockOutcome, guard: impl FnOnce(GuardCore) -> G) -> Self {
        match outcome {
            TryLockOutcome::Acquired(core) => Self::Acquired(guard(core)),
            TryLockOutcome::Busy(busy) => Self::Busy(busy),
        }
    }

    /// Maps the guard with `make`.
    pub fn map<T>(self, make: impl FnOnce(G) -> T) -> TryAcquire<T> {
        match self {
            Self::Acquired(guard) => TryAcquire::Acquired(make(guard)),
            Self::Busy(busy) => TryAcquire::Busy(busy),
        }
    }

    /// Returns the guard, if the lock was acquired.
    pub fn acquired(self) -> Option<G> {
        match self {
            Self::Acquired(guard) => Some(guard),
            Self::Busy(_) => None,
        }
    }
}
