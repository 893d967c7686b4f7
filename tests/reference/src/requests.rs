//! What is remembered of requests: a record for each, and a mark for each client instance.

use leasehold_state_machine::{
    Acquire, Attempt, Bounds, LEVEL_HOLD_ORDER, LEVEL_REPEATS, LeaseRequest, Outcome, REMEMBER_MS, RequestId, Wait,
};

use crate::rows::{Body, Mark, Record, RequestState};
use crate::{Model, limit_reached};

impl Model {
    pub(crate) fn body_of(&self, acquire: &Acquire) -> Body {
        let mut asked = Acquire { attempt: 0, lowest_unanswered: 0, wait: Wait::Try, ..acquire.clone() };
        if let LeaseRequest::Hold { ttl_ms } = &mut asked.lease {
            *ttl_ms = 0;
            asked.owner.clear();
            asked.metadata.clear();
            if self.level >= LEVEL_HOLD_ORDER {
                asked.locks.sort();
            }
        }
        Body { asked, sender: self.sender() }
    }

    /// Whether a record is that of another request. A hold from below [`LEVEL_HOLD_ORDER`] has its locks unsorted.
    pub(crate) fn is_of_another(&self, record: &Record, acquire: &Acquire) -> bool {
        let body = self.body_of(acquire);
        let unsorted = Body { asked: Acquire { locks: acquire.locks.clone(), ..body.asked.clone() }, ..body };
        record.body.as_ref().is_some_and(|known| *known != body && *known != unsorted)
    }

    pub(crate) fn remember_until(&self) -> u64 {
        self.now + REMEMBER_MS
    }

    /// The mark of its instance, if that refuses the id.
    pub(crate) fn mark_above(&self, id: RequestId) -> Option<u64> {
        let mark = self.tables.marks.get(&id.client).filter(|mark| mark.until >= self.now)?;
        (id.counter < mark.lowest).then_some(mark.lowest)
    }

    pub(crate) fn put_record(&mut self, id: RequestId, attempt: Attempt, body: Option<Body>, state: RequestState) {
        self.tables.set_record(id, Record { attempt, again: false, body, state });
    }

    /// Notes another send of a request that waits or holds.
    pub(crate) fn note_repeat(&mut self, id: RequestId) {
        if self.level >= LEVEL_REPEATS
            && let Some(record) = self.tables.records.get_mut(&id)
        {
            record.again = true;
        }
    }

    /// Keeps the mark of an instance for longer, and raises it. Records of ended requests below it are no longer
    /// needed.
    pub(crate) fn refresh_mark(&mut self, client: u64, lowest: u64) {
        let known = self.tables.marks.get(&client).copied();
        if known.is_none() && self.tables.marks.len() >= self.bounds.instances_max {
            return;
        }
        let before = known.map_or(0, |mark| mark.lowest);
        let lowest = before.max(lowest);
        self.tables.set_mark(client, Mark { lowest, until: self.remember_until() });
        let below = RequestId { client, counter: before }..RequestId { client, counter: lowest };
        let is_over =
            |record: &Record| !matches!(record.state, RequestState::Waiting(_) | RequestState::Granted { .. });
        let first = self.tables.records.range(below).take(self.bounds.forgotten_per_command_max);
        for id in first.filter(|(_, record)| is_over(record)).map(|(id, _)| *id).collect::<Vec<_>>() {
            self.tables.remove_record(id);
        }
    }

    /// Refuses a new id if there is no room to remember it.
    pub(crate) fn no_room(&self, id: RequestId) -> Option<Outcome> {
        let Bounds { instances_max, requests_max, .. } = self.bounds;
        if self.tables.records.contains_key(&id) {
            None
        } else if !self.tables.marks.contains_key(&id.client) && self.tables.marks.len() >= instances_max {
            Some(limit_reached("instances_max", instances_max as u64))
        } else if self.tables.records.len() >= requests_max {
            Some(limit_reached("requests_max", requests_max as u64))
        } else {
            None
        }
    }
}
