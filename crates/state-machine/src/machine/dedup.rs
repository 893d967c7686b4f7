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
//! [`REQUEST_RETENTION_MS`] of log time after their last use. A copy of the request that a node took before that use is refused
//! by then, because its `not_after` has passed.

use super::state::StateMachine;
use crate::containers::slots::SlotId;
use crate::tables::change_tracker::BodyHash;
use crate::tables::rows::{Grant, Request, RequestState};
use crate::validate::limit_reached;
use crate::{Acquire, Attempt, FencingToken, LeaseId, LogTime, LossReason, REQUEST_RETENTION_MS, Rejection, RequestId};

/// Up to so many counters are looked up one by one, because a client mostly goes on by one. For more, only the known
/// requests are visited.
const POINT_LOOKUPS_MAX: u64 = 4;

impl StateMachine {
    pub(super) fn retention_deadline(&self) -> LogTime {
        self.now().plus_ms(REQUEST_RETENTION_MS)
    }

    /// Refuses a new request id if there is no room to remember it.
    pub(super) fn check_request_capacity(&self, id: RequestId) -> Result<(), Rejection> {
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
    pub(super) fn update_low_water_mark(&mut self, client: u64, lowest_unanswered: u64) {
        let full = self.tables.instances().len() >= self.bounds.instances_max;
        if full && !self.tables.instances().contains_key(&client) {
            // The id is known, but the mark of its instance was forgotten. Its own record answers it.
            return;
        }
        let before = self.tables.upsert_instance(client, lowest_unanswered, self.retention_deadline());
        if lowest_unanswered > before {
            self.prune_requests(client, before, lowest_unanswered);
        }
    }

    /// Forgets requests that have ended and lie below a raised mark. It examines a bounded number of them for one
    /// command. The others are forgotten at their deadlines.
    fn prune_requests(&mut self, client: u64, from: u64, to: u64) {
        if to - from <= POINT_LOOKUPS_MAX {
            for counter in from..to {
                let existing = self.tables.requests().find(&RequestId { client, counter });
                if let Some(slot) = existing.filter(|slot| self.has_ended(*slot)) {
                    self.tables.remove_request(slot);
                }
            }
            return;
        }
        let candidates =
            self.tables.requests().slots_in_range(client, from, to).take(self.bounds.pruned_requests_per_command_max);
        let ended: Vec<SlotId> = candidates.filter(|slot| self.has_ended(*slot)).collect();
        ended.into_iter().for_each(|slot| self.tables.remove_request(slot));
    }

    fn has_ended(&self, slot: SlotId) -> bool {
        self.tables.requests().row(slot).value.retention_deadline().is_some()
    }

    /// The mark of its instance, if it says that this id was answered.
    pub(super) fn covering_low_water_mark(&self, id: RequestId) -> Option<u64> {
        let instance = self.tables.instances().value_at(self.tables.find_instance(id.client)?);
        (id.counter < instance.low_water_mark && self.now() <= instance.until).then_some(instance.low_water_mark)
    }

    /// Records that a wait or a grant has ended. If the mark covers the id, the request is forgotten.
    pub(super) fn end_request(&mut self, slot: SlotId, reason: LossReason, token: Option<FencingToken>) {
        let row = self.tables.requests().row(slot);
        let (id, &Request { attempt, body_hash, .. }) = (row.key, &row.value);
        if self.covering_low_water_mark(id).is_some() {
            self.tables.remove_request(slot);
        } else {
            let state = RequestState::ended(reason, token, self.retention_deadline());
            self.tables.update_request(slot, Request::new(attempt, body_hash, state));
        }
    }

    /// Records the end of a request that neither waits nor holds.
    pub(super) fn insert_tombstone(
        &mut self,
        id: RequestId,
        attempt: Attempt,
        body_hash: Option<BodyHash>,
        reason: LossReason,
        token: Option<FencingToken>,
    ) {
        let state = RequestState::ended(reason, token, self.retention_deadline());
        self.tables.upsert_request(id, Request::new(attempt, body_hash, state));
    }

    /// The grants that a request still has, in the order of the acquire.
    pub(super) fn live_grants(&self, id: RequestId) -> impl Iterator<Item = (FencingToken, &Grant)> + '_ {
        let slot = self.tables.requests().find(&id);
        let (first_token, lock_count) = match slot.map(|slot| &self.tables.requests().row(slot).value.state) {
            Some(RequestState::Granted { first_token, lock_count, .. }) => (first_token.0, u64::from(*lock_count)),
            _ => (0, 0),
        };
        (first_token..first_token + lock_count)
            .map(FencingToken)
            .filter_map(|token| self.tables.grants().get(&token).map(|grant| (token, grant)))
            .filter(move |(_, grant)| Some(grant.slots.request) == slot)
    }

    /// The lease that the grants of a request hang on.
    pub(super) fn granted_lease_of(&self, id: RequestId) -> Option<LeaseId> {
        self.live_grants(id).next().map(|(_, grant)| self.tables.lease_of(grant).key)
    }

    /// Stores what is known of the request now, and refreshes the mark of its client instance.
    pub(super) fn record_request(&mut self, acquire: &Acquire, request: Request) {
        self.tables.upsert_request(acquire.request, request);
        self.update_low_water_mark(acquire.request.client, acquire.lowest_unanswered);
    }
}
