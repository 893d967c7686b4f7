//! Queues acquires.
//!
//! Every wait ends after `wait_ms_max`, also under a session, and its client arms it again. A blocked request for
//! several locks keeps all of them idle, so all requests have the same bound.

use super::claim::wanted;
use super::state::StateMachine;
use crate::tables::keys::WaiterId;
use crate::tables::ledger::{BodyHash, Stamp};
use crate::tables::rows::{Claim, RememberedRefusal, Request, RequestState, Waiter, Wanted};
use crate::validate::limit_reached;
use crate::{Acquire, EventKind, LossReason, Outcome, Queued, Refusal, Wait};

impl StateMachine {
    /// Queues the request, unless a queue is full or the wait would close a cycle.
    pub(super) fn start_wait(&mut self, acquire: &Acquire, claim: Claim, body: BodyHash) -> Result<Outcome, Refusal> {
        let waiters_max = self.tables.limits(&acquire.namespace).waiters_per_lock_max;
        if self.longest_queue(&claim.wanted) >= waiters_max {
            let refusal = limit_reached("waiters_per_lock_max", u64::from(waiters_max));
            return self.remember_refusal(acquire, Some(body), RememberedRefusal::Refused(refusal));
        }
        if let Some(deadlock) = self.tables.deadlock(&claim, &mut self.search_steps_left) {
            return self.remember_refusal(acquire, Some(body), RememberedRefusal::Deadlock(deadlock));
        }
        Ok(self.enqueue(acquire, claim, body))
    }

    fn enqueue(&mut self, acquire: &Acquire, mut claim: Claim, body: BodyHash) -> Outcome {
        for wanted in &mut claim.wanted {
            wanted.lock = self.tables.intern_lock(wanted.lock.clone());
        }
        let Wait::For { wait_ms } = acquire.wait else { unreachable!("a try does not queue") };
        let since = self.now();
        let deadline = since.plus_ms(wait_ms);
        let ahead = if claim.converts().is_some() { 0 } else { self.longest_queue(&claim.wanted) };
        let id = WaiterId(self.tables.header().next_waiter);
        self.tables.header_mut().next_waiter += 1;
        self.tables.insert_waiter(id, Waiter { claim, since, deadline, stamp: Stamp::default() });
        if let Some(caller) = self.taker() {
            self.tables.put_waiter_owner(id, caller);
        }
        let state = RequestState::Waiting { waiter: id, asked_again: false };
        self.record_request(acquire, Request::new(acquire.attempt, Some(body), state));
        self.emit_queued(acquire, id);
        Outcome::Queued(Queued { ahead, deadline })
    }

    /// Ends a wait because its client now only tries.
    pub(super) fn leave_queue(&mut self, acquire: &Acquire, body: Option<BodyHash>, waiter: WaiterId) -> Outcome {
        self.end_waiter(waiter, LossReason::Cancelled, false);
        self.hand_over();
        let state = RequestState::Held { until: self.remember_until() };
        self.record_request(acquire, Request::new(acquire.attempt, body, state));
        Outcome::Held(self.held_answer(acquire, &wanted(acquire)))
    }

    /// The length of the longest queue of these locks.
    fn longest_queue(&self, wanted: &[Wanted]) -> u32 {
        let waiters = |wanted: &Wanted| self.tables.locks().get(&wanted.lock).map_or(0, |lock| lock.waiter_count());
        wanted.iter().map(waiters).max().map_or(0, |length| u32::try_from(length).unwrap_or(u32::MAX))
    }

    pub(super) fn emit_queued(&mut self, acquire: &Acquire, waiter: WaiterId) {
        let claim = &self.tables.waiters().get(&waiter).expect("a request that queues has a waiter").claim;
        let kind = EventKind::Queued {
            request: acquire.request,
            attempt: acquire.attempt,
            locks: acquire.locks.clone(),
            owner: self.tables.owner_of(claim),
            lease: self.tables.lease_of_claim(claim),
        };
        let namespace = claim.namespace.clone();
        self.emit(namespace, kind);
    }
}
