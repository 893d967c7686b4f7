//! What is remembered of requests, and for how long.
//!
//! There is no table of answers. A repeated request is answered from what its id points at: a waiter, grants, or a
//! record of how these ended.
//!
//! A refusal that could turn out differently later is recorded too: held, a limit, a session that is not open, another
//! limit of permits, a deadlock. Otherwise a delayed earlier attempt could be granted after the caller was told no. (If
//! these tables themselves are full, a new id cannot be recorded.) Of a deadlock only two steps are recorded, because a
//! cycle can name 64 requests, and the record lasts long.
//!
//! Ids below the mark of their client instance are refused because of the mark alone. Records and marks are forgotten
//! [`REMEMBER_MS`] of log time after their last use. A copy of the request that a node took before that use is refused
//! by then, because its `not_after` has passed.

use super::state::StateMachine;
use crate::containers::slots::SlotId;
use crate::tables::ledger::BodyHash;
use crate::tables::rows::{Grant, Request, RequestState};
use crate::validate::limit_reached;
use crate::{Acquire, Attempt, FencingToken, LeaseId, LogTime, LossReason, REMEMBER_MS, Refusal, RequestId};

/// Up to so many counters are looked up one by one, because a client mostly goes on by one. For more, only the known
/// requests are visited.
const LOOKED_UP_MAX: u64 = 4;

impl StateMachine {
    pub(super) fn remember_until(&self) -> LogTime {
        self.now().plus_ms(REMEMBER_MS)
    }

    /// Refuses a new request id if there is no room to remember it.
    pub(super) fn check_room_for(&self, id: RequestId) -> Result<(), Refusal> {
        let (instances_max, requests_max) = (self.bounds.instances_max, self.bounds.requests_max);
        let full = self.tables.instances().len() >= instances_max || self.tables.requests().len() >= requests_max;
        if !full || self.tables.requests().contains_key(&id) {
            return Ok(());
        }
        if !self.tables.instances().contains_key(&id.client) && self.tables.instances().len() >= instances_max {
            return Err(limit_reached("instances_max", instances_max as u64));
        }
        if self.tables.requests().len() >= requests_max {
            return Err(limit_reached("requests_max", requests_max as u64));
        }
        Ok(())
    }

    /// Keeps the mark of a client instance for longer, and raises it to `lowest_unanswered`. Records of requests below
    /// it are no longer needed.
    pub(super) fn refresh_mark(&mut self, client: u64, lowest_unanswered: u64) {
        let full = self.tables.instances().len() >= self.bounds.instances_max;
        if full && !self.tables.instances().contains_key(&client) {
            // The id is known, but the mark of its instance was forgotten. Its own record answers it.
            return;
        }
        let before = self.tables.put_instance(client, lowest_unanswered, self.remember_until());
        if lowest_unanswered > before {
            self.forget_between(client, before, lowest_unanswered);
        }
    }

    /// Forgets requests that have ended and lie below a raised mark. It examines a bounded number of them for one
    /// command. The others are forgotten at their deadlines.
    fn forget_between(&mut self, client: u64, from: u64, to: u64) {
        if to - from <= LOOKED_UP_MAX {
            for counter in from..to {
                let known = self.tables.requests().find(&RequestId { client, counter });
                if let Some(at) = known.filter(|at| self.has_ended(*at)) {
                    self.tables.remove_request(at);
                }
            }
            return;
        }
        let first = self.tables.requests().between(client, from, to).take(self.bounds.forgotten_per_command_max);
        let ended: Vec<SlotId> = first.filter(|at| self.has_ended(*at)).collect();
        ended.into_iter().for_each(|at| self.tables.remove_request(at));
    }

    fn has_ended(&self, at: SlotId) -> bool {
        self.tables.requests().row(at).value.forget_after().is_some()
    }

    /// The mark of its instance, if it says that this id was answered.
    pub(super) fn answered_mark(&self, id: RequestId) -> Option<u64> {
        let instance = self.tables.instances().at(self.tables.find_instance(id.client)?);
        (id.counter < instance.mark && self.now() <= instance.until).then_some(instance.mark)
    }

    /// Records that a wait or a grant has ended. If the mark covers the id, the request is forgotten.
    pub(super) fn end_request(&mut self, at: SlotId, reason: LossReason, token: Option<FencingToken>) {
        let row = self.tables.requests().row(at);
        let (id, &Request { attempt, body, .. }) = (row.key, &row.value);
        if self.answered_mark(id).is_some() {
            self.tables.remove_request(at);
        } else {
            let state = RequestState::ended(reason, token, self.remember_until());
            self.tables.change_request(at, Request::new(attempt, body, state));
        }
    }

    /// Records the end of a request that neither waits nor holds.
    pub(super) fn put_tombstone(
        &mut self,
        id: RequestId,
        attempt: Attempt,
        body: Option<BodyHash>,
        reason: LossReason,
        token: Option<FencingToken>,
    ) {
        let state = RequestState::ended(reason, token, self.remember_until());
        self.tables.put_request(id, Request::new(attempt, body, state));
    }

    /// The grants that a request still has, in the order of the acquire.
    pub(super) fn live_grants(&self, id: RequestId) -> impl Iterator<Item = (FencingToken, &Grant)> + '_ {
        let at = self.tables.requests().find(&id);
        let (first, locks) = match at.map(|at| &self.tables.requests().row(at).value.state) {
            Some(RequestState::Granted { first, locks, .. }) => (first.0, u64::from(*locks)),
            _ => (0, 0),
        };
        (first..first + locks)
            .map(FencingToken)
            .filter_map(|token| self.tables.grants().get(&token).map(|grant| (token, grant)))
            .filter(move |(_, grant)| Some(grant.places.request) == at)
    }

    /// The lease that the grants of a request hang on.
    pub(super) fn lease_of(&self, id: RequestId) -> Option<LeaseId> {
        self.live_grants(id).next().map(|(_, grant)| self.tables.lease_of(grant).key)
    }

    /// Stores what is known of the request now, and refreshes the mark of its client instance.
    pub(super) fn record_request(&mut self, acquire: &Acquire, request: Request) {
        self.tables.put_request(acquire.request, request);
        self.refresh_mark(acquire.request.client, acquire.lowest_unanswered);
    }
}
