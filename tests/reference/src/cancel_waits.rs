//! `CancelWaits`, and the rejection that it leaves (M150, M151).

use leasehold_state_machine::{CancelWaits, LossReason, Outcome, Rejection, RequestId};

use crate::Model;
use crate::rows::RequestState;
use crate::validate::{InvalidFields, is_invalid_text};

impl Model {
    pub(crate) fn cancel_waits(&mut self, cancel: &CancelWaits) -> Outcome {
        let mut fields = InvalidFields::default();
        fields.add_if(is_invalid_text(&cancel.namespace, usize::MAX), "namespace");
        fields.add_if(is_invalid_text(&cancel.name, usize::MAX), "name");
        fields.add_if(!(1..=1_024).contains(&cancel.requests.len()), "requests");
        if let Some(rejection) = self.reject_invalid_fields(&fields) {
            return rejection;
        }
        let rejection = Rejection::WaitCancelled { name: cancel.name.clone(), by: self.principal_name() };
        for &id in &cancel.requests {
            if let Some(waiter_id) = self.waiter_to_cancel(cancel, id) {
                self.end_wait(waiter_id, LossReason::Cancelled, false);
                self.record_cancelled_wait(id, rejection.clone());
            }
        }
        Outcome::WaitsCancelled(cancel.requests.iter().filter_map(|id| self.cancellation_of(*id)).count() as u32)
    }

    /// Returns the waiter of a request if it is queued for the lock that `cancel` names.
    pub(crate) fn waiter_to_cancel(&self, cancel: &CancelWaits, id: RequestId) -> Option<u64> {
        let key = (cancel.namespace.clone(), cancel.name.clone());
        self.tables.queue(&key).find(|(_, waiter)| waiter.claim.request == id).map(|(waiter_id, _)| waiter_id)
    }

    pub(crate) fn cancellation_of(&self, id: RequestId) -> Option<&Rejection> {
        match &self.tables.requests.get(&id)?.state {
            RequestState::Rejected { outcome: Outcome::Rejected(found @ Rejection::WaitCancelled { .. }), .. } => {
                Some(found)
            }
            _ => None,
        }
    }

    /// Returns the outcome of any attempt of a request whose wait was cancelled.
    pub(crate) fn reject_if_cancelled(&mut self, id: RequestId) -> Option<Outcome> {
        let rejection = self.cancellation_of(id)?.clone();
        self.record_cancelled_wait(id, rejection.clone());
        Some(Outcome::Rejected(rejection))
    }

    fn record_cancelled_wait(&mut self, id: RequestId, rejection: Rejection) {
        let (outcome, retention_deadline) = (Outcome::Rejected(rejection), self.long_retention_deadline(id));
        self.tables.set_request_state(id, RequestState::Rejected { outcome, retention_deadline });
    }
}
