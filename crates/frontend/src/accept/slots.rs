//! Connection limit and eviction policy of a listener.
//!
//! When the listener is full, a new connection evicts the oldest one that is unauthenticated or exceeds its principal's
//! share. Below the limit, all connections are served.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::task::Waker;

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::auth::QuotaClass;
use crate::quota::{FairShares, SharePermit};

/// Number of connections to evict each time one is rejected for lack of file descriptors, so that most subsequent
/// connections can be accepted.
const EVICTIONS_PER_REJECTION: usize = 16;

/// The open connections of one listener.
#[derive(Debug)]
pub(crate) struct ConnectionSlots {
    capacity: usize,
    fair_shares: FairShares,
    table: Mutex<SlotTable>,
}

/// The cancellation token of each connection, in order of arrival.
#[derive(Debug, Default)]
struct SlotTable {
    last_id: u64,
    protected_slots: BTreeMap<u64, CancellationToken>,
    evictable_slots: BTreeMap<u64, CancellationToken>,
}

/// The slot of one open connection, freed when dropped.
#[derive(Debug)]
pub(crate) struct ConnectionSlot {
    slots: Arc<ConnectionSlots>,
    id: u64,
    /// Canceling this token closes the connection.
    pub(crate) close_token: CancellationToken,
    /// Set once the client has closed or reset the connection.
    pub(super) has_ended: AtomicBool,
    state: Mutex<SlotState>,
    class_change_waker: AtomicWaker,
}

#[derive(Debug)]
struct SlotState {
    quota_class: QuotaClass,
    /// This connection's part of its principal's share of the listener. `None` if the connection can be evicted.
    share_permit: Option<SharePermit>,
    unauthenticated_requests: usize,
}

impl ConnectionSlots {
    pub(crate) fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self { capacity, fair_shares: FairShares::new("connections", capacity), table: Mutex::default() })
    }

    /// Allocates a slot for a new connection, evicting another one if necessary. Canceling `abort` closes the
    /// connection.
    ///
    /// If `is_low_on_descriptors` is set, the connection is always rejected, because it uses one of the descriptors
    /// that are reserved for the log and for peers.
    pub(crate) fn allocate(
        self: &Arc<Self>,
        is_low_on_descriptors: bool,
        abort: &CancellationToken,
    ) -> Option<Arc<ConnectionSlot>> {
        let mut table = self.table.lock();
        if is_low_on_descriptors {
            for _ in 0..EVICTIONS_PER_REJECTION {
                table.evictable_slots.pop_first()?.1.cancel();
            }
            return None;
        }
        if table.protected_slots.len() + table.evictable_slots.len() >= self.capacity {
            table.evictable_slots.pop_first()?.1.cancel();
        }
        table.last_id += 1;
        let (id, close_token) = (table.last_id, abort.child_token());
        table.evictable_slots.insert(id, close_token.clone());
        let state =
            SlotState { quota_class: QuotaClass::Unauthenticated, share_permit: None, unauthenticated_requests: 0 };
        let (state, class_change_waker) = (Mutex::new(state), AtomicWaker::new());
        Some(Arc::new(ConnectionSlot {
            has_ended: AtomicBool::new(false),
            slots: Arc::clone(self),
            id,
            close_token,
            state,
            class_change_waker,
        }))
    }
}

impl ConnectionSlot {
    /// Returns the quota class of the latest request. A connection is unauthenticated until its first request.
    pub(crate) fn quota_class(&self) -> QuotaClass {
        self.state.lock().quota_class
    }

    pub(crate) fn set_quota_class(&self, quota_class: QuotaClass) {
        let mut state = self.state.lock();
        let is_authenticated = quota_class != QuotaClass::Unauthenticated;
        if state.quota_class == quota_class && state.share_permit.is_some() == is_authenticated {
            return;
        }
        state.quota_class = quota_class;
        state.share_permit = self.slots.fair_shares.try_acquire(quota_class).ok().filter(|_| is_authenticated);
        let SlotTable { protected_slots, evictable_slots, .. } = &mut *self.slots.table.lock();
        let (from, to) = if state.share_permit.is_some() {
            (evictable_slots, protected_slots)
        } else {
            (protected_slots, evictable_slots)
        };
        to.extend(from.remove_entry(&self.id));
        self.class_change_waker.wake();
    }

    /// Registers `waker` to be woken when the quota class changes.
    pub(super) fn register_waker(&self, waker: &Waker) {
        self.class_change_waker.register(waker);
    }

    /// Adds to the connection's count of unauthenticated requests, and returns the new total.
    pub(crate) fn add_unauthenticated_requests(&self, requests: usize) -> usize {
        let mut state = self.state.lock();
        state.unauthenticated_requests += requests;
        state.unauthenticated_requests
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut table = self.slots.table.lock();
        table.protected_slots.remove(&self.id);
        table.evictable_slots.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptor_shortage_evicts_unauthenticated_and_rejects_new() {
        let (slots, abort) = (ConnectionSlots::new(100), CancellationToken::new());
        let open: Vec<_> = (0..50).filter_map(|_| slots.allocate(false, &abort)).collect();
        open[0].set_quota_class(QuotaClass::Unrestricted);
        assert!(slots.allocate(true, &abort).is_none());
        assert_eq!(open.iter().filter(|slot| slot.close_token.is_cancelled()).count(), EVICTIONS_PER_REJECTION);
        assert!(!open[0].close_token.is_cancelled());
    }
}
