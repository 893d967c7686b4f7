//! Cancellation of acquires.
//!
//! A granted conversion is never undone. Undoing an upgrade would take away a lock that was held before the request,
//! and restoring the old token would make tokens go backward. The cancel returns the current token instead.

use super::state::StateMachine;
use crate::tables::change_tracker::BodyHash;
use crate::tables::rows::{self, Request, RequestState};
use crate::validate::{self, invalid_field};
use crate::{AbandonAcquire, CancelAcquire, CancelOutcome, FencingToken, LossReason, Outcome, Rejection, RequestId};

impl StateMachine {
    /// Ends the wait or the grant of an attempt. The cancel is recorded so that a delayed copy of this or an earlier
    /// attempt has no effect. If a later attempt was already applied, the cancel does nothing; if one arrives
    /// afterward, it is evaluated as a new request. A client that retried through another node therefore gets its lock
    /// in either order.
    pub(super) fn cancel_acquire(&mut self, cancel: &CancelAcquire) -> Result<Outcome, Rejection> {
        let id = cancel.request;
        validate::check_request_id(id)?;
        if cancel.attempt == 0 {
            return Err(invalid_field("attempt", "must be at least 1"));
        }
        self.expire_request_if_due(id);
        self.grant_freed_locks();
        let Some(existing) = self.tables.requests().get(&id).cloned() else {
            if self.low_water_mark_above(id).is_none() {
                self.check_request_capacity(id)?;
                self.insert_tombstone(id, cancel.attempt, None, LossReason::Cancelled, None);
            }
            self.update_low_water_mark(id.client, 0);
            return Ok(Outcome::Cancelled(CancelOutcome::NotFound));
        };
        // A tombstone in its place would let the next attempt queue again.
        if existing.state.cancellation().is_some() {
            return Ok(Outcome::Cancelled(CancelOutcome::NotFound));
        }
        if cancel.attempt < existing.attempt {
            return Ok(Outcome::Cancelled(CancelOutcome::Superseded));
        }
        self.update_low_water_mark(id.client, 0);
        let cancelled = match existing.state {
            RequestState::Waiting { waiter, .. } => {
                self.end_waiter(waiter, LossReason::Cancelled, false);
                CancelOutcome::LeftQueue
            }
            // Keep the grant if the lock was held before this request or the lease has been renewed since.
            RequestState::Granted { converted, .. }
                if converted || (cancel.unless_renewed && self.has_renewed_lease(id)) =>
            {
                let kept =
                    self.live_grants(id).next().map(|(token, grant)| CancelOutcome::Kept { token, mode: grant.mode });
                return Ok(Outcome::Cancelled(kept.expect("a granted request has a grant")));
            }
            RequestState::Granted { .. } => {
                let tokens: Vec<FencingToken> = self.live_grants(id).map(|(token, _)| token).collect();
                for token in tokens {
                    self.end_grant(token, LossReason::Cancelled, "");
                }
                CancelOutcome::GrantReleased
            }
            RequestState::TryLockDenied { .. } | RequestState::Rejected { .. } | RequestState::Ended { .. } => {
                CancelOutcome::NotFound
            }
        };
        self.record_cancellation(cancel, existing.body_hash, &existing.state);
        Ok(Outcome::Cancelled(cancelled))
    }

    /// Cleans up after the aborted call of one attempt. Does nothing if the request was also sent in another call,
    /// which may have returned the grant to the client or may still be waiting for it. An unused grant then simply
    /// expires.
    pub(super) fn abandon_acquire(&mut self, abandon: AbandonAcquire) -> Result<Outcome, Rejection> {
        let AbandonAcquire { request, attempt } = abandon;
        self.expire_request_if_due(request);
        self.grant_freed_locks();
        match self.tables.requests().get(&request) {
            // The acquire was applied before this command and has already ended.
            None => Ok(Outcome::Cancelled(CancelOutcome::NotFound)),
            Some(existing) if existing.attempt != attempt || existing.was_resent() => {
                Ok(Outcome::Cancelled(CancelOutcome::Superseded))
            }
            Some(_) => self.cancel_acquire(&CancelAcquire { request, attempt, unless_renewed: true }),
        }
    }

    /// Returns whether the request's grant has a dedicated lease, not a session, and that lease has been renewed.
    fn has_renewed_lease(&self, id: RequestId) -> bool {
        let lease = self.live_grants(id).next().map(|(_, grant)| self.tables.lease_of(grant));
        lease.is_some_and(|lease| lease.value.session.is_none() && lease.value.renewal_state.renewal_count() > 0)
    }

    /// Records a tombstone for the cancelled attempt. If the grant had already ended, the original reason is preserved.
    fn record_cancellation(&mut self, cancel: &CancelAcquire, body_hash: Option<BodyHash>, old_state: &RequestState) {
        let id = cancel.request;
        if self.low_water_mark_above(id).is_some() {
            return;
        }
        let (reason, token) = match *old_state {
            RequestState::Ended { reason, token: Some(token), .. } => (reason, rows::to_fencing_token(Some(token))),
            RequestState::Granted { first_token, .. } => (LossReason::Cancelled, Some(first_token)),
            RequestState::Ended { token: None, .. }
            | RequestState::TryLockDenied { .. }
            | RequestState::Rejected { .. }
            | RequestState::Waiting { .. } => (LossReason::Cancelled, None),
        };
        debug_assert!(self.tables.requests().get(&id).is_none_or(|Request { state, .. }| !state.is_live()));
        self.insert_tombstone(id, cancel.attempt, body_hash, reason, token);
    }
}
