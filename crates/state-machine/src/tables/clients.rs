//! Updates the per-client rows: requests and the low-water marks of client instances.

use super::deadlines::ExpiryItem;
use super::details::CowDetails;
use super::keys::RowKey;
use super::rows::{ClientInstance, Request, RequestState};
use super::schema::Tables;
use crate::codec::tail;
use crate::containers::slab::SlotId;
use crate::containers::table::Row;
use crate::{FencingToken, LogTime, RequestId};

impl Tables {
    /// Inserts or updates a request, and returns its slot.
    pub(crate) fn upsert_request(&mut self, id: RequestId, mut request: Request) -> SlotId {
        if let Some(slot) = self.requests.find(&id) {
            self.update_request(slot, request);
            return slot;
        }
        self.deadlines.reschedule(None, request.retention_deadline(), ExpiryItem::Request(id));
        request.dirty_state = self.tracker.record_insert(RowKey::Request(id));
        self.requests.insert_new(id, request)
    }

    /// Like `upsert_request`, but also stores the details if the request's grants share them.
    pub(crate) fn upsert_granted_request(&mut self, id: RequestId, request: Request, details: &CowDetails) -> SlotId {
        let slot = self.upsert_request(id, request);
        if details.is_shared {
            self.shared_details.insert(id, details.clone());
        }
        slot
    }

    pub(crate) fn update_request(&mut self, slot: SlotId, mut request: Request) {
        let Row { key: id, value: old } = self.requests.row_mut(slot);
        let before = || old.encode(self.shared_details.get(id));
        request.dirty_state = self.tracker.record_update(old.dirty_state, || RowKey::Request(*id), before);
        if !request.state.is_live() {
            self.shared_details.remove(id);
        }
        self.deadlines.reschedule(old.retention_deadline(), request.retention_deadline(), ExpiryItem::Request(*id));
        *old = request;
    }

    pub(crate) fn remove_request(&mut self, slot: SlotId) {
        let Row { key: id, value: request } = self.requests.remove_at(slot);
        let shared = self.shared_details.remove(&id);
        self.tracker.record_removal(request.dirty_state, || RowKey::Request(id), || request.encode(shared.as_ref()));
        if let Some(until) = request.retention_deadline() {
            self.deadlines.remove(until, ExpiryItem::Request(id));
        }
    }

    /// Caches the location of the rows of `client` to speed up subsequent lookups.
    pub(crate) fn set_current_client(&mut self, client: u64) {
        self.requests.set_current_client(client);
    }

    /// Raises the low-water mark of an instance and extends its retention. Returns the previous mark.
    pub(crate) fn upsert_instance(&mut self, client: u64, low_water_mark: u64, retain_until: LogTime) -> u64 {
        if let Some(instance) = self.requests.instance_mut(client) {
            let key = || RowKey::ClientInstance(client);
            instance.dirty_state = self.tracker.record_update(instance.dirty_state, key, || tail::encode(instance));
            let before = instance.low_water_mark;
            instance.low_water_mark = before.max(low_water_mark);
            // `retain_until` only increases, so the deadline index is updated lazily when the old deadline is reached.
            instance.retain_until = retain_until;
            return before;
        }
        let dirty_state = self.tracker.record_insert(RowKey::ClientInstance(client));
        self.requests.insert_instance(
            client,
            ClientInstance { low_water_mark, retain_until, indexed_deadline: retain_until, dirty_state },
        );
        self.deadlines.insert(retain_until, ExpiryItem::ClientInstance(client));
        0
    }

    pub(crate) fn remove_instance(&mut self, client: u64) {
        let Some(instance) = self.requests.remove_instance(client) else { return };
        self.tracker.record_removal(
            instance.dirty_state,
            || RowKey::ClientInstance(client),
            || tail::encode(&instance),
        );
        self.deadlines.remove(instance.indexed_deadline, ExpiryItem::ClientInstance(client));
    }

    /// Records that one of a request's grants has ended. Returns the request's first token if no grants remain.
    pub(crate) fn decrement_live_grants(&mut self, slot: SlotId) -> Option<FencingToken> {
        let state = &mut self.requests.row_mut(slot).value.state;
        let RequestState::Granted { first_token, live_grant_count, .. } = state else {
            unreachable!("a grant's request is granted")
        };
        // This count is not stored, so the change need not be tracked.
        *live_grant_count -= 1;
        (*live_grant_count == 0).then_some(*first_token)
    }
}
