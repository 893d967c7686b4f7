//! Grants, queues or rejects acquires. A request id takes effect once, however often it is sent.

use super::claim::requested_locks;
use super::state::StateMachine;
use crate::tables::change_tracker::BodyHash;
use crate::tables::keys::WaiterId;
use crate::tables::rows::{self, RecordedRejection, Request, RequestState};
use crate::validate::{self, limit_reached};
use crate::{
    Acquire, EndedOutcome, LEVEL_RESEND_TRACKING, LeaseId, LeaseRequest, LossReason, Outcome, Rejection, Wait,
};

impl StateMachine {
    pub(super) fn acquire(&mut self, acquire: &Acquire) -> Result<Outcome, Rejection> {
        validate::check_id_and_attempt(acquire)?;
        let id = acquire.request;
        self.tables.set_current_client(id.client);
        self.expire_request_if_due(id);
        self.grant_freed_locks();
        if let Some(low_water_mark) = self.low_water_mark_above(id) {
            return Err(Rejection::BelowLowWaterMark { counter: id.counter, low_water_mark });
        }
        let body_hash = self.body_hash(acquire);
        match self.tables.requests().get(&id) {
            Some(existing) if !self.body_matches(existing, acquire, body_hash) => Err(Rejection::BodyMismatch),
            Some(existing) => {
                let existing = existing.clone();
                match self.handle_resend(acquire, &existing)? {
                    Some(outcome) => Ok(outcome),
                    None => self.handle_new_acquire(acquire, body_hash),
                }
            }
            None => self.handle_new_acquire(acquire, body_hash),
        }
    }

    /// Handles a request whose id was seen before, and returns its current outcome. Returns `None` if the earlier
    /// attempt had no lasting effect and this later one should be evaluated as a new request.
    fn handle_resend(&mut self, acquire: &Acquire, existing: &Request) -> Result<Option<Outcome>, Rejection> {
        let id = acquire.request;
        let is_later_attempt = acquire.attempt > existing.attempt;
        self.check_not_cancelled(id, existing)?;
        if let RequestState::Ended { reason: LossReason::Cancelled, token, .. } = existing.state {
            if is_later_attempt {
                return Ok(None);
            }
            let until = self.retention_deadline();
            let reason = LossReason::Cancelled;
            let state = RequestState::Ended { reason, token, until };
            self.record_request(acquire, Request { state, ..existing.clone() });
            return Ok(Some(Outcome::Ended(EndedOutcome { reason, token: rows::to_fencing_token(token) })));
        }
        if acquire.attempt < existing.attempt {
            return Err(Rejection::Superseded { attempt: acquire.attempt, latest_attempt: existing.attempt });
        }
        let outcome = match &existing.state {
            RequestState::Granted { .. } => {
                let state = existing.state.clone().with_resent(self.tracks_resends());
                self.record_request(acquire, Request { attempt: acquire.attempt, state, ..existing.clone() });
                Outcome::Granted(self.current_grant_outcome(id).expect("a granted request has a grant"))
            }
            RequestState::Waiting { waiter, .. } => return self.rearm_wait(acquire, existing, *waiter).map(Some),
            RequestState::TryLockDenied { .. }
            | RequestState::Rejected { .. }
            | RequestState::Ended { token: None, .. }
                if is_later_attempt =>
            {
                return Ok(None);
            }
            RequestState::TryLockDenied { .. } => {
                let state = RequestState::TryLockDenied { until: self.retention_deadline() };
                self.record_request(acquire, Request { state, ..existing.clone() });
                Outcome::Held(self.held_outcome(acquire, &requested_locks(acquire)))
            }
            RequestState::Rejected { rejection, .. } => {
                return self.record_rejection(acquire, existing.body_hash, (**rejection).clone()).map(Some);
            }
            RequestState::Ended { reason, token, .. } => {
                let (reason, token) = (*reason, *token);
                let state = RequestState::Ended { reason, token, until: self.retention_deadline() };
                self.record_request(acquire, Request { attempt: acquire.attempt, state, ..existing.clone() });
                Outcome::Ended(EndedOutcome { reason, token: rows::to_fencing_token(token) })
            }
        };
        Ok(Some(outcome))
    }

    /// Handles a resend of a queued request. A later attempt re-arms the deadline and keeps the queue position; if it
    /// is a try-lock, the request leaves the queue instead.
    fn rearm_wait(&mut self, acquire: &Acquire, existing: &Request, waiter: WaiterId) -> Result<Outcome, Rejection> {
        if acquire.attempt > existing.attempt {
            validate::check_wait(acquire.wait, &self.tables.limits(&acquire.namespace))?;
            let Wait::For { wait_ms } = acquire.wait else {
                return Ok(self.leave_queue(acquire, existing.body_hash, waiter));
            };
            self.tables.set_waiter_deadline(waiter, self.now().plus_ms(wait_ms));
            // The `Queued` event below ends the calls of earlier attempts, so this is the only call still waiting.
            let state = existing.state.clone().with_resent(false);
            self.record_request(acquire, Request { attempt: acquire.attempt, state, ..existing.clone() });
            // Skip the event for a hold, because no call is blocked waiting for it and the client resends the request
            // every few seconds.
            if !matches!(acquire.lease, LeaseRequest::Hold { .. }) {
                self.emit_queued(acquire, waiter);
            }
        } else {
            let state = existing.state.clone().with_resent(self.tracks_resends());
            self.record_request(acquire, Request { state, ..existing.clone() });
        }
        Ok(Outcome::Queued(self.queue_outcome(waiter)))
    }

    /// Evaluates a request that has had no effect so far. All checks run before any change is made. A rejection is
    /// recorded if a later evaluation could have a different result.
    pub(super) fn handle_new_acquire(&mut self, acquire: &Acquire, body_hash: BodyHash) -> Result<Outcome, Rejection> {
        validate::check_new_acquire(acquire, &self.tables.limits(&acquire.namespace))?;
        let requested = requested_locks(acquire);
        let session = match acquire.lease {
            LeaseRequest::Convert { token } => return self.convert_grant(acquire, requested, token, body_hash),
            LeaseRequest::Session { session } => Some(session),
            LeaseRequest::Dedicated { .. } | LeaseRequest::Hold { .. } => None,
        };
        if let Some(session) = session {
            self.expire_lease_if_due(session);
            // Grant the locks that the session's expiry freed now, instead of leaving that to `expire_due_items_for`.
            // That function returns early if nothing can be due, and this check can differ between nodes, because a
            // recently started node has a freshly built deadline index.
            self.grant_freed_locks();
        }
        self.expire_due_items_for(&requested);
        self.check_request_capacity(acquire.request)?;
        if let Err(rejection) = self.check_not_in_grace_period() {
            return self.record_rejection(acquire, Some(body_hash), RecordedRejection::Rejected(rejection));
        }
        if let Some(session) = session {
            match self.check_session(session, acquire) {
                Err(rejection @ Rejection::NoSession { .. }) => {
                    return self.record_rejection(acquire, Some(body_hash), RecordedRejection::Rejected(rejection));
                }
                checked => checked?,
            }
        }
        if let Some(rejection) = self.permit_limit_conflict(&requested) {
            return self.record_rejection(acquire, Some(body_hash), RecordedRejection::Rejected(rejection));
        }
        let is_grantable =
            requested.iter().all(|requested| self.tables.admits_new_request(requested, acquire.priority));
        if !is_grantable && acquire.wait == Wait::Try {
            return Ok(self.deny_try_lock(acquire, &requested, body_hash));
        }
        if let Some(rejection) = self.check_capacity_limits(acquire, session, requested.len()) {
            return self.record_rejection(acquire, Some(body_hash), RecordedRejection::Rejected(rejection));
        }
        let claim = self.build_claim(acquire, requested);
        // Overtaking grants no waiter anything, but changes which of them each lock blocks.
        for overtaken in self.tables.overtaken_locks(&claim) {
            self.freed_locks.insert(overtaken.lock.clone());
        }
        if is_grantable {
            let granted = self.grant_locks(claim, acquire.attempt, Some(body_hash), None);
            self.add_grants_to_history(&granted, 0);
            self.record_lease_owner(acquire.lease, granted.lease, self.acquiring_principal());
            // Update the low-water mark after the grant, because the update prunes old requests. If the client had none
            // left, its entry in the request table would be removed and recreated on every acquire.
            self.update_low_water_mark(acquire.request.client, acquire.lowest_unanswered);
            return Ok(Outcome::Granted(granted));
        }
        self.start_wait(acquire, claim, body_hash)
    }

    fn check_session(&self, session: LeaseId, acquire: &Acquire) -> Result<(), Rejection> {
        let Some(lease) = self.tables.leases().get(&session).filter(|lease| lease.session.is_some()) else {
            return Err(Rejection::NoSession { session, reason: self.lease_end_reason(session) });
        };
        let namespace = self.tables.namespace_of(lease);
        if **namespace != *acquire.namespace {
            return Err(validate::invalid_field(
                "session",
                format!("was opened in a different namespace ({namespace})"),
            ));
        }
        Ok(())
    }

    /// Returns a rejection for the first capacity limit that the request would exceed, whether it is granted or queued.
    fn check_capacity_limits(&self, acquire: &Acquire, session: Option<LeaseId>, locks: usize) -> Option<Rejection> {
        let limits = self.tables.limits(&acquire.namespace);
        let may_reserve = acquire.min_hold_ms > 0;
        let needs_lease = session.is_none() || may_reserve;
        match session {
            _ if needs_lease && self.tables.lease_count_in(&acquire.namespace) >= limits.leases_max => {
                return Some(limit_reached("leases_max", limits.leases_max));
            }
            Some(session) if self.tables.session_lock_count(session) + locks > limits.locks_per_lease_max as usize => {
                return Some(limit_reached("locks_per_lease_max", u64::from(limits.locks_per_lease_max)));
            }
            _ => {}
        }
        if may_reserve && self.tables.reservations().len() >= self.bounds.reservations_max {
            return Some(limit_reached("reservations_max", self.bounds.reservations_max as u64));
        }
        let delays_max = self.bounds.lock_delays_max;
        let delays = if acquire.lock_delay_ms == 0 { 0 } else { locks };
        (delays > 0 && *self.tables.lock_delay_count() + delays > delays_max)
            .then(|| limit_reached("lock_delays_max", delays_max as u64))
    }

    fn tracks_resends(&self) -> bool {
        self.level() >= LEVEL_RESEND_TRACKING
    }
}
