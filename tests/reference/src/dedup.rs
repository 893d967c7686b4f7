//! Request deduplication: a record for each request, and a low-water mark for each client instance.

use leasehold_state_machine::{
    Acquire, Attempt, Bounds, EARLY_RELEASE_CAPACITY_DIVISOR, EARLY_RELEASE_RETENTION_MS, EndedOutcome,
    LEVEL_HOLD_SEND_ORDER, LEVEL_RESEND_TRACKING, LeaseRequest, Outcome, REQUEST_RETENTION_MS, RequestId, Wait,
};

use crate::rows::{LowWaterMark, RequestBody, RequestRecord, RequestState};
use crate::{Model, limit_reached};

impl Model {
    pub(crate) fn request_body(&self, acquire: &Acquire) -> RequestBody {
        let mut normalized = Acquire { attempt: 0, lowest_unanswered: 0, wait: Wait::Try, ..acquire.clone() };
        if let LeaseRequest::Hold { ttl_ms } = &mut normalized.lease {
            *ttl_ms = 0;
            normalized.owner.clear();
            normalized.metadata.clear();
            if self.level >= LEVEL_HOLD_SEND_ORDER {
                normalized.locks.sort();
            }
        }
        RequestBody { acquire: normalized, principal_id: self.principal_id() }
    }

    /// Returns whether the record belongs to a different request with the same ID. The locks are also compared
    /// unsorted, because holds were recorded that way below [`LEVEL_HOLD_SEND_ORDER`].
    pub(crate) fn is_body_mismatch(&self, record: &RequestRecord, acquire: &Acquire) -> bool {
        let body = self.request_body(acquire);
        let unsorted =
            RequestBody { acquire: Acquire { locks: acquire.locks.clone(), ..body.acquire.clone() }, ..body };
        record.body.as_ref().is_some_and(|existing| *existing != body && *existing != unsorted)
    }

    pub(crate) fn retention_deadline(&self) -> u64 {
        self.now + REQUEST_RETENTION_MS
    }

    /// Returns the deadline of a record that is retained for an hour while the table has room.
    pub(crate) fn long_retention_deadline(&self, id: RequestId) -> u64 {
        let has_room = self.tables.requests.len() < self.bounds.requests_max / EARLY_RELEASE_CAPACITY_DIVISOR;
        let before = self.tables.requests.get(&id).and_then(|record| record.state.retention_deadline());
        if has_room {
            self.now + EARLY_RELEASE_RETENTION_MS
        } else {
            self.retention_deadline().max(before.unwrap_or(0))
        }
    }

    pub(crate) fn ended_state(&self, outcome: EndedOutcome) -> RequestState {
        RequestState::Ended { outcome, retention_deadline: self.retention_deadline() }
    }

    /// Returns the instance's low-water mark if `id` is below it.
    pub(crate) fn low_water_mark_above(&self, id: RequestId) -> Option<u64> {
        let mark = self.tables.low_water_marks.get(&id.client).filter(|mark| mark.retention_deadline >= self.now)?;
        (id.counter < mark.lowest_unanswered).then_some(mark.lowest_unanswered)
    }

    pub(crate) fn upsert_request(
        &mut self,
        id: RequestId,
        attempt: Attempt,
        body: Option<RequestBody>,
        state: RequestState,
    ) {
        self.tables.set_request(id, RequestRecord { attempt, was_resent: false, body, state });
    }

    /// Records a resend of a request that is waiting or holds locks.
    pub(crate) fn record_resend(&mut self, id: RequestId) {
        if self.level >= LEVEL_RESEND_TRACKING
            && let Some(record) = self.tables.requests.get_mut(&id)
        {
            record.was_resent = true;
        }
    }

    /// Raises an instance's low-water mark, extends its retention, and prunes records of ended requests below it.
    pub(crate) fn update_low_water_mark(&mut self, client: u64, lowest_unanswered: u64) {
        let existing = self.tables.low_water_marks.get(&client).copied();
        if existing.is_none() && self.tables.low_water_marks.len() >= self.bounds.instances_max {
            return;
        }
        let before = existing.map_or(0, |mark| mark.lowest_unanswered);
        let lowest_unanswered = before.max(lowest_unanswered);
        let retention_deadline = self.retention_deadline();
        self.tables.set_low_water_mark(client, LowWaterMark { lowest_unanswered, retention_deadline });
        let below = RequestId { client, counter: before }..RequestId { client, counter: lowest_unanswered };
        let has_ended = |record: &RequestRecord| record.state.retention_deadline().is_some();
        let candidates = self.tables.requests.range(below).take(self.bounds.pruned_requests_per_command_max);
        for id in candidates.filter(|(_, record)| has_ended(record)).map(|(id, _)| *id).collect::<Vec<_>>() {
            self.tables.remove_request(id);
        }
    }

    /// Rejects a new request ID if there is no capacity to record it.
    pub(crate) fn check_request_capacity(&self, id: RequestId) -> Option<Outcome> {
        let Bounds { instances_max, requests_max, .. } = self.bounds;
        let marks = &self.tables.low_water_marks;
        if self.tables.requests.contains_key(&id) {
            None
        } else if !marks.contains_key(&id.client) && marks.len() >= instances_max {
            Some(limit_reached("instances_max", instances_max as u64))
        } else if self.tables.requests.len() >= requests_max {
            Some(limit_reached("requests_max", requests_max as u64))
        } else {
            None
        }
    }
}
