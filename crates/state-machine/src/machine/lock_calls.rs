//! Holds that nodes serve for `Lock` calls (RULES.md, M137 to M139).
//!
//! A caller may repeat its `Lock` on any node, so several calls can serve one hold, and any of them can break off.
//! Node 1 may clean up after its call just when node 2 returns the grant of the same hold. The invariant is that **no
//! cleanup shortens a grant that any call has returned or will return.** It rests on three facts:
//!
//! 1. A call returns a grant only as the outcome of its own command. A grant from the queue therefore needs a second
//!    command, its confirmation.
//! 2. A lease has a sole call only while no other command has had the grant as its outcome.
//! 3. Only the call itself reports that it has ended without returning the grant.
//!
//! Cleanup also never ends anything itself. It only moves a deadline closer, and the next request of any call moves it
//! back. A cleanup that is late or mistaken thus costs a live caller one more command, and nothing else.

use std::collections::BTreeSet;

use super::state::StateMachine;
use crate::containers::slab::SlotId;
use crate::tables::rows::RenewalState;
use crate::validate::invalid_field;
use crate::{
    ABANDONED_HOLDS_MAX, AbandonedHold, EventKind, LEVEL_LOCK_CALLS, LeaseId, LockCall, LogTime, Outcome, Rejection,
    RequestId, UNSERVED_MS_MAX,
};

impl StateMachine {
    /// Returns whether no call but this one can have returned a grant of the hold. Must be read before the call's
    /// command is applied.
    pub(super) fn is_sole_call(&self, id: RequestId, call: LockCall) -> bool {
        self.lease_slot_of_request(id).is_none_or(|slot| {
            let lease = self.tables.leases().value_at(slot);
            lease.renewal_state == RenewalState::UNCONFIRMED_HOLD || self.tables.sole_call(slot) == Some(call.id)
        })
    }

    /// Records who serves a hold, after a command with this outcome. `is_sole` is the result of `is_sole_call`.
    pub(super) fn record_call(&mut self, id: RequestId, call: Option<LockCall>, is_sole: bool, outcome: &Outcome) {
        match (outcome, call) {
            (Outcome::Granted(_), Some(call)) if is_sole => {
                let lease = self.lease_slot_of_request(id).expect("a granted request has a grant");
                self.tables.set_sole_call(lease, call.id);
            }
            (Outcome::Queued(_), _) => {
                let waiter = self.tables.requests().waiter_of(&id).expect("the hold is queued");
                self.tables.set_serving_node(waiter, call.map(|call| call.node.into()));
            }
            _ => {}
        }
    }

    /// Lets each hold expire soon, unless it is repeated (M138).
    pub(super) fn abandon_holds(&mut self, holds: &[AbandonedHold]) -> Result<Outcome, Rejection> {
        if holds.len() > ABANDONED_HOLDS_MAX {
            return Err(invalid_field("holds", format!("must have at most {ABANDONED_HOLDS_MAX} elements")));
        }
        holds.iter().for_each(|hold| self.abandon_hold(*hold));
        Ok(Outcome::Done)
    }

    fn abandon_hold(&mut self, AbandonedHold { request, call }: AbandonedHold) {
        if let Some(slot) = self.lease_slot_of_request(request) {
            let deadline = self.tables.leases().value_at(slot).deadline;
            if call.is_some() && self.tables.sole_call(slot) == call {
                self.tables.unconfirm_lease(slot, self.limit_while_unserved(deadline));
            }
            return;
        }
        let Some(id) = self.tables.requests().waiter_of(&request) else { return };
        let waiter = self.tables.waiters().get(&id).expect("a queued request has a waiter");
        let (deadline, namespace) = (self.limit_while_unserved(waiter.deadline), waiter.claim.namespace.clone());
        // A client that repeats its hold itself was promised the whole wait.
        if waiter.serving_node.is_some() && deadline < waiter.deadline {
            self.tables.set_waiter_deadline(id, deadline);
            self.emit_event(namespace, EventKind::WaitAbandoned { request });
        }
    }

    /// Returns the deadline of a wait or a grant that no call is known to serve.
    pub(super) fn limit_while_unserved(&self, deadline: LogTime) -> LogTime {
        deadline.min(self.now().plus_ms(UNSERVED_MS_MAX))
    }

    /// Returns the hold of a lease if its expiry must leave no trace, because no node has returned its grant (M137).
    pub(super) fn unconfirmed_request(&self, lease: LeaseId) -> Option<RequestId> {
        let lease = self.tables.leases().get(&lease)?;
        if lease.renewal_state != RenewalState::UNCONFIRMED_HOLD || self.level() < LEVEL_LOCK_CALLS {
            return None;
        }
        let grant = self.tables.grants().get(lease.grants.as_slice().first()?)?;
        Some(self.tables.requests().row(grant.slots.request).key)
    }

    fn lease_slot_of_request(&self, id: RequestId) -> Option<SlotId> {
        self.live_grants(id).next().map(|(_, grant)| grant.slots.lease)
    }

    /// Returns the nodes that serve the `Lock` calls of queued holds. Not used by `apply`.
    #[must_use]
    pub fn serving_nodes(&self) -> BTreeSet<u64> {
        let mut nodes = BTreeSet::new();
        nodes.extend(self.tables.waiters().iter_unordered().filter_map(|(_, waiter)| waiter.serving_node));
        nodes
    }

    /// Returns the queued holds whose latest request came from a `Lock` call on `node`, and that are not
    /// about to expire anyway. Not used by `apply`.
    #[must_use]
    pub fn holds_served_by(&self, node: u64) -> Vec<RequestId> {
        let waiters = self.tables.waiters().iter_unordered().map(|(_, waiter)| waiter);
        let served = waiters.filter(|waiter| {
            waiter.serving_node == Some(node) && self.limit_while_unserved(waiter.deadline) < waiter.deadline
        });
        let mut holds: Vec<_> = served.map(|waiter| waiter.claim.request).collect();
        holds.sort_unstable();
        holds
    }
}
