//! The guard of several held locks.

use std::fmt;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::error::Error;
use crate::hold::guard_core::GuardCore;
use crate::ids::{LeaseId, SessionId, Token};
use crate::loss::Loss;
use crate::mode::GrantInfo;
use crate::runtime::wait_until_near_expiry;
use crate::types::ReleasedLock;

/// Several locks that were granted together, each with its own token. The client renews and releases them together. The
/// guard is lost as soon as any of them is lost.
#[must_use = "dropping the guard releases the locks"]
pub struct MultiGuard {
    core: GuardCore,
}

impl MultiGuard {
    pub(crate) fn new(core: GuardCore) -> Self {
        Self { core }
    }

    /// Returns the locks and their tokens, in the order requested.
    #[must_use]
    pub fn grants(&self) -> &[GrantInfo] {
        &self.core.grants.grants
    }

    /// Returns the fencing token of one of the locks.
    #[must_use]
    pub fn token_of(&self, name: &str) -> Option<Token> {
        self.grants().iter().find(|grant| grant.name == name).map(|grant| grant.token)
    }

    /// Returns the slot of one of the locks; see [`Guard::slot`](crate::Guard::slot).
    #[must_use]
    pub fn slot_of(&self, name: &str) -> Option<u32> {
        self.core.grants.slots.get(name)
    }

    /// Returns the slots of one of the locks; see [`Guard::slots`](crate::Guard::slots).
    #[must_use]
    pub fn slots_of(&self, name: &str) -> &[u32] {
        self.core.grants.slots.all(name)
    }

    /// Returns the lease or session that the locks are attached to.
    #[must_use]
    pub fn lease(&self) -> &LeaseId {
        self.core.expose_lease_id()
    }

    /// Returns the session that the locks are attached to, or `None` if they have their own lease.
    #[must_use]
    pub fn session(&self) -> Option<SessionId> {
        self.core.session()
    }

    /// Returns whether all locks are held, based on the client's clock and the cluster's reports. Each call reads the
    /// clock.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.core.is_held()
    }

    /// Returns how long you can rely on the locks if no further renewal succeeds, or zero once any is lost.
    #[must_use]
    pub fn deadline_left(&self) -> Duration {
        self.core.time_remaining()
    }

    /// Returns the reason for the first loss, if any.
    #[must_use]
    pub fn loss(&self) -> Option<Loss> {
        self.core.loss()
    }

    /// Returns the locks that were lost, and why. The others are still held.
    #[must_use]
    pub fn lost_locks(&self) -> Vec<(String, Loss)> {
        self.core.grants.lost_locks(&self.core.inner.clock)
    }

    /// Waits until any lock is lost, and returns the reason. [`MultiGuard::lost_locks`] lists the lost locks. If the
    /// locks have their own lease and another client releases one of them by its token, the loss is detected within a
    /// third of the TTL.
    pub async fn lost(&self) -> Loss {
        self.core.grants.wait_until_lost().await
    }

    /// Waits until at most `margin` is left, or any lock is lost.
    pub async fn left_at_most(&self, margin: Duration) {
        wait_until_near_expiry(margin, self.core.grants.loss_token(), || self.deadline_left()).await;
    }

    /// Returns a token that is cancelled when any lock is lost.
    #[must_use]
    pub fn cancellation_token(&self) -> CancellationToken {
        self.core.grants.loss_token().child_token()
    }

    /// Sets the exit status that is sent when the guard is released or dropped. The history of the locks records 0
    /// as a success, and any other value as a failure. The cluster ignores 0 below format level 9.
    ///
    /// It replaces [the status of a dropped guard](crate::Guard#exit-status). To report an early return with `?`, set 1
    /// before the work, and 0 after it. If a lock is already lost or past its maximum hold, 0 is recorded as 76.
    pub fn set_exit_status(&mut self, exit_status: i32) {
        self.core.set_exit_status(exit_status);
    }

    /// Renews the lease or session with a longer TTL, which then stays in effect. Only for `leasehold lock`.
    #[doc(hidden)]
    pub async fn raise_ttl(&self, ttl: Duration) -> Result<(), Error> {
        self.core.inner.raise_ttl(&self.core.grants.lease, ttl).await
    }

    /// Releases all locks in one log entry, and waits for the response. Returns one result per lock, in the order of
    /// the grants. If you drop the future, the release continues in the background.
    pub async fn release(self) -> Result<Vec<ReleasedLock>, Error> {
        self.core.release().await
    }

    /// Releases all locks without waiting for the response; see
    /// [`Guard::release_in_background`](crate::Guard::release_in_background).
    pub fn release_in_background(self) {
        self.core.release_in_background();
    }
}

impl fmt::Debug for MultiGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MultiGuard").field("grants", &self.grants()).field("loss", &self.loss()).finish()
    }
}
