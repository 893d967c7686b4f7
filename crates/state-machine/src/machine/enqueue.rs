//! Queues acquires.
//!
//! Every wait times out within `wait_ms_max`, even under a session, and the client must re-arm it. The same bound
//! applies to all requests because a blocked request for several locks keeps all of them idle.

use super::claim::requested_locks;
use super::state::StateMachine;
use crate::tables::change_tracker::{BodyHash, DirtyState};
use crate::tables::keys::WaiterId;
use crate::tables::rows::{Claim, RecordedRejection, Request, RequestState, RequestedLock, Waiter};
use crate::validate::limit_reached;
use crate::{Acquire, EventKind, LossReason, Outcome, QueueOutcome, Rejection, Wait};

impl StateMachine {
    /// Queues the request, unless a queue is full or the wait would close a cycle.
    pub(super) fn start_wait(&mut self, acquire: &Acquire, claim: Claim, hash: BodyHash) -> Result<Outcome, Rejection> {
        let waiters_max = self.tables.limits(&acquire.namespace).waiters_per_lock_max;
        let queue_len = self.longest_queue_len(&claim.locks);
        if queue_len >= waiters_max {
            let rejection = limit_reached("waiters_per_lock_max", u64::from(waiters_max));
            return self.record_rejection(acquire, Some(hash), RecordedRejection::Rejected(rejection));
        }
        if let Some(deadlock) = self.tables.find_deadlock(&claim, &mut self.deadlock_steps_left) {
            return self.record_rejection(acquire, Some(hash), RecordedRejection::Deadlock(deadlock));
        }
        Ok(self.enqueue(acquire, claim, hash, queue_len))
    }

    fn enqueue(&mut self, acquire: &Acquire, mut claim: Claim, body_hash: BodyHash, queue_len: u32) -> Outcome {
        for requested in &mut claim.locks {
            requested.lock = self.tables.intern_lock(requested.lock.clone());
        }
        let Wait::For { wait_ms } = acquire.wait else { unreachable!("a try-lock never queues") };
        let queued_at = self.now();
        let deadline = queued_at.plus_ms(wait_ms);
        let id = WaiterId(self.tables.header().next_waiter);
        let ahead = match claim.converted_token() {
            Some(_) => 0,
            None if self.tables.may_overtake(&claim) => self.count_ahead(id, &claim),
            None => queue_len,
        };
        self.tables.header_mut().next_waiter += 1;
        let waiter = Waiter { claim, queued_at, deadline, serving_node: None, dirty_state: DirtyState::default() };
        self.tables.insert_waiter(id, waiter);
        if let Some(principal_id) = self.acquiring_principal() {
            self.tables.set_waiter_owner(id, principal_id);
        }
        let state = RequestState::Waiting { waiter: id, resent: false };
        self.record_request(acquire, Request::new(acquire.attempt, Some(body_hash), state));
        self.emit_queued(acquire, id);
        Outcome::Queued(QueueOutcome { ahead, deadline })
    }

    /// Removes a request from the queue because its latest attempt is a try-lock.
    pub(super) fn leave_queue(&mut self, acquire: &Acquire, body_hash: Option<BodyHash>, waiter: WaiterId) -> Outcome {
        self.end_waiter(waiter, LossReason::Cancelled, false);
        self.grant_freed_locks();
        let state = RequestState::TryLockDenied { until: self.retention_deadline() };
        self.record_request(acquire, Request::new(acquire.attempt, body_hash, state));
        Outcome::Held(self.held_outcome(acquire, &requested_locks(acquire)))
    }

    fn longest_queue_len(&self, requested: &[RequestedLock]) -> u32 {
        let waiters =
            |requested: &RequestedLock| self.tables.locks().get(&requested.lock).map_or(0, |lock| lock.waiter_count());
        requested.iter().map(waiters).max().map_or(0, |length| u32::try_from(length).unwrap_or(u32::MAX))
    }

    pub(super) fn emit_queued(&mut self, acquire: &Acquire, waiter: WaiterId) {
        let claim = &self.tables.waiters().get(&waiter).expect("a queued request has a waiter").claim;
        let locks = acquire.locks.clone();
        let (owner, lease) = (self.tables.owner_of(claim), self.tables.lease_of_claim(claim));
        let kind = EventKind::Queued { request: acquire.request, attempt: acquire.attempt, locks, owner, lease };
        let namespace = claim.namespace.clone();
        self.emit_event(namespace, kind);
    }
}
