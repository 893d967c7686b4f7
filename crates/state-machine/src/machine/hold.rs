//! Holds: acquires whose resends renew the lease (RULES.md, M95 to M98).
//!
//! The client repeatedly sends the same request for its locks and receives the current status each time. Internally, a
//! hold uses the same request record, wait and lease as any other acquire.

use std::borrow::Cow;

use super::state::StateMachine;
use crate::tables::change_tracker::BodyHash;
use crate::tables::keys::WaiterId;
use crate::tables::rows::{self, Request, RequestState};
use crate::validate::{self, invalid_field};
use crate::{
    Acquire, Attempt, DenialReason, EndHold, EndedOutcome, FencingToken, Hold, LEVEL_HOLD_SEND_ORDER, LEVEL_LOCK_CALLS,
    LEVEL_LOWERED_LIMITS, LEVEL_REPORTED_SUCCESS, LeaseRequest, LossReason, Outcome, Rejection, ReleaseOutcome,
    RenewLease, RenewOutcome, RequestId, Wait,
};

/// The attempt number under which the end of a hold is recorded. No attempt can supersede it.
const FINAL_ATTEMPT: Attempt = Attempt::MAX;

impl StateMachine {
    /// Renews the lease if the hold has its locks. Otherwise treats the command as the next attempt of the acquire,
    /// unless the client held the locks before.
    pub(super) fn apply_hold(&mut self, hold: &Hold) -> Result<Outcome, Rejection> {
        let acquire = &hold.acquire;
        let LeaseRequest::Hold { ttl_ms } = acquire.lease else {
            return Err(invalid_field("lease", "must be a hold lease"));
        };
        let id = acquire.request;
        self.tables.set_current_client(id.client);
        self.expire_request_if_due(id);
        self.grant_freed_locks();
        let is_sole_call = hold.call.is_some_and(|call| self.is_sole_call(id, call));
        let outcome = self.evaluate_hold(hold, ttl_ms);
        if let Ok(outcome) = &outcome {
            self.record_call(id, hold.call, is_sole_call, outcome);
        }
        outcome
    }

    fn evaluate_hold(&mut self, hold: &Hold, ttl_ms: u64) -> Result<Outcome, Rejection> {
        let (acquire, id) = (&hold.acquire, hold.acquire.request);
        let existing = self.tables.requests().get(&id);
        if existing.is_some_and(|existing| !self.body_matches(existing, acquire, self.body_hash(acquire))) {
            return Err(Rejection::BodyMismatch);
        }
        match existing.map(|existing| (existing.attempt, existing.body_hash, &existing.state)) {
            Some((_, _, state @ RequestState::Granted { .. })) if self.is_other_use(state, hold.token) => {
                Err(self.not_held_rejection(hold))
            }
            Some((_, _, RequestState::Granted { .. })) => self.renew_hold(id, ttl_ms),
            Some((attempt, body_hash, RequestState::Ended { reason, token, .. }))
                if attempt == FINAL_ATTEMPT || token.is_some() =>
            {
                let ended = EndedOutcome { reason: *reason, token: rows::to_fencing_token(*token) };
                let attempt = self.attempt_before_release_by_token(id).unwrap_or(FINAL_ATTEMPT);
                self.record_hold_end(id, attempt, body_hash, ended);
                Ok(Outcome::Ended(ended))
            }
            _ if hold.token.is_some() => Err(self.not_held_rejection(hold)),
            // The node was paused in the middle of a call. The caller may have unlocked meanwhile (M139).
            None if hold.call.is_some_and(|call| call.is_resumed) => Err(self.not_held_rejection(hold)),
            Some(_) if self.level() >= LEVEL_HOLD_SEND_ORDER => self.handle_hold_resend(acquire),
            // Below `LEVEL_HOLD_SEND_ORDER`, requests take effect in arrival order.
            Some((attempt, ..)) if acquire.attempt == 0 || acquire.wait != Wait::Try => {
                self.acquire(&*with_attempt(acquire, (attempt + 1).min(FINAL_ATTEMPT - 1))?)
            }
            _ => self.acquire(&*with_attempt(acquire, acquire.attempt.max(1))?),
        }
    }

    /// Returns whether `token` is from an earlier use of an id that now has this state (M140). An id can be used again
    /// once its record has been removed.
    fn is_other_use(&self, state: &RequestState, token: Option<FencingToken>) -> bool {
        let Some(FencingToken(token)) = token.filter(|_| self.level() >= LEVEL_LOCK_CALLS) else { return false };
        match *state {
            RequestState::Granted { first_token, lock_count, .. } => {
                !(first_token.0..first_token.0 + u64::from(lock_count)).contains(&token)
            }
            RequestState::Ended { token: Some(first_token), .. } => first_token.get() > token,
            RequestState::Ended { token: None, .. }
            | RequestState::Waiting { .. }
            | RequestState::TryLockDenied { .. }
            | RequestState::Rejected { .. } => true,
        }
    }

    /// Handles a resend of a hold that has not been granted. The request with the highest attempt number (`send` in the
    /// API) determines whether the hold waits, and with which TTL. A request whose number is missing (0) or equal to
    /// the highest counts as the newest.
    fn handle_hold_resend(&mut self, sent: &Acquire) -> Result<Outcome, Rejection> {
        let existing = self.tables.requests().get(&sent.request).expect("the hold exists").clone();
        self.check_not_cancelled(sent.request, &existing)?;
        let is_late = (1..existing.attempt).contains(&sent.attempt);
        let is_same_try = sent.attempt == existing.attempt && sent.wait == Wait::Try;
        let acquire = with_attempt(sent, sent.attempt.max(existing.attempt))?;
        match existing.state {
            RequestState::Waiting { waiter, .. } => {
                self.check_queued_hold(&acquire, waiter)?;
                match acquire.wait {
                    Wait::Try if !is_late => return Ok(self.leave_queue(&acquire, existing.body_hash, waiter)),
                    Wait::Try => {}
                    // As with a lease, any request can extend the deadline, but none can shorten it.
                    Wait::For { wait_ms } => {
                        let deadline = self.queue_outcome(waiter).deadline.max(self.now().plus_ms(wait_ms));
                        self.tables.set_waiter_deadline(waiter, deadline);
                    }
                }
                if !is_late {
                    self.tables.set_waiter_lease(waiter, acquire.lease);
                }
                self.record_request(&acquire, Request { attempt: acquire.attempt, ..existing });
                Ok(Outcome::Queued(self.queue_outcome(waiter)))
            }
            // Repeat the rejection. A duplicate must not acquire a lock that its client has given up on.
            RequestState::TryLockDenied { .. } | RequestState::Rejected { .. } if is_late || is_same_try => {
                self.acquire(&acquire)
            }
            _ if is_late => Err(Rejection::Superseded { attempt: sent.attempt, latest_attempt: existing.attempt }),
            _ => self.handle_new_acquire(&acquire, self.body_hash(&acquire)),
        }
    }

    /// A resend with the same TTL changes nothing that the limits apply to, except for the wait (M120).
    fn check_queued_hold(&self, acquire: &Acquire, waiter: WaiterId) -> Result<(), Rejection> {
        let limits = self.tables.limits(&acquire.namespace);
        let has_same_ttl = self.tables.waiters().get(&waiter).is_some_and(|queued| queued.claim.lease == acquire.lease);
        if has_same_ttl && self.level() >= LEVEL_LOWERED_LIMITS {
            validate::check_wait(acquire.wait, &limits)
        } else {
            validate::check_new_acquire(acquire, &limits)
        }
    }

    /// Renews the lease of a granted hold. A delayed earlier attempt also renews it, which is harmless.
    fn renew_hold(&mut self, id: RequestId, ttl_ms: u64) -> Result<Outcome, Rejection> {
        let lease = self.lease_of_request(id).expect("a granted request has a grant");
        match self.validate_renewal(&RenewLease { lease, ttl_ms: Some(ttl_ms), exact_for_token: None }, false) {
            Ok(renewal) => self.apply_renewal(&renewal),
            Err(RenewOutcome::TtlOutOfRange { min_ms, max_ms }) => {
                return Err(validate::ttl_out_of_range(ttl_ms, min_ms, max_ms));
            }
            Err(_) => return Err(Rejection::Denied(DenialReason::NotOwner)),
        };
        Ok(Outcome::Granted(self.current_grant_outcome(id).expect("a granted request has a grant")))
    }

    /// Builds the rejection for a client that once held the locks but whose request record has since been removed.
    fn not_held_rejection(&self, hold: &Hold) -> Rejection {
        let token = hold.token.unwrap_or_default();
        let reason = self.recorded_loss(token);
        let name = hold.acquire.locks.first().map(|lock| lock.name.clone()).unwrap_or_default();
        Rejection::NotHeld { token, name, reason }
    }

    pub(super) fn recorded_loss(&self, token: FencingToken) -> Option<LossReason> {
        self.tables.losses().get_by_token(token).map(|(_, loss)| loss.reason)
    }

    /// Ends a hold permanently; later attempts have no effect. A repeated command returns the same outcome.
    pub(super) fn end_hold(&mut self, end: &EndHold) -> Result<Outcome, Rejection> {
        let id = end.request;
        validate::check_request_id(id)?;
        self.tables.set_current_client(id.client);
        self.expire_request_if_due(id);
        self.grant_freed_locks();
        let lost_attempt = self.attempt_before_release_by_token(id);
        let existing = self.tables.requests().get(&id).cloned();
        if existing.as_ref().is_some_and(|existing| self.is_other_use(&existing.state, end.token)) {
            let reason = end.token.and_then(|token| self.recorded_loss(token));
            return Ok(Outcome::Released(vec![ReleaseOutcome { released: false, reason, still_held: false }]));
        }
        let body_hash = existing.as_ref().and_then(|existing| existing.body_hash);
        let (reason, token) = match existing.map(|existing| existing.state) {
            None => {
                self.check_request_capacity(id)?;
                (LossReason::Released, None)
            }
            Some(RequestState::Waiting { waiter, .. }) => {
                self.end_waiter(waiter, LossReason::Released, false);
                (LossReason::Released, None)
            }
            Some(RequestState::Granted { first_token, .. }) => {
                let grants: Vec<_> =
                    self.live_grants(id).map(|(token, grant)| (token, self.hold_end_reason(grant))).collect();
                for (token, reason) in grants {
                    self.end_grant(token, reason, "");
                }
                (LossReason::Released, Some(first_token))
            }
            Some(RequestState::TryLockDenied { .. } | RequestState::Rejected { .. }) => (LossReason::Released, None),
            Some(RequestState::Ended { reason, token: Some(token), .. }) => (reason, Some(FencingToken(token.get()))),
            Some(RequestState::Ended { .. }) => (LossReason::Released, None),
        };
        self.record_hold_end(id, lost_attempt.unwrap_or(FINAL_ATTEMPT), body_hash, EndedOutcome { reason, token });
        let reason = (reason != LossReason::Released || lost_attempt.is_some()).then_some(reason);
        // An unknown id may belong to a hold that expired long ago.
        let is_unknown = body_hash.is_none() && self.level() >= LEVEL_HOLD_SEND_ORDER;
        let released = reason.is_none() && !is_unknown;
        Ok(Outcome::Released(vec![ReleaseOutcome { released, reason, still_held: false }]))
    }

    /// Returns the attempt number of a hold that a release by token has ended, or `None` for any other hold (M136).
    ///
    /// `EndHold` must tell such a loss from its own retry, and both leave the reason `Released`. They differ in the
    /// attempt: `EndHold` records `FINAL_ATTEMPT`, and a release by token leaves the number as it was. Later requests
    /// must therefore keep that number. They acquire nothing even so, because the record has a token.
    fn attempt_before_release_by_token(&self, id: RequestId) -> Option<Attempt> {
        let Request { attempt, state, .. } = self.tables.requests().get(&id)?;
        let is_released = matches!(state, RequestState::Ended { reason: LossReason::Released, token: Some(_), .. });
        (is_released && *attempt != FINAL_ATTEMPT && self.level() >= LEVEL_REPORTED_SUCCESS).then_some(*attempt)
    }

    /// Records the end of a hold, and restarts the retention of that record.
    fn record_hold_end(&mut self, id: RequestId, attempt: Attempt, body_hash: Option<BodyHash>, ended: EndedOutcome) {
        if self.low_water_mark_above(id).is_none() {
            let is_early = body_hash.is_none() && self.level() >= LEVEL_HOLD_SEND_ORDER;
            let until = if is_early { self.long_retention_deadline(id) } else { self.retention_deadline() };
            let state = RequestState::ended(ended.reason, ended.token, until);
            self.tables.upsert_request(id, Request::new(attempt, body_hash, state));
        }
        self.update_low_water_mark(id.client, 0);
    }
}

/// Returns `acquire` with its attempt number set to `attempt`.
fn with_attempt(acquire: &Acquire, attempt: Attempt) -> Result<Cow<'_, Acquire>, Rejection> {
    match attempt {
        FINAL_ATTEMPT => Err(invalid_field("send", format!("must be at most {}", FINAL_ATTEMPT - 1))),
        _ if attempt == acquire.attempt => Ok(Cow::Borrowed(acquire)),
        _ => Ok(Cow::Owned(Acquire { attempt, ..acquire.clone() })),
    }
}
