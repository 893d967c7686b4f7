//! Cancels of acquires.
//!
//! A convert that was granted is kept. To undo an upgrade would take away a lock that was held before it. To give the
//! old token back would let tokens go back. So the cancel is answered with the token that counts now.

use super::state::StateMachine;
use crate::tables::change_tracker::BodyHash;
use crate::tables::rows::{self, Request, RequestState};
use crate::validate::{self, invalid};
use crate::{AbandonAcquire, CancelAcquire, CancelOutcome, FencingToken, LossReason, Outcome, Rejection, RequestId};

impl StateMachine {
    /// Ends the wait or the grant of an attempt. The cancel is recorded, so that a delayed copy of this attempt or an
    /// earlier one has no effect. If a later attempt was applied before, the cancel does nothing. If one comes after
    /// it, that is tried like a new request. So a client that went on through another node gets its lock in either
    /// order.
    pub(super) fn cancel(&mut self, cancel: &CancelAcquire) -> Result<Outcome, Rejection> {
        let id = cancel.request;
        validate::request_id(id)?;
        if cancel.attempt == 0 {
            return Err(invalid("attempt", "must be at least 1"));
        }
        self.expire_request_if_due(id);
        self.grant_freed_locks();
        let Some(existing) = self.tables.requests().get(&id).cloned() else {
            if self.covering_low_water_mark(id).is_none() {
                self.check_request_capacity(id)?;
                self.insert_tombstone(id, cancel.attempt, None, LossReason::Cancelled, None);
            }
            self.update_low_water_mark(id.client, 0);
            return Ok(Outcome::Cancelled(CancelOutcome::NotFound));
        };
        if cancel.attempt < existing.attempt {
            return Ok(Outcome::Cancelled(CancelOutcome::Superseded));
        }
        self.update_low_water_mark(id.client, 0);
        let cancelled = match existing.state {
            RequestState::Waiting { waiter, .. } => {
                self.end_waiter(waiter, LossReason::Cancelled, false);
                CancelOutcome::LeftQueue
            }
            // The lock was held before this request, or its lease was renewed since.
            RequestState::Granted { converted, .. } if converted || (cancel.unless_renewed && self.is_renewed(id)) => {
                let kept =
                    self.live_grants(id).next().map(|(token, grant)| CancelOutcome::Kept { token, mode: grant.mode });
                return Ok(Outcome::Cancelled(kept.expect("a granted request has a grant")));
            }
            RequestState::Granted { .. } => {
                let tokens: Vec<FencingToken> = self.live_grants(id).map(|(token, _)| token).collect();
                for token in tokens {
                    self.end_grant(token, LossReason::Cancelled, "");
                }
                CancelOutcome::UndidGrant
            }
            RequestState::Held { .. } | RequestState::Rejected { .. } | RequestState::Ended { .. } => {
                CancelOutcome::NotFound
            }
        };
        self.record_cancellation(cancel, existing.body_hash, &existing.state);
        Ok(Outcome::Cancelled(cancelled))
    }

    /// What a node does when the call of one attempt breaks off. Another call of the request may have told the client
    /// of the grant, or may still wait for it. Then nothing is done, and a grant that is not used ends by its time.
    pub(super) fn abandon(&mut self, abandon: AbandonAcquire) -> Result<Outcome, Rejection> {
        let AbandonAcquire { request, attempt } = abandon;
        self.expire_request_if_due(request);
        self.grant_freed_locks();
        match self.tables.requests().get(&request) {
            // The acquire was applied before this, and is over.
            None => Ok(Outcome::Cancelled(CancelOutcome::NotFound)),
            Some(existing) if existing.attempt != attempt || existing.was_resent() => {
                Ok(Outcome::Cancelled(CancelOutcome::Superseded))
            }
            Some(_) => self.cancel(&CancelAcquire { request, attempt, unless_renewed: true }),
        }
    }

    /// Whether the grant of a request has a lease of its own that was renewed.
    fn is_renewed(&self, id: RequestId) -> bool {
        let lease = self.live_grants(id).next().map(|(_, grant)| self.tables.lease_of(grant));
        lease.is_some_and(|lease| lease.value.session.is_none() && lease.value.renewal_state.renewal_count() > 0)
    }

    /// Records the cancel for its attempt. If a grant had ended before, the record says how.
    fn record_cancellation(&mut self, cancel: &CancelAcquire, body_hash: Option<BodyHash>, before: &RequestState) {
        let id = cancel.request;
        if self.covering_low_water_mark(id).is_some() {
            return;
        }
        let (reason, token) = match *before {
            RequestState::Ended { reason, token: Some(token), .. } => (reason, rows::to_fencing_token(Some(token))),
            RequestState::Granted { first_token, .. } => (LossReason::Cancelled, Some(first_token)),
            RequestState::Ended { token: None, .. }
            | RequestState::Held { .. }
            | RequestState::Rejected { .. }
            | RequestState::Waiting { .. } => (LossReason::Cancelled, None),
        };
        debug_assert!(self.tables.requests().get(&id).is_none_or(|Request { state, .. }| !state.is_live()));
        self.insert_tombstone(id, cancel.attempt, body_hash, reason, token);
    }
}
