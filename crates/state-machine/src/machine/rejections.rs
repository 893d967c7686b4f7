//! Rejects acquires and records the rejections.

use super::state::StateMachine;
use crate::tables::change_tracker::BodyHash;
use crate::tables::rows::{RecordedRejection, Request, RequestState, RequestedLock};
use crate::{Acquire, HOLDER_LIST_LEN_MAX, HeldOutcome, HolderView, Outcome, Rejection};

impl StateMachine {
    /// Denies a try-lock because a lock is held. This is a normal outcome, not an error.
    pub(super) fn deny_try_lock(
        &mut self,
        acquire: &Acquire,
        requested: &[RequestedLock],
        body_hash: BodyHash,
    ) -> Outcome {
        let state = RequestState::TryLockDenied { until: self.retention_deadline() };
        self.record_request(acquire, Request::new(acquire.attempt, Some(body_hash), state));
        Outcome::Held(self.held_outcome(acquire, requested))
    }

    /// Rejects the request and records the rejection. A duplicate of this attempt or a delayed earlier one is never
    /// granted, even if the state has changed, because no call is waiting for it. A later attempt is evaluated afresh.
    /// Only the first steps of a long deadlock cycle are recorded.
    pub(super) fn record_rejection(
        &mut self,
        acquire: &Acquire,
        body_hash: Option<BodyHash>,
        rejection: RecordedRejection,
    ) -> Result<Outcome, Rejection> {
        let recorded = match &rejection {
            RecordedRejection::Rejected(_) => rejection.clone(),
            RecordedRejection::Deadlock(deadlock) => RecordedRejection::Deadlock(deadlock.to_truncated()),
        };
        let state = RequestState::Rejected { rejection: Box::new(recorded), until: self.retention_deadline() };
        self.record_request(acquire, Request::new(acquire.attempt, body_hash, state));
        match rejection {
            RecordedRejection::Rejected(rejection) => Err(rejection),
            RecordedRejection::Deadlock(deadlock) => Ok(Outcome::Deadlock(deadlock)),
        }
    }

    /// Returns a rejection for the first lock that is in use with a different permit limit.
    pub(super) fn permit_limit_conflict(&self, requested: &[RequestedLock]) -> Option<Rejection> {
        requested.iter().find_map(|requested| {
            let requested_limit = requested.mode.permit_limit()?;
            let limit = self.tables.locks().get(&requested.lock)?.conflicting_permit_limit(requested.mode)?;
            let name = requested.lock.name().to_owned();
            Some(Rejection::PermitLimitConflict { name, limit, requested: requested_limit })
        })
    }

    /// Describes the holders of the first lock that blocks the request, or of the first lock if none does.
    pub(super) fn held_outcome(&mut self, acquire: &Acquire, requested: &[RequestedLock]) -> HeldOutcome {
        let holders_max = if self.holder_list_bytes_left == 0 { 1 } else { HOLDER_LIST_LEN_MAX };
        let held = self.describe_holders(acquire, requested, holders_max);
        let size_of_holder = |holder: &HolderView| holder.owner.len() + holder.metadata.len() + holder.value.len();
        let bytes = held.holders.iter().map(size_of_holder).sum();
        self.holder_list_bytes_left = self.holder_list_bytes_left.saturating_sub(bytes);
        held
    }

    pub(super) fn describe_holders(&self, acquire: &Acquire, requested: &[RequestedLock], max: usize) -> HeldOutcome {
        let requester_lease = self.tables.resolve_lease(acquire.lease);
        let blocked = |requested: &&RequestedLock| !self.tables.admits_new_request(requested, acquire.priority);
        let key = &requested.iter().find(blocked).unwrap_or(&requested[0]).lock;
        let lock = self.tables.locks().get(key);
        let tokens = lock.map_or(&[][..], |lock| lock.holders());
        let waiters = lock.map_or(0, |lock| lock.waiter_count());
        let holders = tokens.iter().take(max).filter_map(|token| self.holder_view(*token));
        let without_extensions =
            |holder| HolderView { principal: String::new(), slots: Vec::new(), min_hold_ms: 0, ..holder };
        HeldOutcome {
            name: key.name().to_owned(),
            holders: holders.map(without_extensions).collect(),
            waiter_count: u32::try_from(waiters).unwrap_or(u32::MAX),
            by_self: requester_lease.is_some_and(|lease| self.tables.is_held_by_lease(lease, key)),
            delay_left_ms: self.delay_left_ms(key),
            min_hold_left_ms: self.reservation_views(key).next().map_or(0, |first| first.left_ms),
        }
    }
}
