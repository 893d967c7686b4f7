//! `CancelAcquire` ends an attempt and all earlier ones. `AbandonAcquire` ends a wait or grant only if no other call
//! may rely on it.

use leasehold_state_machine::{
    AbandonAcquire, CancelAcquire, CancelOutcome, EndedOutcome, FencingToken, LossReason, Outcome, RequestId,
};

use crate::rows::RequestState;
use crate::{Model, invalid_field};

impl Model {
    pub(crate) fn cancel(&mut self, cancel: CancelAcquire) -> Outcome {
        let CancelAcquire { request: id, attempt, unless_renewed } = cancel;
        if id.counter == 0 {
            return invalid_field("request_id.counter");
        }
        if attempt == 0 {
            return invalid_field("attempt");
        }
        self.expire_request_if_due(id);
        let cancelled_without_grant = EndedOutcome { reason: LossReason::Cancelled, token: None };
        let Some(record) = self.tables.requests.get(&id).cloned() else {
            if self.low_water_mark_above(id).is_none() {
                if let Some(rejection) = self.check_request_capacity(id) {
                    return rejection;
                }
                self.upsert_request(id, attempt, None, self.ended_state(cancelled_without_grant));
            }
            self.update_low_water_mark(id.client, 0);
            return Outcome::Cancelled(CancelOutcome::NotFound);
        };
        if self.cancellation_of(id).is_some() {
            return Outcome::Cancelled(CancelOutcome::NotFound);
        }
        if attempt < record.attempt {
            return Outcome::Cancelled(CancelOutcome::Superseded);
        }
        self.update_low_water_mark(id.client, 0);
        let (cancelled, outcome) = match record.state {
            RequestState::Waiting(waiter_id) => {
                self.end_wait(waiter_id, LossReason::Cancelled, false);
                (CancelOutcome::LeftQueue, cancelled_without_grant)
            }
            RequestState::Granted { first_token } => {
                if let Some(kept_outcome) = self.outcome_if_grant_kept(id, first_token, unless_renewed) {
                    return Outcome::Cancelled(kept_outcome);
                }
                for token in self.tokens_of(id) {
                    self.end_grant(token, LossReason::Cancelled, "");
                }
                let token = Some(FencingToken(first_token));
                (CancelOutcome::GrantReleased, EndedOutcome { token, ..cancelled_without_grant })
            }
            RequestState::Ended { outcome, .. } if outcome.token.is_some() => (CancelOutcome::NotFound, outcome),
            RequestState::Ended { .. } | RequestState::Denied { .. } | RequestState::Rejected { .. } => {
                (CancelOutcome::NotFound, cancelled_without_grant)
            }
        };
        if self.low_water_mark_above(id).is_none() {
            self.upsert_request(id, attempt, record.body, self.ended_state(outcome));
        }
        Outcome::Cancelled(cancelled)
    }

    /// Ends the wait or grant of an aborted call. Does nothing if the request was resent, because the client may have
    /// received a response to the other send.
    pub(crate) fn abandon(&mut self, abandon: AbandonAcquire) -> Outcome {
        let AbandonAcquire { request, attempt } = abandon;
        self.expire_request_if_due(request);
        match self.tables.requests.get(&request) {
            None => Outcome::Cancelled(CancelOutcome::NotFound),
            Some(record) if record.was_resent || record.attempt != attempt => {
                Outcome::Cancelled(CancelOutcome::Superseded)
            }
            Some(_) => self.cancel(CancelAcquire { request, attempt, unless_renewed: true }),
        }
    }

    /// Returns `Kept` if a cancel must not release the grant. A granted conversion is kept because the lock was already
    /// held. With `unless_renewed`, a grant is also kept if its dedicated lease was renewed.
    fn outcome_if_grant_kept(&self, id: RequestId, first_token: u64, unless_renewed: bool) -> Option<CancelOutcome> {
        let token = if self.tables.grants.get(&first_token).is_some_and(|grant| grant.is_converted) {
            first_token
        } else {
            let held = *self.tokens_of(id).first()?;
            let lease = &self.tables.leases[&self.tables.grants[&held].lease];
            (unless_renewed && lease.renewal_count > 0 && lease.session.is_none()).then_some(held)?
        };
        Some(CancelOutcome::Kept { token: FencingToken(token), mode: self.tables.grants[&token].mode })
    }
}
