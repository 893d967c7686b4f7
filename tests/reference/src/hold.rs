//! `Hold` and `EndHold`. A hold is an acquire that the client repeats for as long as it needs the locks.

use leasehold_state_machine::{
    Acquire, Attempt, DenialReason, EndHold, EndedOutcome, FencingToken, Hold, LEVEL_HOLD_SEND_ORDER, LEVEL_LOCK_CALLS,
    LEVEL_LOWERED_LIMITS, LEVEL_REPORTED_SUCCESS, LeaseRequest, LossReason, Outcome, Rejection, ReleaseOutcome,
    RenewLease, RenewOutcome, RequestId, Wait,
};

use crate::rows::{LeaseTarget, RequestBody, RequestRecord, RequestState};
use crate::validate::is_invalid_wait;
use crate::{Model, invalid_field};

impl Model {
    pub(crate) fn hold(&mut self, hold: &Hold) -> Outcome {
        let outcome = self.hold_outcome(hold);
        if let Outcome::Queued(_) = outcome
            && let RequestState::Waiting(waiter_id) = self.tables.requests[&hold.acquire.request].state
        {
            let waiter = self.tables.waiters.get_mut(&waiter_id).expect("the waiter exists");
            waiter.serving_node = hold.call.map(|call| call.node.into());
        }
        outcome
    }

    fn hold_outcome(&mut self, hold: &Hold) -> Outcome {
        let acquire = &hold.acquire;
        let LeaseRequest::Hold { ttl_ms } = acquire.lease else { return invalid_field("lease") };
        let id = acquire.request;
        self.expire_request_if_due(id);
        self.grant_unblocked_waiters();
        let existing = self.tables.requests.get(&id).cloned();
        if let Some(record) = &existing {
            if self.is_body_mismatch(record, acquire) {
                return Outcome::Rejected(Rejection::BodyMismatch);
            }
            match &record.state {
                RequestState::Granted { .. } if !self.names_other_use(id, hold.token) => {
                    return self.renew_hold(id, ttl_ms);
                }
                RequestState::Ended { outcome, .. } if record.attempt == Attempt::MAX || outcome.token.is_some() => {
                    let attempt = if self.was_released_by_token(record) { record.attempt } else { Attempt::MAX };
                    self.record_hold_end(id, attempt, record.body.clone(), *outcome);
                    return Outcome::Ended(*outcome);
                }
                _ => {}
            }
        }
        let is_forgotten = existing.is_none() && hold.call.is_some_and(|call| call.is_resumed);
        if hold.token.is_some() || is_forgotten {
            // The hold has lost its locks, or may have been released (M139). It must not silently acquire them.
            let token = hold.token.unwrap_or(FencingToken(0));
            let reason = self.loss_reason_of_token(token);
            let name = acquire.locks.first().map_or_else(String::new, |lock| lock.name.clone());
            return Outcome::Rejected(Rejection::NotHeld { token, name, reason });
        }
        if let Some(record) = existing.as_ref().filter(|_| self.level >= LEVEL_HOLD_SEND_ORDER) {
            return self.handle_resent_hold(acquire, ttl_ms, record);
        }
        let attempt = match (acquire.attempt, existing) {
            (attempt, Some(record)) if attempt == 0 || matches!(acquire.wait, Wait::For { .. }) => {
                record.attempt.saturating_add(1).min(Attempt::MAX - 1)
            }
            (0, None) => 1,
            (attempt, _) => attempt,
        };
        if attempt == Attempt::MAX {
            return invalid_field("send");
        }
        self.acquire(&Acquire { attempt, ..acquire.clone() })
    }

    /// Returns whether a command that names `token` is meant for another use of the ID than the recorded one (M140).
    fn names_other_use(&self, id: RequestId, token: Option<FencingToken>) -> bool {
        let (Some(token), Some(record)) = (token, self.tables.requests.get(&id)) else { return false };
        let is_same_use = match &record.state {
            RequestState::Ended { outcome, .. } => outcome.token.is_some_and(|first| first <= token),
            // A token that a conversion has replaced still belongs to this use.
            RequestState::Granted { first_token } => {
                let lock_count = record.body.as_ref().map_or(0, |body| body.acquire.locks.len());
                (*first_token..first_token + lock_count as u64).contains(&token.0)
            }
            RequestState::Waiting(_) | RequestState::Denied { .. } | RequestState::Rejected { .. } => false,
        };
        self.level >= LEVEL_LOCK_CALLS && !is_same_use
    }

    fn loss_reason_of_token(&self, token: FencingToken) -> Option<LossReason> {
        self.tables.lost_grants.lock_of_token(token.0).and_then(|lock| self.loss_reason(lock, token.0))
    }

    /// Handles a repeated request for a hold that has not been granted. `attempt` carries the client's send number. A
    /// request with a lower number than the recorded one is stale and cannot change the outcome.
    fn handle_resent_hold(&mut self, acquire: &Acquire, ttl_ms: u64, record: &RequestRecord) -> Outcome {
        if let Some(rejection) = self.reject_if_cancelled(acquire.request) {
            return rejection;
        }
        if acquire.attempt == Attempt::MAX {
            return invalid_field("send");
        }
        let is_latest_send = acquire.attempt == 0 || acquire.attempt >= record.attempt;
        let newest = Acquire { attempt: acquire.attempt.max(record.attempt), ..acquire.clone() };
        let waiter_id = match (&record.state, is_latest_send) {
            (RequestState::Waiting(waiter_id), _) => *waiter_id,
            (RequestState::Ended { .. }, false) => {
                return Outcome::Rejected(Rejection::Superseded {
                    attempt: acquire.attempt,
                    latest_attempt: record.attempt,
                });
            }
            (RequestState::Ended { .. }, true) => return self.handle_new_acquire(&newest),
            (_, true) if acquire.attempt != record.attempt || acquire.wait != Wait::Try => {
                return self.handle_new_acquire(&newest);
            }
            _ => {
                // A repeated denial keeps the body, which may have been recorded at a level where its order matters.
                let repeated = self.acquire(&newest);
                if let Some(stored) = self.tables.requests.get_mut(&acquire.request) {
                    stored.body.clone_from(&record.body);
                }
                return repeated;
            }
        };
        let target = &self.tables.waiters[&waiter_id].claim.lease_target;
        if self.level >= LEVEL_LOWERED_LIMITS && matches!(target, LeaseTarget::Hold { ttl_ms: old } if *old == ttl_ms) {
            let limits = self.limits_of(&acquire.namespace);
            if matches!(acquire.wait, Wait::For { wait_ms } if is_invalid_wait(wait_ms, limits)) {
                return invalid_field("wait_ms");
            }
        } else if let Some(rejection) = self.reject_invalid_fields(&self.validate_acquire(&newest)) {
            return rejection;
        }
        if let Wait::For { wait_ms } = acquire.wait {
            self.tables
                .set_waiter_deadline(waiter_id, self.tables.waiters[&waiter_id].deadline.max(self.now + wait_ms));
        } else if is_latest_send {
            self.end_wait(waiter_id, LossReason::Cancelled, false);
            self.grant_unblocked_waiters();
            let held = self.deny_try_lock(&newest);
            self.tables.requests.get_mut(&acquire.request).expect("the request exists").body.clone_from(&record.body);
            return held;
        }
        if is_latest_send {
            self.tables.waiters.get_mut(&waiter_id).expect("the waiter exists").claim.lease_target =
                LeaseTarget::Hold { ttl_ms };
        }
        self.tables.set_request(acquire.request, RequestRecord { attempt: newest.attempt, ..record.clone() });
        self.update_low_water_mark(acquire.request.client, acquire.lowest_unanswered);
        self.queued_outcome(waiter_id)
    }

    fn renew_hold(&mut self, id: RequestId, ttl_ms: u64) -> Outcome {
        let renewal = RenewLease { lease: self.grant_outcome(id).lease, ttl_ms: Some(ttl_ms), exact_for_token: None };
        match self.renewal_failure(&renewal) {
            None => self.renew_one(&renewal),
            Some(RenewOutcome::TtlOutOfRange { .. }) => return invalid_field("ttl_ms"),
            Some(_) => return Outcome::Rejected(Rejection::Denied(DenialReason::NotOwner)),
        };
        Outcome::Granted(self.grant_outcome(id))
    }

    pub(crate) fn end_hold(&mut self, end: EndHold) -> Outcome {
        let id = end.request;
        if id.counter == 0 {
            return invalid_field("request_id.counter");
        }
        self.expire_request_if_due(id);
        self.grant_unblocked_waiters();
        if self.names_other_use(id, end.token) {
            let reason = end.token.and_then(|token| self.loss_reason_of_token(token));
            return Outcome::Released(vec![ReleaseOutcome { released: false, reason, still_held: false }]);
        }
        let existing = self.tables.requests.get(&id).cloned();
        let mut ended = EndedOutcome { reason: LossReason::Released, token: None };
        match existing.as_ref().map(|record| &record.state) {
            None => {
                if let Some(rejection) = self.check_request_capacity(id) {
                    return rejection;
                }
            }
            Some(RequestState::Waiting(waiter_id)) => self.end_wait(*waiter_id, LossReason::Released, false),
            Some(RequestState::Granted { first_token }) => {
                for token in self.tokens_of(id) {
                    let grant = self.tables.grants.get(&token);
                    let is_unused = grant.is_some_and(|grant| self.tables.leases[&grant.lease].needs_confirmation);
                    self.end_grant(token, if is_unused { LossReason::Cancelled } else { LossReason::Released }, "");
                }
                ended.token = Some(FencingToken(*first_token));
            }
            Some(RequestState::Ended { outcome: before, .. }) if before.token.is_some() => ended = *before,
            Some(RequestState::Ended { .. } | RequestState::Denied { .. } | RequestState::Rejected { .. }) => {}
        }
        let lost = existing.as_ref().filter(|record| self.was_released_by_token(record));
        let attempt = lost.map_or(Attempt::MAX, |record| record.attempt);
        let is_released = ended.reason == LossReason::Released && lost.is_none();
        let body = existing.and_then(|record| record.body);
        let was_requested = body.is_some() || self.level < LEVEL_HOLD_SEND_ORDER;
        self.record_hold_end(id, attempt, body, ended);
        let reason = (!is_released).then_some(ended.reason);
        Outcome::Released(vec![ReleaseOutcome { released: is_released && was_requested, reason, still_held: false }])
    }

    /// Only the record of such a hold never gets the maximum attempt number (M136).
    fn was_released_by_token(&self, record: &RequestRecord) -> bool {
        let RequestState::Ended { outcome, .. } = &record.state else { return false };
        let was_released = outcome.reason == LossReason::Released && outcome.token.is_some();
        self.level >= LEVEL_REPORTED_SUCCESS && was_released && record.attempt < Attempt::MAX
    }

    /// Records that a hold has ended. No later attempt can supersede a record with the maximum attempt number.
    fn record_hold_end(&mut self, id: RequestId, attempt: Attempt, body: Option<RequestBody>, outcome: EndedOutcome) {
        if self.low_water_mark_above(id).is_none() {
            let is_early = body.is_none() && self.level >= LEVEL_HOLD_SEND_ORDER;
            let retention_deadline =
                if is_early { self.long_retention_deadline(id) } else { self.retention_deadline() };
            let state = RequestState::Ended { outcome, retention_deadline };
            self.upsert_request(id, attempt, body, state);
        }
        self.update_low_water_mark(id.client, 0);
    }
}
