//! Decides which connections a listener keeps when it is full.
//!
//! A new connection evicts the oldest one that is unauthenticated, or beyond the share of its principal. While there is
//! room, all of them are served.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Waker;

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::auth::Standing;
use crate::quota::{Share, Shares};

/// So many connections are evicted for each one that is rejected for lack of file descriptors. Most of the following
/// ones then find room.
const SHED_AT_ONCE: usize = 16;

/// The open connections of one listener.
#[derive(Debug)]
pub(crate) struct Slots {
    max: usize,
    shares: Shares,
    table: Mutex<Table>,
}

/// What closes each connection, in the order of their arrival.
#[derive(Debug, Default)]
struct Table {
    accepted: u64,
    kept: BTreeMap<u64, CancellationToken>,
    evictable: BTreeMap<u64, CancellationToken>,
}

/// One open connection. Dropping it makes room.
#[derive(Debug)]
pub(crate) struct Slot {
    slots: Arc<Slots>,
    id: u64,
    /// Closes the connection.
    pub(crate) close: CancellationToken,
    client: Mutex<Client>,
    standing_changed: AtomicWaker,
}

#[derive(Debug)]
struct Client {
    standing: Standing,
    /// None: the connection can be evicted.
    share: Option<Share>,
    unauthenticated_requests: usize,
}

impl Slots {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { max, shares: Shares::new("connections", max), table: Mutex::default() })
    }

    /// Finds room for a connection that `cut` closes. `is_short`: the process is short of file descriptors.
    ///
    /// Then the connection is rejected, because its descriptor is one of those reserved for the log and for peers.
    pub(crate) fn open(self: &Arc<Self>, is_short: bool, cut: &CancellationToken) -> Option<Arc<Slot>> {
        let mut table = self.table.lock();
        if is_short {
            for _ in 0..SHED_AT_ONCE {
                table.evictable.pop_first()?.1.cancel();
            }
            return None;
        }
        if table.kept.len() + table.evictable.len() >= self.max {
            table.evictable.pop_first()?.1.cancel();
        }
        table.accepted += 1;
        let (id, close) = (table.accepted, cut.child_token());
        table.evictable.insert(id, close.clone());
        let client =
            Mutex::new(Client { standing: Standing::Unauthenticated, share: None, unauthenticated_requests: 0 });
        Some(Arc::new(Slot { slots: Arc::clone(self), id, close, client, standing_changed: AtomicWaker::new() }))
    }
}

impl Slot {
    /// The standing of the latest request. Before the first one, a connection is unauthenticated.
    pub(crate) fn standing(&self) -> Standing {
        self.client.lock().standing
    }

    pub(crate) fn set_standing(&self, standing: Standing) {
        let mut client = self.client.lock();
        let is_authenticated = standing != Standing::Unauthenticated;
        if client.standing == standing && client.share.is_some() == is_authenticated {
            return;
        }
        client.standing = standing;
        client.share = self.slots.shares.take(standing).ok().filter(|_| is_authenticated);
        let Table { kept, evictable, .. } = &mut *self.slots.table.lock();
        let (from, to) = if client.share.is_some() { (evictable, kept) } else { (kept, evictable) };
        to.extend(from.remove_entry(&self.id));
        self.standing_changed.wake();
    }

    /// Wakes a task at the next change of the standing.
    pub(super) fn wake_on_change(&self, waker: &Waker) {
        self.standing_changed.register(waker);
    }

    /// Counts unauthenticated requests. Returns how many the connection has sent in all.
    pub(crate) fn count_unauthenticated(&self, requests: usize) -> usize {
        let mut client = self.client.lock();
        client.unauthenticated_requests += requests;
        client.unauthenticated_requests
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut table = self.slots.table.lock();
        table.kept.remove(&self.id);
        table.evictable.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lack_of_descriptors_evicts_connections_and_admits_none() {
        let (slots, cut) = (Slots::new(100), CancellationToken::new());
        let open: Vec<_> = (0..50).filter_map(|_| slots.open(false, &cut)).collect();
        open[0].set_standing(Standing::Unrestricted);
        assert!(slots.open(true, &cut).is_none());
        assert_eq!(open.iter().filter(|slot| slot.close.is_cancelled()).count(), SHED_AT_ONCE);
        assert!(!open[0].close.is_cancelled());
    }
}
