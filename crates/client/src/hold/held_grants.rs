//! The grants of one acquire: one or more locks, which can be lost together or individually.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::clock::Clock;
use crate::hold::held_lease::{HeldLease, LeaseKind};
use crate::ids::Token;
use crate::loss::Loss;
use crate::mode::{GrantInfo, Slots};
use crate::runtime::TaskId;

/// The grants of one acquire, shared by their guard and the session that tracks them.
#[derive(Debug)]
pub(crate) struct HeldGrants {
    pub(crate) lease: Arc<HeldLease>,
    /// The grants as returned by the cluster. Never empty.
    pub(crate) grants: Vec<GrantInfo>,
    pub(crate) slots: Slots,
    /// The task that acquired the grants, for the warning about a task that waits for its own lock.
    pub(crate) task: TaskId,
    /// Grants that were lost while the lease was still alive, in the order in which the losses were detected.
    losses: Mutex<Vec<(Token, Loss)>>,
    /// Set by `signal_stop`. It is kept apart from `losses`, so that it does not hide a later loss.
    is_stopped: AtomicBool,
    /// Cancelled when any of the grants, or the lease, is lost, and by `signal_stop`.
    loss_token: CancellationToken,
}

impl HeldGrants {
    pub(crate) fn new(lease: Arc<HeldLease>, grants: Vec<GrantInfo>) -> Self {
        assert!(!grants.is_empty(), "no grants given");
        let loss_token = lease.loss_token().child_token();
        let (losses, is_stopped) = (Mutex::default(), AtomicBool::new(false));
        Self { lease, grants, slots: Slots::default(), task: TaskId::current(), losses, is_stopped, loss_token }
    }

    pub(crate) fn with_slots(self, slots: Slots) -> Self {
        Self { slots, ..self }
    }

    /// Returns a copy in which `grant` replaces the single existing grant. Tasks that are waiting for the loss of the
    /// old grant are notified when the new one is lost.
    pub(crate) fn with_converted_grant(&self, grant: GrantInfo) -> Self {
        let converted = Self::new(self.lease.clone(), vec![grant]);
        if self.loss_token.is_cancelled() {
            converted
        } else {
            Self { loss_token: self.loss_token.clone(), ..converted }
        }
    }

    pub(crate) fn first_grant(&self) -> &GrantInfo {
        &self.grants[0]
    }

    pub(crate) fn tokens(&self) -> impl Iterator<Item = Token> {
        self.grants.iter().map(|grant| grant.token)
    }

    /// Returns whether all grants are still held. Reads the clock.
    pub(crate) fn is_held(&self, clock: &Clock) -> bool {
        self.common_loss(clock).is_none() && self.losses.lock().is_empty()
    }

    /// Returns the reason for the first loss, if any.
    pub(crate) fn loss(&self, clock: &Clock) -> Option<Loss> {
        let first = self.losses.lock().first().map(|(_, loss)| loss.clone());
        first.or_else(|| self.common_loss(clock))
    }

    /// Returns the loss that applies to all grants: that of their lease, or else the signal to stop.
    fn common_loss(&self, clock: &Clock) -> Option<Loss> {
        if self.lease.is_held(clock) {
            self.is_stopped.load(Ordering::Acquire).then_some(Loss::Closed)
        } else {
            self.lease.loss()
        }
    }

    /// Returns the locks that were lost, in the order of the grants.
    pub(crate) fn lost_locks(&self, clock: &Clock) -> Vec<(String, Loss)> {
        let common_loss = self.common_loss(clock);
        let losses = self.losses.lock();
        let loss_of = |token: Token| losses.iter().find(|(lost, _)| *lost == token).map(|(_, loss)| loss.clone());
        let lost = |grant: &GrantInfo| {
            let loss = loss_of(grant.token).or_else(|| common_loss.clone())?;
            Some((grant.name.clone(), loss))
        };
        self.grants.iter().filter_map(lost).collect()
    }

    /// Records the loss of one grant. The first recorded reason is kept.
    pub(crate) fn mark_lost(&self, token: Token, loss: Loss) {
        let mut losses = self.losses.lock();
        if losses.iter().all(|(lost, _)| *lost != token) {
            losses.push((token, loss));
        }
        drop(losses);
        self.loss_token.cancel();
    }

    /// Signals the work to stop, with `Loss::Closed`. The locks are still held and renewed.
    pub(crate) fn signal_stop(&self) {
        self.is_stopped.store(true, Ordering::Release);
        self.loss_token.cancel();
    }

    /// Returns the grants that may still need to be released. Excludes those that the cluster has reported as ended,
    /// and those that are released by closing their lease.
    pub(crate) fn releasable_grants(&self) -> Vec<GrantInfo> {
        let lease_closed_locally = self.lease.kind == LeaseKind::OwnLease || !self.lease.is_shared();
        let has_ended = |loss: Loss| loss.is_reported_by_cluster() || (loss == Loss::Closed && lease_closed_locally);
        if self.lease.loss().is_some_and(has_ended) {
            return Vec::new();
        }
        let losses = self.losses.lock();
        let is_reported_lost =
            |token: Token| losses.iter().any(|(lost, loss)| *lost == token && loss.is_reported_by_cluster());
        self.grants.iter().filter(|grant| !is_reported_lost(grant.token)).cloned().collect()
    }

    /// Waits until any of the grants is lost.
    pub(crate) async fn wait_until_lost(&self) -> Loss {
        self.loss_token.cancelled().await;
        let first = self.losses.lock().first().map(|(_, loss)| loss.clone());
        first.or_else(|| self.lease.loss()).unwrap_or(Loss::Closed)
    }

    /// Returns the token that is cancelled when any of the grants is lost.
    pub(crate) fn loss_token(&self) -> &CancellationToken {
        &self.loss_token
    }
}
