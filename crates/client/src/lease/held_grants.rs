//! The grants of one acquire: one lock or several, which can be lost together or one by one.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::clock::Clock;
use crate::ids::Token;
use crate::lease::held_lease::{HeldLease, LeaseKind};
use crate::loss::Loss;
use crate::mode::GrantInfo;

/// Shared by a guard and the session that watches it.
#[derive(Debug)]
pub(crate) struct HeldGrants {
    pub(crate) lease: Arc<HeldLease>,
    /// As they were granted. There is at least one.
    pub(crate) grants: Vec<GrantInfo>,
    /// Grants that were lost while their lease lives, in the order in which the client heard of it.
    losses: Mutex<Vec<(Token, Loss)>>,
    /// Cancelled when one of the grants, or the lease, is lost.
    loss_token: CancellationToken,
}

impl HeldGrants {
    pub(crate) fn new(lease: Arc<HeldLease>, grants: Vec<GrantInfo>) -> Self {
        assert!(!grants.is_empty(), "a grant of nothing");
        let loss_token = lease.loss_token().child_token();
        Self { lease, grants, losses: Mutex::default(), loss_token }
    }

    /// Returns the grant that replaced the only one. A task that waits for the loss of the old grant hears of the loss
    /// of the new one.
    pub(crate) fn with_converted_grant(&self, grant: GrantInfo) -> Self {
        let converted = Self::new(self.lease.clone(), vec![grant]);
        if self.loss_token.is_cancelled() {
            converted
        } else {
            Self { loss_token: self.loss_token.clone(), ..converted }
        }
    }

    pub(crate) fn first(&self) -> &GrantInfo {
        &self.grants[0]
    }

    pub(crate) fn tokens(&self) -> impl Iterator<Item = Token> {
        self.grants.iter().map(|grant| grant.token)
    }

    /// Returns whether all of them are held. It reads the clock.
    pub(crate) fn is_held(&self, clock: &Clock) -> bool {
        self.lease.is_held(clock) && self.losses.lock().is_empty()
    }

    /// Returns why the first of them was lost.
    pub(crate) fn loss(&self, clock: &Clock) -> Option<Loss> {
        let first = self.losses.lock().first().map(|(_, loss)| loss.clone());
        first.or_else(|| if self.lease.is_held(clock) { None } else { self.lease.loss() })
    }

    /// Returns the locks that were lost, in the order of the grants.
    pub(crate) fn lost_locks(&self, clock: &Clock) -> Vec<(String, Loss)> {
        let lease_loss = if self.lease.is_held(clock) { None } else { self.lease.loss() };
        let losses = self.losses.lock();
        let loss_of = |token: Token| losses.iter().find(|(lost, _)| *lost == token).map(|(_, loss)| loss.clone());
        let lost = |grant: &GrantInfo| {
            let loss = loss_of(grant.token).or_else(|| lease_loss.clone())?;
            Some((grant.name.clone(), loss))
        };
        self.grants.iter().filter_map(lost).collect()
    }

    /// Notes that one of them is no longer held. The first reason stays.
    pub(crate) fn mark_lost(&self, token: Token, loss: Loss) {
        let mut losses = self.losses.lock();
        if losses.iter().all(|(lost, _)| *lost != token) {
            losses.push((token, loss));
        }
        drop(losses);
        self.loss_token.cancel();
    }

    /// Returns the grants that may still have to be released. The others have ended, as the cluster has said, or are
    /// given back with their lease.
    pub(crate) fn releasable_grants(&self) -> Vec<GrantInfo> {
        let lease_closed_locally = self.lease.kind == LeaseKind::OwnLease || !self.lease.is_shared();
        if self
            .lease
            .loss()
            .is_some_and(|loss| loss.is_reported_by_cluster() || (loss == Loss::Closed && lease_closed_locally))
        {
            return Vec::new();
        }
        let losses = self.losses.lock();
        let is_reported_lost =
            |token: Token| losses.iter().any(|(lost, loss)| *lost == token && loss.is_reported_by_cluster());
        self.grants.iter().filter(|grant| !is_reported_lost(grant.token)).cloned().collect()
    }

    /// Waits until one of them is lost.
    pub(crate) async fn wait_until_lost(&self) -> Loss {
        self.loss_token.cancelled().await;
        let first = self.losses.lock().first().map(|(_, loss)| loss.clone());
        first.or_else(|| self.lease.loss()).unwrap_or(Loss::Closed)
    }

    /// The token that is cancelled when one of them is lost.
    pub(crate) fn loss_token(&self) -> &CancellationToken {
        &self.loss_token
    }
}
