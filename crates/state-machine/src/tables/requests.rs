//! The requests and the instance of each client.
//!
//! Holds are spread randomly over 65,536 client ids, and each is remembered for a minute. Under load, the first lookup
//! of a client therefore misses the CPU caches. Requests and instances share one index, so that happens only once.

use super::keys::WaiterId;
use super::rows::{ClientInstance, Request, RequestState};
use crate::RequestId;
use crate::containers::slab::{Slab, SlotId};
use crate::containers::small_map::SmallMap;
use crate::containers::table::{Row, Table};

type RequestRow = Row<RequestId, Request>;

/// Exists while the client has a request or an instance.
#[derive(Debug, Default)]
struct ClientRows {
    /// Keyed by counter.
    requests: SmallMap<u64, SlotId>,
    instance: Option<ClientInstance>,
}

#[derive(Debug, Default)]
pub(crate) struct RequestTable {
    rows: Slab<RequestRow>,
    len: usize,
    instance_count: usize,
    by_client: Table<u64, ClientRows>,
    /// The client that was last used, and its slot in `by_client` if it has one. Every insertion and removal there
    /// updates this.
    current_client: (u64, Option<SlotId>),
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

    /// Returns `None` unless the request is queued.
    pub(crate) fn waiter_of(&self, id: &RequestId) -> Option<WaiterId> {
        let RequestState::Waiting { waiter, .. } = self.get(id)?.state else { return None };
        Some(waiter)
    }

    pub(super) fn get_mut(&mut self, id: &RequestId) -> Option<&mut Request> {
        self.set_current_client(id.client);
        self.find(id).map(|slot| &mut self.row_mut(slot).value)
    }

    /// Caches the slot of `client` to speed up subsequent lookups.
    pub(super) fn set_current_client(&mut self, client: u64) {
        self.current_client = (client, self.find_client(client));
    }

    fn find_client(&self, client: u64) -> Option<SlotId> {
        if self.current_client.0 == client { self.current_client.1 } else { self.by_client.find(&client) }
    }

    fn client(&self, client: u64) -> Option<&ClientRows> {
        self.find_client(client).map(|slot| self.by_client.value_at(slot))
    }

    fn client_mut(&mut self, client: u64) -> Option<&mut ClientRows> {
        self.set_current_client(client);
        self.current_client.1.map(|slot| &mut self.by_client.row_mut(slot).value)
    }

    fn client_or_default(&mut self, client: u64) -> &mut ClientRows {
        let slot = self.find_client(client).unwrap_or_else(|| self.by_client.insert_new(client, ClientRows::default()));
        self.current_client = (client, Some(slot));
        &mut self.by_client.row_mut(slot).value
    }

    fn remove_current_client_if_empty(&mut self) {
        let is_empty = |rows: &ClientRows| rows.requests.is_empty() && rows.instance.is_none();
        if let Some(slot) = self.current_client.1.take_if(|slot| is_empty(self.by_client.value_at(*slot))) {
            self.by_client.remove_at(slot);
        }
    }

    pub(crate) fn find(&self, id: &RequestId) -> Option<SlotId> {
        self.client(id.client)?.requests.get(id.counter)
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
        self.client_or_default(id.client).requests.insert_new(id.counter, slot);
        slot
    }

    pub(super) fn remove_at(&mut self, slot: SlotId) -> RequestRow {
        let row = self.rows.remove(slot);
        self.len -= 1;
        self.client_mut(row.key.client).expect("a request's client exists").requests.remove(row.key.counter);
        self.remove_current_client_if_empty();
        row
    }

    pub(crate) fn instance_count(&self) -> usize {
        self.instance_count
    }

    pub(crate) fn instance(&self, client: u64) -> Option<&ClientInstance> {
        self.client(client)?.instance.as_ref()
    }

    pub(super) fn instance_mut(&mut self, client: u64) -> Option<&mut ClientInstance> {
        self.client_mut(client)?.instance.as_mut()
    }

    pub(super) fn insert_instance(&mut self, client: u64, instance: ClientInstance) {
        let previous = self.client_or_default(client).instance.replace(instance);
        self.instance_count += usize::from(previous.is_none());
    }

    pub(super) fn remove_instance(&mut self, client: u64) -> Option<ClientInstance> {
        let instance = self.client_mut(client)?.instance.take()?;
        self.instance_count -= 1;
        self.remove_current_client_if_empty();
        Some(instance)
    }

    /// Returns the clients that have an instance, in ascending order.
    pub(super) fn instance_ids(&self) -> Vec<u64> {
        let with_instance = self.by_client.iter_unordered().filter(|(_, rows)| rows.instance.is_some());
        let mut clients: Vec<u64> = with_instance.map(|(client, _)| *client).collect();
        clients.sort_unstable();
        clients
    }

    /// Iterates over the slots of a client's requests with counters in `from..to`.
    pub(crate) fn slots_in_range(&self, client: u64, from: u64, to: u64) -> impl Iterator<Item = SlotId> {
        self.client(client).map(|rows| rows.requests.values_in_range(from, to)).into_iter().flatten()
    }

    /// Iterates over all requests of the clients that match `client_filter`.
    pub(crate) fn iter_for_clients(&self, client_filter: impl Fn(u64) -> bool) -> impl Iterator<Item = &RequestRow> {
        let clients = self.by_client.iter_unordered().filter(move |(client, _)| client_filter(**client));
        clients.flat_map(|(_, rows)| rows.requests.values_in_range(0, u64::MAX)).map(|slot| self.row(slot))
    }

    /// Iterates over all requests in ID order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&RequestId, &Request)> {
        let mut rows: Vec<_> = self.rows.iter().collect();
        rows.sort_unstable_by_key(|row| row.key);
        rows.into_iter().map(|row| (&row.key, &row.value))
    }
}
