//! The rows of clients: their requests, and the marks of their instances.

use super::all::Tables;
use super::deadlines::Item;
use super::details::Extras;
use super::keys::RowKey;
use super::rows::{Instance, Request, RequestState};
use crate::codec::tail;
use crate::containers::slots::SlotId;
use crate::containers::table::Row;
use crate::{FencingToken, LogTime, RequestId};

impl Tables {
    /// Stores what is known of a request now, and returns its slot.
    pub(crate) fn put_request(&mut self, id: RequestId, mut request: Request) -> SlotId {
        if let Some(at) = self.requests.find(&id) {
            self.change_request(at, request);
            return at;
        }
        self.deadlines.replace(None, request.forget_after(), Item::Request(id));
        request.stamp = self.ledger.note_added(RowKey::Request(id));
        self.requests.add(id, request)
    }

    /// The same for a request that gets grants with these details.
    pub(crate) fn put_granted_request(&mut self, id: RequestId, request: Request, details: &Extras) -> SlotId {
        let at = self.put_request(id, request);
        if details.is_shared {
            self.shared_details.insert(id, details.clone());
        }
        at
    }

    /// The same for a request that is known already.
    pub(crate) fn change_request(&mut self, at: SlotId, mut request: Request) {
        let Row { key: id, value: old } = self.requests.row_mut(at);
        let before = || old.encoded(self.shared_details.get(id));
        request.stamp = self.ledger.note_change(old.stamp, || RowKey::Request(*id), before);
        if !request.state.is_live() {
            self.shared_details.remove(id);
        }
        self.deadlines.replace(old.forget_after(), request.forget_after(), Item::Request(*id));
        *old = request;
    }

    pub(crate) fn remove_request(&mut self, at: SlotId) {
        let Row { key: id, value: request } = self.requests.take(at);
        let shared = self.shared_details.remove(&id);
        self.ledger.note_removed(request.stamp, || RowKey::Request(id), || request.encoded(shared.as_ref()));
        if let Some(until) = request.forget_after() {
            self.deadlines.remove(until, Item::Request(id));
        }
    }

    /// Sets the client whose rows are looked up next.
    pub(crate) fn set_current_client(&mut self, client: u64) {
        self.requests.set_current_client(client);
        self.current_instance = self.find_instance(client).unwrap_or_default();
    }

    pub(crate) fn find_instance(&self, client: u64) -> Option<SlotId> {
        self.instances.find_near(self.current_instance, &client)
    }

    /// Keeps the mark of an instance, and returns the mark before.
    pub(crate) fn put_instance(&mut self, client: u64, mark: u64, until: LogTime) -> u64 {
        if let Some(at) = self.find_instance(client) {
            let instance = &mut self.instances.row_mut(at).value;
            instance.stamp =
                self.ledger.note_change(instance.stamp, || RowKey::Instance(client), || tail::encode(instance));
            let before = instance.mark;
            instance.mark = before.max(mark);
            // This only grows. So the index of deadlines is corrected when the old deadline is reached.
            instance.until = until;
            return before;
        }
        let stamp = self.ledger.note_added(RowKey::Instance(client));
        self.instances.add(client, Instance { mark, until, indexed_deadline: until, stamp });
        self.deadlines.insert(until, Item::Instance(client));
        0
    }

    pub(crate) fn remove_instance(&mut self, client: u64) {
        let Some(instance) = self.instances.remove(&client) else { return };
        self.ledger.note_removed(instance.stamp, || RowKey::Instance(client), || tail::encode(&instance));
        self.deadlines.remove(instance.indexed_deadline, Item::Instance(client));
    }

    /// Counts a grant that a request has lost. Returns its first token if that was the last one.
    pub(crate) fn count_lost_grant(&mut self, at: SlotId) -> Option<FencingToken> {
        let state = &mut self.requests.row_mut(at).value.state;
        let RequestState::Granted { first, live, .. } = state else { unreachable!("a grant is of a granted request") };
        // This is not stored, so the ledger need not know.
        *live -= 1;
        (*live == 0).then_some(*first)
    }
}
