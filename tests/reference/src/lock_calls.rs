//! Holds that nodes serve for `Lock` calls: `AbandonHolds`, and the expiry of unconfirmed grants (M137, M138).

use std::collections::BTreeSet;

use leasehold_state_machine::{
    ABANDONED_HOLDS_MAX, AbandonedHold, EndedOutcome, EventKind, LEVEL_LOCK_CALLS, LeaseId, LockCallId, LossReason,
    Outcome, RequestId, UNSERVED_MS_MAX,
};

use crate::rows::RequestState;
use crate::{Model, invalid_field};

impl Model {
    pub(crate) fn abandon_holds(&mut self, holds: &[AbandonedHold]) -> Outcome {
        if holds.len() > ABANDONED_HOLDS_MAX {
            return invalid_field("holds");
        }
        for &AbandonedHold { request, call } in holds {
            match (self.tables.requests.get(&request).map(|record| &record.state), call) {
                (Some(&RequestState::Waiting(waiter_id)), _) => self.abandon_wait(request, waiter_id),
                (Some(RequestState::Granted { .. }), Some(call)) => self.abandon_grant(request, call),
                _ => {}
            }
        }
        Outcome::Done
    }

    fn abandon_wait(&mut self, request: RequestId, waiter_id: u64) {
        let waiter = &self.tables.waiters[&waiter_id];
        if waiter.serving_node.is_some() && waiter.deadline > self.unserved_deadline() {
            let namespace = waiter.claim.namespace.clone();
            self.tables.set_waiter_deadline(waiter_id, self.unserved_deadline());
            self.emit(&namespace, EventKind::WaitAbandoned { request });
        }
    }

    fn abandon_grant(&mut self, request: RequestId, call: LockCallId) {
        let id = self.grant_outcome(request).lease;
        let deadline = self.tables.leases[&id].deadline.min(self.unserved_deadline());
        let lease = self.tables.leases.get_mut(&id).expect("the grant's lease exists");
        if lease.recipients == BTreeSet::from([Some(call)]) {
            lease.recipients.clear();
            lease.needs_confirmation = true;
            lease.renewal_count = 0;
            self.tables.set_lease_deadline(id, deadline);
        }
    }

    /// Returns the latest deadline of an abandoned hold or an unconfirmed grant.
    pub(crate) fn unserved_deadline(&self) -> u64 {
        self.now + UNSERVED_MS_MAX
    }

    /// Ends an overdue lease. An unconfirmed grant of a hold is cancelled, and its hold can queue again.
    pub(crate) fn expire_lease(&mut self, id: LeaseId) {
        let lease = &self.tables.leases[&id];
        if !(lease.is_hold && lease.needs_confirmation && self.level >= LEVEL_LOCK_CALLS) {
            return self.end_lease(id, LossReason::Expired);
        }
        let request = self.tables.grants[lease.grants.first().expect("a hold's lease has a grant")].request;
        self.end_lease(id, LossReason::Cancelled);
        self.record_request_end(request, EndedOutcome { reason: LossReason::Expired, token: None });
    }

    /// Returns the waits that a cleanup for this node must abandon, in the order of their IDs.
    #[must_use]
    pub fn holds_served_by(&self, node: u64) -> Vec<RequestId> {
        let waiters = self.tables.waiters.values().filter(|waiter| waiter.serving_node == Some(node));
        let lasting = waiters.filter(|waiter| waiter.deadline > self.unserved_deadline());
        lasting.map(|waiter| waiter.claim.request).collect::<BTreeSet<_>>().into_iter().collect()
    }
}
