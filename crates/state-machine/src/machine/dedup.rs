//! Request deduplication: what is recorded about each request, and for how long.
//!
//! There is no response cache. The outcome of a repeated request is derived from what its id refers to: a waiter,
//! grants, or a record of how they ended.
//!
//! Rejections that could turn out differently later are also recorded: a held lock, a capacity limit, a session that is
//! not open, a conflicting permit limit, or a deadlock. Otherwise a delayed earlier attempt could be granted after the
//! client had received a rejection. (A new id cannot be recorded if the deduplication tables themselves are full.) Only
//! two steps of a deadlock are recorded, because a cycle can involve 64 requests and the record is long-lived.
//!
//! Ids below their client instance's low-water mark are rejected based on the mark alone. Records and marks are removed
//! [`REQUEST_RETENTION_MS`] of log time after their last use. By then, any copy of the request that a node received
//! before that use is rejected because its `not_after` has passed.

use super::state::StateMachine;
use crate::containers::slab::SlotId;
use crate::tables::change_tracker::BodyHash;
use crate::tables::rows::{Grant, Request, RequestState};
use crate::validate::limit_reached;
use crate::{
    Acquire, Attempt, EARLY_RELEASE_CAPACITY_DIVISOR, EARLY_RELEASE_RETENTION_MS, FencingToken, LeaseId, LogTime,
    LossReason, REQUEST_RETENTION_MS, Rejection, RequestId,
};

/// The maximum number of request counters that `prune_requests` looks up one by one. A client usually advances its
/// low-water mark by one. Larger ranges are pruned by iterating over the recorded requests.
const POINT_LOOKUPS_MAX: u64 = 4;

impl StateMachine {
    pub(super) fn retention_deadline(&self) -> LogTime {
        self.now().plus_ms(REQUEST_RETENTION_MS)
    }

    /// Returns how long to retain the record of a request whose client has not learned of its end: a hold that was
    /// released before any of its acquires arrived (M97), or a cancelled wait (M151).
    pub(super) fn long_retention_deadline(&self, id: RequestId) -> LogTime {
        if self.tables.requests().len() < self.bounds.requests_max / EARLY_RELEASE_CAPACITY_DIVISOR {
            return self.now().plus_ms(EARLY_RELEASE_RETENTION_MS);
        }
        let current_deadline = self.tables.requests().get(&id).and_then(Request::retention_deadline);
        current_deadline.unwrap_or(LogTime(0)).max(self.retention_deadline())
    }

    /// Rejects a new request id if there is no capacity left to record it.
    pub(super) fn check_request_capacity(&self, id: RequestId) -> Result<(), Rejection> {
        let (instances_max, requests_max) = (self.bounds.instances_max, self.bounds.requests_max);
        let requests = self.tables.requests();
        let full = requests.instance_count() >= instances_max || requests.len() >= requests_max;
        if !full || requests.contains_key(&id) {
            return Ok(());
        }
        if requests.instance(id.client).is_none() && requests.instance_count() >= instances_max {
            return Err(limit_reached("instances_max", instances_max as u64));
        }
        if requests.len() >= requests_max {
            return Err(limit_reached("requests_max", requests_max as u64));
        }
        Ok(())
    }

    /// Extends the retention of a client instance's low-water mark and raises the mark to `lowest_unanswered`. Prunes
    /// the records of ended requests below it.
    pub(super) fn update_low_water_mark(&mut self, client: u64, lowest_unanswered: u64) {
        let full = self.tables.requests().instance_count() >= self.bounds.instances_max;
        if full && self.tables.requests().instance(client).is_none() {
            // The client's low-water mark has expired, and there is no room for a new one. The request's own record
            // still exists and is enough to deduplicate it.
            return;
        }
        let before = self.tables.upsert_instance(client, lowest_unanswered, self.retention_deadline());
        if lowest_unanswered > before {
            self.prune_requests(client, before, lowest_unanswered);
        }
    }

    /// Removes ended requests below a newly raised low-water mark. Examines a bounded number per command; the rest are
    /// removed at their deadlines.
    fn prune_requests(&mut self, client: u64, from: u64, to: u64) {
        if to - from <= POINT_LOOKUPS_MAX {
            for counter in from..to {
                let existing = self.tables.requests().find(&RequestId { client, counter });
                if let Some(slot) = existing.filter(|slot| self.has_request_ended(*slot)) {
                    self.tables.remove_request(slot);
                }
            }
            return;
        }
        let candidates =
            self.tables.requests().slots_in_range(client, from, to).take(self.bounds.pruned_requests_per_command_max);
        let ended: Vec<SlotId> = candidates.filter(|slot| self.has_request_ended(*slot)).collect();
        ended.into_iter().for_each(|slot| self.tables.remove_request(slot));
    }

    fn has_request_ended(&self, slot: SlotId) -> bool {
        self.tables.requests().row(slot).value.retention_deadline().is_some()
    }

    /// Returns the client instance's low-water mark if `id` is below it, meaning that the client already has a
    /// response.
    pub(super) fn low_water_mark_above(&self, id: RequestId) -> Option<u64> {
        let instance = self.tables.requests().instance(id.client)?;
        (id.counter < instance.low_water_mark && self.now() <= instance.retain_until).then_some(instance.low_water_mark)
    }

    /// Records that a wait or grant has ended. If the id is below the low-water mark, removes the record instead.
    pub(super) fn end_request(&mut self, slot: SlotId, reason: LossReason, token: Option<FencingToken>) {
        let row = self.tables.requests().row(slot);
        let (id, &Request { attempt, body_hash, .. }) = (row.key, &row.value);
        if self.low_water_mark_above(id).is_some() {
            self.tables.remove_request(slot);
        } else {
            let state = RequestState::ended(reason, token, self.retention_deadline());
            self.tables.update_request(slot, Request::new(attempt, body_hash, state));
        }
    }

    /// Records the end of a request that is neither queued nor holding locks.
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

    /// Returns the grants that a request still holds, in the order of the acquire's locks.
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

    /// Returns the lease to which a request's grants are attached.
    pub(super) fn lease_of_request(&self, id: RequestId) -> Option<LeaseId> {
        self.live_grants(id).next().map(|(_, grant)| self.tables.lease_of(grant).key)
    }

    /// Stores the request's current state and updates the low-water mark of its client instance.
    pub(super) fn record_request(&mut self, acquire: &Acquire, request: Request) {
        self.tables.upsert_request(acquire.request, request);
        self.update_low_water_mark(acquire.request.client, acquire.lowest_unanswered);
    }
}
