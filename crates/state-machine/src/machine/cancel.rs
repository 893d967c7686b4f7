//! Cancels of acquires.
//!
//! A convert that was granted is kept. To undo an upgrade would take away a lock that was held before it. To give the
//! old token back would let tokens go back. So the cancel is answered with the token that counts now.

use super::state::StateMachine;
use crate::tables::ledger::BodyHash;
use crate::tables::rows::{self, Request, RequestState};
use crate::validate::{self, invalid};
use crate::{AbandonAcquire, CancelAcquire, Cancelled, FencingToken, LossReason, Outcome, Refusal, RequestId};

impl StateMachine {
    /// Ends the wait or the grant of an attempt. The cancel is recorded, so that a delayed copy of this attempt or an
    /// earlier one has no effect. If a later attempt was applied before, the cancel does nothing. If one comes after
    /// it, that is tried like a new request. So a client that went on through another node gets its lock in either
    /// order.
    pub(super) fn cancel(&mut self, cancel: &CancelAcquire) -> Result<Outcome, Refusal> {
        let id = cancel.request;
        validate::request_id(id)?;
        if cancel.attempt == 0 {
            return Err(invalid("attempt", "must be at least 1"));
        }
        self.touch_request(id);
        self.hand_over();
        let Some(known) = self.tables.requests().get(&id).cloned() else {
            if self.answered_mark(id).is_none() {
                self.check_room_for(id)?;
                self.put_tombstone(id, cancel.attempt, None, LossReason::Cancelled, None);
            }
            self.refresh_mark(id.client, 0);
            return Ok(Outcome::Cancelled(Cancelled::NotFound));
        };
        if cancel.attempt < known.attempt {
            return Ok(Outcome::Cancelled(Cancelled::Superseded));
        }
        self.refresh_mark(id.client, 0);
        let cancelled = match known.state {
            RequestState::Waiting { waiter, .. } => {
                self.end_waiter(waiter, LossReason::Cancelled, false);
                Cancelled::LeftQueue
            }
            // The lock was held before this request, or its lease was renewed since.
            RequestState::Granted { converted, .. } if converted || (cancel.unless_renewed && self.is_renewed(id)) => {
                let kept =
                    self.live_grants(id).next().map(|(token, grant)| Cancelled::Kept { token, mode: grant.mode });
                return Ok(Outcome::Cancelled(kept.expect("a granted request has a grant")));
            }
            RequestState::Granted { .. } => {
                let tokens: Vec<FencingToken> = self.live_grants(id).map(|(token, _)| token).collect();
                for token in tokens {
                    self.end_grant(token, LossReason::Cancelled, "");
                }
                Cancelled::UndidGrant
            }
            RequestState::Held { .. } | RequestState::Refused { .. } | RequestState::Ended { .. } => {
                Cancelled::NotFound
            }
        };
        self.mark_cancelled(cancel, known.body, &known.state);
        Ok(Outcome::Cancelled(cancelled))
    }

    /// What a node does when the call of one attempt breaks off. Another call of the request may have told the client
    /// of the grant, or may still wait for it. Then nothing is done, and a grant that is not used ends by its time.
    pub(super) fn abandon(&mut self, abandon: AbandonAcquire) -> Result<Outcome, Refusal> {
        let AbandonAcquire { request, attempt } = abandon;
        self.touch_request(request);
        self.hand_over();
        match self.tables.requests().get(&request) {
            // The acquire was applied before this, and is over.
            None => Ok(Outcome::Cancelled(Cancelled::NotFound)),
            Some(known) if known.attempt != attempt || known.asked_again() => {
                Ok(Outcome::Cancelled(Cancelled::Superseded))
            }
            Some(_) => self.cancel(&CancelAcquire { request, attempt, unless_renewed: true }),
        }
    }

    /// Whether the grant of a request has a lease of its own that was renewed.
    fn is_renewed(&self, id: RequestId) -> bool {
        let lease = self.live_grants(id).next().map(|(_, grant)| self.tables.lease_of(grant));
        lease.is_some_and(|lease| lease.value.session.is_none() && lease.value.contact.renewals() > 0)
    }

    /// Records the cancel for its attempt. If a grant had ended before, the record says how.
    fn mark_cancelled(&mut self, cancel: &CancelAcquire, body: Option<BodyHash>, before: &RequestState) {
        let id = cancel.request;
        if self.answered_mark(id).is_some() {
            return;
        }
        let (reason, token) = match *before {
            RequestState::Ended { reason, token: Some(token), .. } => (reason, rows::token(Some(token))),
            RequestState::Granted { first, .. } => (LossReason::Cancelled, Some(first)),
            RequestState::Ended { token: None, .. }
            | RequestState::Held { .. }
            | RequestState::Refused { .. }
            | RequestState::Waiting { .. } => (LossReason::Cancelled, None),
        };
        debug_assert!(self.tables.requests().get(&id).is_none_or(|Request { state, .. }| !state.is_live()));
        self.put_tombstone(id, cancel.attempt, body, reason, token);
    }
}
