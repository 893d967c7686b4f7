//! The local state of a lease or session that this client renews, measured on the client's clock.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use leasehold_proto::v1::LossReason;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::clock::{Clock, Moment};
use crate::ids::LeaseId;
use crate::loss::{Loss, reason_if_known};
use crate::runtime::with_timeout;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseKind {
    /// A lease that was created by one acquire and ends with its grants.
    OwnLease,
    /// A session that this client renews for many grants.
    Session,
}

/// A lease or session, shared by guards, sessions and the renewer.
#[derive(Debug)]
pub(crate) struct HeldLease {
    pub(crate) id: LeaseId,
    pub(crate) kind: LeaseKind,
    /// When the lease is lost in spite of renewals.
    max_hold_ends_at: Option<Moment>,
    state: Mutex<LeaseState>,
    /// Whether another client may also be renewing the lease, because its id was exposed to the caller or supplied by
    /// the caller.
    is_shared: AtomicBool,
    loss_token: CancellationToken,
    /// Notified when some grants may have been lost even though the lease is alive.
    pub(crate) recheck_notify: Notify,
}

#[derive(Debug)]
struct LeaseState {
    /// The requested TTL, which determines the renewal interval.
    ttl: Duration,
    deadline: Moment,
    /// The number of force-released grants, as of the last renewal.
    force_release_count: u64,
    loss: Option<Loss>,
}

impl HeldLease {
    pub(crate) fn new(kind: LeaseKind, id: LeaseId, ttl: Duration, deadline: Moment) -> Self {
        let state = Mutex::new(LeaseState { ttl, deadline, force_release_count: 0, loss: None });
        let (is_shared, loss_token) = (AtomicBool::new(false), CancellationToken::new());
        Self { id, kind, max_hold_ends_at: None, state, is_shared, loss_token, recheck_notify: Notify::new() }
    }

    pub(crate) fn with_max_hold(self, max_hold_ends_at: Option<Moment>) -> Self {
        Self { max_hold_ends_at, ..self }
    }

    pub(crate) fn ttl(&self) -> Duration {
        self.state.lock().ttl
    }

    /// Makes later renewals request `ttl`, after the cluster has confirmed it up to `deadline`.
    pub(crate) fn raise_ttl(&self, ttl: Duration, deadline: Moment) {
        let mut state = self.state.lock();
        (state.ttl, state.deadline) = (state.ttl.max(ttl), state.deadline.max(deadline));
    }

    /// Records that the caller has the lease id and may pass it to other clients.
    pub(crate) fn mark_shared(&self) {
        self.is_shared.store(true, Ordering::Release);
    }

    pub(crate) fn is_shared(&self) -> bool {
        self.is_shared.load(Ordering::Acquire)
    }

    /// Returns when the lease is lost if no further renewal succeeds.
    pub(crate) fn deadline(&self) -> Moment {
        self.limit_to_max_hold(self.state.lock().deadline)
    }

    fn limit_to_max_hold(&self, deadline: Moment) -> Moment {
        self.max_hold_ends_at.map_or(deadline, |end| end.min(deadline))
    }

    /// Returns whether the lease is still held. Reads the clock. A lost lease stays lost.
    pub(crate) fn is_held(&self, clock: &Clock) -> bool {
        let mut state = self.state.lock();
        let deadline = self.limit_to_max_hold(state.deadline);
        if state.loss.is_none() && clock.now() >= deadline {
            let is_max_hold = deadline < state.deadline;
            state.loss = Some(if is_max_hold { Loss::max_hold() } else { Loss::Expired });
            drop(state);
            self.loss_token.cancel();
            if is_max_hold {
                // Work that hangs never sees the loss.
                tracing::warn!(lease = %self.id, "lost a lock: {}", Loss::max_hold());
            }
            return false;
        }
        state.loss.is_none()
    }

    /// Extends the local deadline. Responses can arrive in any order, so the deadline never moves backward (RULES.md,
    /// M49).
    pub(crate) fn extend_deadline(&self, deadline: Moment) {
        let mut state = self.state.lock();
        state.deadline = state.deadline.max(deadline);
    }

    /// Records how many of the lease's grants have been force-released so far. An increase triggers a recheck, because
    /// the corresponding event may have been missed.
    pub(crate) fn record_force_release_count(&self, count: u64) {
        let mut state = self.state.lock();
        if count > state.force_release_count {
            state.force_release_count = count;
            drop(state);
            self.recheck_notify.notify_one();
        }
    }

    /// Triggers a recheck if the force-release count has risen since a grant was made. That grant may be among those
    /// released, and there will be no other notification.
    pub(crate) fn check_missed_force_releases(&self, count_at_grant: u64) {
        if self.state.lock().force_release_count > count_at_grant {
            self.recheck_notify.notify_one();
        }
    }

    /// Marks the lease as lost. The first recorded reason is kept.
    pub(crate) fn mark_lost(&self, loss: Loss) {
        self.state.lock().loss.get_or_insert(loss);
        self.loss_token.cancel();
    }

    /// Records that the cluster reported the end of the lease.
    pub(crate) fn mark_ended(&self, reason: LossReason) {
        self.mark_lost(match self.kind {
            LeaseKind::OwnLease => Loss::from_reason(reason, ""),
            LeaseKind::Session => Loss::SessionEnded { reason: reason_if_known(reason) },
        });
    }

    pub(crate) fn loss(&self) -> Option<Loss> {
        self.state.lock().loss.clone()
    }

    /// Returns whether the cluster has reported the end of the lease, in which case there is nothing to release.
    pub(crate) fn is_end_confirmed(&self) -> bool {
        self.state.lock().loss.as_ref().is_some_and(Loss::is_reported_by_cluster)
    }

    /// Returns the token that is cancelled when the lease is lost.
    pub(crate) fn loss_token(&self) -> &CancellationToken {
        &self.loss_token
    }
}

/// The lease or session that a grant belongs to. A failed release is retried only while this lease may be alive,
/// because the grant ends with it.
#[derive(Debug, Clone)]
pub(crate) enum ParentLease {
    /// This client renews the lease. Unless another client also does, the lease ends at its deadline.
    RenewedLocally(Arc<HeldLease>),
    /// Another client renews the session, so this client cannot predict when it ends.
    RenewedExternally,
}

impl ParentLease {
    pub(crate) fn may_be_alive(&self, clock: &Clock) -> bool {
        match self {
            Self::RenewedLocally(lease) => {
                !lease.is_end_confirmed() && (lease.is_shared() || clock.now() < lease.state.lock().deadline)
            }
            Self::RenewedExternally => true,
        }
    }

    /// Waits until this client has lost the lease and no other client can be renewing it. May never return.
    pub(crate) async fn wait_until_ended(&self, clock: &Clock) {
        let Self::RenewedLocally(lease) = self else { return pending().await };
        while lease.is_held(clock) {
            // Wake up at the deadline, because no other task may be checking the clock.
            let remaining = lease.deadline().since(clock.now());
            with_timeout(remaining, lease.loss_token().cancelled()).await;
        }
        if lease.is_shared() && !lease.is_end_confirmed() {
            pending().await
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::time::advance;

    use super::*;

    fn one_second_lease(kind: LeaseKind) -> (HeldLease, Clock) {
        let clock = Clock::tokio();
        let ttl = Duration::from_secs(1);
        (HeldLease::new(kind, "ab".into(), ttl, clock.now().after(ttl)), clock)
    }

    #[tokio::test(start_paused = true)]
    async fn lease_is_lost_at_deadline_and_stays_lost() {
        let (lease, clock) = one_second_lease(LeaseKind::OwnLease);
        advance(Duration::from_millis(999)).await;
        assert!(lease.is_held(&clock));
        advance(Duration::from_millis(1)).await;
        assert!(!lease.is_held(&clock));
        assert!(lease.loss_token().is_cancelled());
        lease.extend_deadline(clock.now().after(Duration::from_secs(5)));
        assert!(!lease.is_held(&clock), "a late response must not revive it");
        assert_eq!(lease.loss(), Some(Loss::Expired));
    }

    #[tokio::test(start_paused = true)]
    async fn stale_response_does_not_shorten_deadline() {
        let (lease, clock) = one_second_lease(LeaseKind::OwnLease);
        let start = clock.now();
        lease.extend_deadline(start.after(Duration::from_millis(1_500)));
        lease.extend_deadline(start.after(Duration::from_millis(1_200)));
        advance(Duration::from_millis(1_400)).await;
        assert!(lease.is_held(&clock));
        assert_eq!(lease.deadline(), start.after(Duration::from_millis(1_500)));
    }

    #[test]
    fn grant_older_than_force_release_triggers_recheck() {
        let (lease, _) = one_second_lease(LeaseKind::Session);
        let recheck_requested = || lease.recheck_notify.notified().now_or_never().is_some();
        lease.record_force_release_count(1);
        assert!(recheck_requested());
        lease.check_missed_force_releases(1);
        assert!(!recheck_requested());
        lease.check_missed_force_releases(0);
        assert!(recheck_requested());
    }

    #[test]
    fn first_loss_reason_is_kept() {
        let (lease, _) = one_second_lease(LeaseKind::Session);
        lease.mark_ended(LossReason::Expired);
        lease.mark_lost(Loss::Closed);
        assert_eq!(lease.loss(), Some(Loss::SessionEnded { reason: Some(LossReason::Expired) }));
    }
}
