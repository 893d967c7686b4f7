//! Denies try-locks without a log entry (RULES.md, M23 and M24).

use super::claim::requested_locks;
use super::state::StateMachine;
use crate::codec::tail::Tail as _;
use crate::tables::keys::LockKey;
use crate::tables::occupancy::Occupancy;
use crate::{Acquire, FencingToken, HOLDER_LIST_LEN_MAX, HeldOutcome, LeaseRequest, LogTime, Mode, Wait};

/// The maximum number of holders examined per lock. If that is inconclusive, the request goes through the log.
const HOLDERS_EXAMINED_MAX: usize = 1_024;

impl StateMachine {
    /// Returns the outcome of a try-lock that is certain to find a lock held and so needs no log entry. This applies to
    /// the first attempt of an unknown request id that is blocked by holders that are not due at `leader_time`. Returns
    /// `None` if the request must go through the log.
    ///
    /// The state must include everything that was acknowledged before the try-lock arrived, and `leader_time` must have
    /// been read from the leader's clock after that.
    #[must_use]
    pub fn precheck_try_lock(&self, acquire: &Acquire, leader_time: LogTime) -> Option<HeldOutcome> {
        // Fast path.
        if !acquire.locks.iter().any(|lock| self.tables.locks().contains(&acquire.namespace, &lock.name)) {
            return None;
        }
        let leader_time = leader_time.max(self.now());
        let is_first_attempt = acquire.wait == Wait::Try
            && acquire.attempt <= 1
            && !self.tables.requests().contains_key(&acquire.request)
            && self.low_water_mark_above(acquire.request).is_none();
        let is_eligible = match acquire.lease {
            LeaseRequest::Dedicated { .. } | LeaseRequest::Hold { .. } => true,
            // A request with an unusable session must be rejected through the log.
            LeaseRequest::Session { session } => self.tables.leases().get(&session).is_some_and(|lease| {
                lease.session.is_some()
                    && **self.tables.namespace_of(lease) == *acquire.namespace
                    && lease.deadline >= leader_time
            }),
            LeaseRequest::Convert { .. } => false,
        };
        if !is_first_attempt || !is_eligible || acquire.tail_level() > self.level() {
            return None;
        }
        let requested = requested_locks(acquire);
        let blocked =
            requested.iter().any(|requested| self.is_blocked_at(&requested.lock, requested.mode, leader_time));
        (blocked && self.permit_limit_conflict(&requested).is_none())
            .then(|| self.describe_holders(acquire, &requested, HOLDER_LIST_LEN_MAX))
    }

    /// Returns whether the lock blocks `mode`, ignoring everything that is due at `leader_time`.
    fn is_blocked_at(&self, key: &LockKey, mode: Mode, leader_time: LogTime) -> bool {
        let Some(lock) = self.tables.locks().get(key) else { return false };
        if lock.is_delayed() && self.tables.delays().get(key).is_some_and(|delay| delay.until >= leader_time) {
            return true;
        }
        let (mut occupancy, mode) = (Occupancy::default(), lock.effective_mode(mode));
        let live_mode = |token: &FencingToken| {
            let grant = self.tables.grants().get(token)?;
            (self.tables.lease_of(grant).value.deadline >= leader_time).then_some(grant.mode)
        };
        let reservations = self.tables.reservations_of(key).take(HOLDERS_EXAMINED_MAX);
        let reserved = reservations.filter_map(|(_, found)| (found.until >= leader_time).then_some(found.mode));
        lock.holders().iter().take(HOLDERS_EXAMINED_MAX).filter_map(live_mode).chain(reserved).any(|held| {
            occupancy.add(held);
            !occupancy.admits(mode)
        })
    }
}
