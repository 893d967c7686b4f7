//! The request table, indexed by client and then by counter.

use super::rows::Request;
use crate::RequestId;
use crate::containers::slab::{Slab, SlotId};
use crate::containers::small_map::SmallMap;
use crate::containers::table::{Row, Table};

type RequestRow = Row<RequestId, Request>;

#[derive(Debug, Default)]
pub(crate) struct RequestTable {
    rows: Slab<RequestRow>,
    len: usize,
    /// Each client's requests, keyed by counter.
    by_client: Table<u64, SmallMap<u64, SlotId>>,
    /// Cached slot in `by_client` of the client whose command is being applied. Each command looks up that client's
    /// requests several times.
    current_client_slot: SlotId,
}

impl RequestTable {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn contains_key(&self, id: &RequestId) -> bool {
        self.find(id).is_some()
    }

    pub(crate) fn get(&self, id: &RequestId) -> Option<&Request> {
        self.find(id).map(|slot| &self.row(slot).value)
    }

    pub(super) fn get_mut(&mut self, id: &RequestId) -> Option<&mut Request> {
        self.find(id).map(|slot| &mut self.row_mut(slot).value)
    }

    /// Caches the slot of `client` to speed up subsequent lookups.
    pub(super) fn set_current_client(&mut self, client: u64) {
        self.current_client_slot = self.find_client(client).unwrap_or_default();
    }

    fn find_client(&self, client: u64) -> Option<SlotId> {
        self.by_client.find_with_hint(self.current_client_slot, &client)
    }

    pub(crate) fn find(&self, id: &RequestId) -> Option<SlotId> {
        self.by_client.value_at(self.find_client(id.client)?).get(id.counter)
    }

    pub(crate) fn row(&self, slot: SlotId) -> &RequestRow {
        self.rows.get(slot)
    }

    pub(super) fn row_mut(&mut self, slot: SlotId) -> &mut RequestRow {
        self.rows.get_mut(slot)
    }

    /// Inserts a request. The ID must not be present.
    pub(super) fn insert_new(&mut self, id: RequestId, request: Request) -> SlotId {
        let slot = self.rows.insert(Row { key: id, value: request });
        self.len += 1;
        self.current_client_slot =
            self.find_client(id.client).unwrap_or_else(|| self.by_client.insert_new(id.client, SmallMap::default()));
        self.by_client.row_mut(self.current_client_slot).value.insert_new(id.counter, slot);
        slot
    }

    pub(super) fn remove_at(&mut self, slot: SlotId) -> RequestRow {
        let row = self.rows.remove(slot);
        self.len -= 1;
        let found = self.find_client(row.key.client).expect("a request's client exists");
        let counters = &mut self.by_client.row_mut(found).value;
        counters.remove(row.key.counter);
        if counters.is_empty() {
            self.by_client.remove_at(found);
        }
        row
    }

    /// Iterates over the slots of a client's requests with counters in `from..to`.
    pub(crate) fn slots_in_range(&self, client: u64, from: u64, to: u64) -> impl Iterator<Item = SlotId> {
        self.by_client.get(&client).map(|counters| counters.values_in_range(from, to)).into_iter().flatten()
    }

    /// Iterates over all requests of the clients that match `client_filter`.
    pub(crate) fn iter_for_clients(&self, client_filter: impl Fn(u64) -> bool) -> impl Iterator<Item = &RequestRow> {
        let clients = self.by_client.iter_unordered().filter(move |(client, _)| client_filter(**client));
        clients.flat_map(|(_, counters)| counters.values_in_range(0, u64::MAX)).map(|slot| self.row(slot))
    }

    /// Iterates over all requests in ID order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&RequestId, &Request)> {
        let mut rows: Vec<_> = self.rows.iter().collect();
        rows.sort_unstable_by_key(|row| row.key);
        rows.into_iter().map(|row| (&row.key, &row.value))
    }
}
