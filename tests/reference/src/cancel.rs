//! `CancelAcquire` ends an attempt and those before it. `AbandonAcquire` ends only what no other call may count on.

use leasehold_state_machine::{
    AbandonAcquire, CancelAcquire, Cancelled, Ended, FencingToken, LossReason, Outcome, RequestId,
};

use crate::rows::RequestState;
use crate::{Model, invalid};

impl Model {
    pub(crate) fn cancel(&mut self, cancel: CancelAcquire) -> Outcome {
        let CancelAcquire { request: id, attempt, unless_renewed } = cancel;
        if id.counter == 0 {
            return invalid("request_id.counter");
        }
        if attempt == 0 {
            return invalid("attempt");
        }
        self.touch_request(id);
        let nothing = Ended { reason: LossReason::Cancelled, token: None };
        let Some(record) = self.tables.records.get(&id).cloned() else {
            if self.mark_above(id).is_none() {
                if let Some(refused) = self.no_room(id) {
                    return refused;
                }
                let state = RequestState::Ended { ended: nothing, until: self.remember_until() };
                self.put_record(id, attempt, None, state);
            }
            self.refresh_mark(id.client, 0);
            return Outcome::Cancelled(Cancelled::NotFound);
        };
        if attempt < record.attempt {
            return Outcome::Cancelled(Cancelled::Superseded);
        }
        self.refresh_mark(id.client, 0);
        let (cancelled, ended) = match record.state {
            RequestState::Waiting(number) => {
                self.end_wait(number, LossReason::Cancelled, false);
                (Cancelled::LeftQueue, nothing)
            }
            RequestState::Granted { first } => {
                if let Some(kept) = self.kept(id, first, unless_renewed) {
                    return Outcome::Cancelled(kept);
                }
                for token in self.tokens_of(id) {
                    self.end_grant(token, LossReason::Cancelled, "");
                }
                (Cancelled::UndidGrant, Ended { token: Some(FencingToken(first)), ..nothing })
            }
            RequestState::Ended { ended, .. } if ended.token.is_some() => (Cancelled::NotFound, ended),
            RequestState::Ended { .. } | RequestState::Held { .. } | RequestState::Refused { .. } => {
                (Cancelled::NotFound, nothing)
            }
        };
        if self.mark_above(id).is_none() {
            let state = RequestState::Ended { ended, until: self.remember_until() };
            self.put_record(id, attempt, record.body, state);
        }
        Outcome::Cancelled(cancelled)
    }

    /// The call of this attempt broke off. Another send of the request may have its answer.
    pub(crate) fn abandon(&mut self, abandon: AbandonAcquire) -> Outcome {
        let AbandonAcquire { request, attempt } = abandon;
        self.touch_request(request);
        match self.tables.records.get(&request) {
            None => Outcome::Cancelled(Cancelled::NotFound),
            Some(record) if record.again || record.attempt != attempt => Outcome::Cancelled(Cancelled::Superseded),
            Some(_) => self.cancel(CancelAcquire { request, attempt, unless_renewed: true }),
        }
    }

    /// A granted convert is kept, because the lock was held before it. So is a renewed lease, if the command asks for
    /// that.
    fn kept(&self, id: RequestId, first: u64, unless_renewed: bool) -> Option<Cancelled> {
        let token = if self.tables.grants.get(&first).is_some_and(|grant| grant.converted) {
            first
        } else {
            let held = *self.tokens_of(id).first()?;
            let lease = &self.tables.leases[&self.tables.grants[&held].lease];
            (unless_renewed && lease.renewals > 0 && lease.session.is_none()).then_some(held)?
        };
        Some(Cancelled::Kept { token: FencingToken(token), mode: self.tables.grants[&token].mode })
    }
}
