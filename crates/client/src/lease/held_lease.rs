//! A lease or session that this client keeps alive, as its own clock sees it.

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
use crate::loss::{Loss, remembered};
use crate::runtime::within;

/// How a lease belongs to the grants that hang on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseKind {
    /// It was made with one acquire, and ends with it.
    Own,
    /// This client keeps it for many grants.
    Session,
}

/// Shared by guards, sessions and the keeper.
#[derive(Debug)]
pub(crate) struct HeldLease {
    pub(crate) lease: LeaseId,
    pub(crate) kind: LeaseKind,
    /// The time to live that was asked for. The renewals are spaced by it.
    pub(crate) ttl: Duration,
    state: Mutex<State>,
    /// Whether another client may keep it alive, too. Its id was given to the caller, or came from there.
    shared: AtomicBool,
    lost: CancellationToken,
    /// Notified when some of its grants may be lost although it lives.
    pub(crate) in_doubt: Notify,
}

#[derive(Debug)]
struct State {
    deadline: Moment,
    /// How many of its grants had been ended by force at the last renewal.
    forced: u64,
    loss: Option<Loss>,
}

impl HeldLease {
    pub(crate) fn new(kind: LeaseKind, lease: LeaseId, ttl: Duration, deadline: Moment) -> Self {
        let state = Mutex::new(State { deadline, forced: 0, loss: None });
        let (shared, lost) = (AtomicBool::new(false), CancellationToken::new());
        Self { lease, kind, ttl, state, shared, lost, in_doubt: Notify::new() }
    }

    /// Notes that the caller knows its id, and may give it to others.
    pub(crate) fn share(&self) {
        self.shared.store(true, Ordering::Release);
    }

    pub(crate) fn is_shared(&self) -> bool {
        self.shared.load(Ordering::Acquire)
    }

    pub(crate) fn deadline(&self) -> Moment {
        self.state.lock().deadline
    }

    /// Returns whether it is held. It reads the clock. A lease that was lost stays lost.
    pub(crate) fn is_held(&self, clock: &Clock) -> bool {
        let mut state = self.state.lock();
        if state.loss.is_none() && clock.now() >= state.deadline {
            state.loss = Some(Loss::Expired);
            drop(state);
            self.lost.cancel();
            return false;
        }
        state.loss.is_none()
    }

    /// Takes in an answer: it lives until this moment at least. Answers can come in any order, so the latest moment
    /// counts (RULES.md, M49).
    pub(crate) fn extend(&self, deadline: Moment) {
        let mut state = self.state.lock();
        state.deadline = state.deadline.max(deadline);
    }

    /// Takes in how many of its grants have been ended by force so far. The news of one of them may have been lost.
    pub(crate) fn forced(&self, count: u64) {
        let mut state = self.state.lock();
        if count > state.forced {
            state.forced = count;
            drop(state);
            self.in_doubt.notify_one();
        }
    }

    /// Takes over a grant that was made when so many had been ended by force. If there are more by now, this grant may
    /// be among them, and no other news of that will come.
    pub(crate) fn granted_after(&self, forced: u64) {
        if self.state.lock().forced > forced {
            self.in_doubt.notify_one();
        }
    }

    /// Notes that it is lost. The first reason stays.
    pub(crate) fn lose(&self, loss: Loss) {
        self.state.lock().loss.get_or_insert(loss);
        self.lost.cancel();
    }

    /// Notes that it has ended, as the cluster says.
    pub(crate) fn ended(&self, reason: LossReason) {
        self.lose(match self.kind {
            LeaseKind::Own => Loss::of_grant(reason, ""),
            LeaseKind::Session => Loss::SessionEnded { reason: remembered(reason) },
        });
    }

    pub(crate) fn loss(&self) -> Option<Loss> {
        self.state.lock().loss.clone()
    }

    /// Returns whether the cluster itself has said that it has ended. Then nothing is left to give back.
    pub(crate) fn is_told_to_have_ended(&self) -> bool {
        self.state.lock().loss.as_ref().is_some_and(Loss::is_told)
    }

    /// The token that is cancelled when it is lost.
    pub(crate) fn lost(&self) -> &CancellationToken {
        &self.lost
    }
}

/// The lease or session of a grant that may have to be released. It decides how long the grant could last without a
/// release.
#[derive(Debug, Clone)]
pub(crate) enum UnderLease {
    /// This client keeps it alive. If no other client does, it ends at its deadline.
    Kept(Arc<HeldLease>),
    /// Another client keeps this session alive. Only the cluster knows when it ends.
    Unknown,
}

impl UnderLease {
    pub(crate) fn may_live(&self, clock: &Clock) -> bool {
        match self {
            Self::Kept(lease) => {
                !lease.is_told_to_have_ended() && (lease.is_shared() || clock.now() < lease.deadline())
            }
            Self::Unknown => true,
        }
    }

    /// Waits until this client has lost it and no other client can keep it alive. That may never be known.
    pub(crate) async fn has_ended(&self, clock: &Clock) {
        let Self::Kept(lease) = self else { return pending().await };
        while lease.is_held(clock) {
            // There may be no other task that reads the clock.
            let left = lease.deadline().since(clock.now());
            within(left, lease.lost().cancelled()).await;
        }
        if lease.is_shared() && !lease.is_told_to_have_ended() {
            pending().await
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use futures_util::FutureExt as _;

    use super::*;
    use crate::clock::TimeSource;

    #[derive(Default)]
    struct ByHand(AtomicU64);

    impl TimeSource for Arc<ByHand> {
        fn boottime(&self) -> Duration {
            Duration::from_millis(self.0.load(Ordering::Relaxed))
        }
    }

    fn lease_of_one_second(kind: LeaseKind) -> (HeldLease, Clock, Arc<ByHand>) {
        let hand = Arc::new(ByHand::default());
        let clock = Clock::new(Arc::new(hand.clone()));
        let ttl = Duration::from_secs(1);
        (HeldLease::new(kind, "ab".into(), ttl, clock.now().after(ttl)), clock, hand)
    }

    #[test]
    fn it_is_lost_at_its_deadline_and_stays_lost() {
        let (lease, clock, hand) = lease_of_one_second(LeaseKind::Own);
        hand.0.store(999, Ordering::Relaxed);
        assert!(lease.is_held(&clock));
        hand.0.store(1_000, Ordering::Relaxed);
        assert!(!lease.is_held(&clock));
        assert!(lease.lost().is_cancelled());
        lease.extend(clock.now().after(Duration::from_secs(5)));
        assert!(!lease.is_held(&clock), "an answer after the loss revives nothing");
        assert_eq!(lease.loss(), Some(Loss::Expired));
    }

    #[test]
    fn an_older_answer_never_shortens_it() {
        let (lease, clock, hand) = lease_of_one_second(LeaseKind::Own);
        let start = clock.now();
        lease.extend(start.after(Duration::from_millis(1_500)));
        lease.extend(start.after(Duration::from_millis(1_200)));
        hand.0.store(1_400, Ordering::Relaxed);
        assert!(lease.is_held(&clock));
        assert_eq!(lease.deadline(), start.after(Duration::from_millis(1_500)));
    }

    #[test]
    fn a_grant_that_is_older_than_a_forced_release_is_looked_at() {
        let (lease, _, _) = lease_of_one_second(LeaseKind::Session);
        let told = || lease.in_doubt.notified().now_or_never().is_some();
        lease.forced(1);
        assert!(told());
        lease.granted_after(1);
        assert!(!told());
        lease.granted_after(0);
        assert!(told());
    }

    #[test]
    fn the_first_reason_stays() {
        let (lease, _, _) = lease_of_one_second(LeaseKind::Session);
        lease.ended(LossReason::Expired);
        lease.lose(Loss::Closed);
        assert_eq!(lease.loss(), Some(Loss::SessionEnded { reason: Some(LossReason::Expired) }));
    }
}
