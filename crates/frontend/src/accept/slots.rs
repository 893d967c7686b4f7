//! Connection limit and eviction policy of a listener.
//!
//! When the listener is full, a new connection evicts the oldest one that is unauthenticated or exceeds its principal's
//! share. Below the limit, all connections are served.
//!
//! A connection that gets no room that way, or for which the node has only its reserved file descriptors, becomes an
//! overflow connection. It lasts just long enough for a health check, or for the client to learn why it is rejected.
//! There are only a few, and the newest evicts the oldest, so clients that stay silent cannot keep a health check out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::task::Waker;
use std::time::Duration;

use futures_util::task::AtomicWaker;
use leasehold_consensus::runtime;
use leasehold_platform::descriptors::{self, Supply};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::rejections::{RejectionLog, Shortage};
use crate::auth::QuotaClass;
use crate::quota::{FairShares, SharePermit};

/// Number of connections to evict each time one is rejected for lack of file descriptors, so that most subsequent
/// connections can be accepted.
const EVICTIONS_PER_REJECTION: usize = 16;
/// Long enough for a TLS handshake, and for a status that waits for an unreachable node.
const OVERFLOW_LIFETIME: Duration = Duration::from_secs(5);

/// The open connections of one listener.
#[derive(Debug)]
pub(crate) struct ConnectionSlots {
    capacity: usize,
    fair_shares: FairShares,
    table: Mutex<SlotTable>,
    pub(crate) rejection_log: RejectionLog,
}

/// The cancellation token of each connection, in order of arrival.
#[derive(Debug, Default)]
struct SlotTable {
    last_id: u64,
    protected_slots: BTreeMap<u64, CancellationToken>,
    evictable_slots: BTreeMap<u64, CancellationToken>,
    overflow_slots: BTreeMap<u64, CancellationToken>,
}

/// The slot of one open connection, freed when dropped.
#[derive(Debug)]
pub(crate) struct ConnectionSlot {
    slots: Arc<ConnectionSlots>,
    id: u64,
    /// Canceling this token closes the connection.
    pub(crate) close_token: CancellationToken,
    /// Why this is an overflow connection. `None` if it was admitted.
    pub(crate) shortage: Option<Shortage>,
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
        let (table, rejection_log) = Default::default();
        Arc::new(Self { capacity, fair_shares: FairShares::new("connections", capacity), table, rejection_log })
    }

    /// Allocates a slot for a connection that has just been accepted, evicting another one if necessary. Canceling
    /// `abort` closes the connection. Returns `None` if it must be closed at once, because the log and the peers need
    /// its file descriptor.
    pub(crate) fn allocate(self: &Arc<Self>, supply: Supply, abort: &CancellationToken) -> Option<Arc<ConnectionSlot>> {
        let mut table = self.table.lock();
        let shortage = if supply == Supply::Ample {
            let is_full = table.protected_slots.len() + table.evictable_slots.len() >= self.capacity;
            (is_full && !evict_oldest(&mut table.evictable_slots)).then_some(Shortage::Connections(self.capacity))
        } else {
            for _ in 0..EVICTIONS_PER_REJECTION {
                evict_oldest(&mut table.evictable_slots);
            }
            Some(Shortage::Descriptors)
        };
        table.last_id += 1;
        let (id, close_token) = (table.last_id, abort.child_token());
        if let Some(shortage) = shortage {
            self.rejection_log.record(&shortage);
            if supply >= Supply::Critical || table.overflow_slots.len() >= descriptors::loan_per_listener() {
                evict_oldest(&mut table.overflow_slots);
            }
            if supply >= Supply::Critical {
                return None;
            }
            table.overflow_slots.insert(id, close_token.clone());
            let close_token = close_token.clone();
            runtime::spawn(async move {
                close_token.run_until_cancelled(tokio::time::sleep(OVERFLOW_LIFETIME)).await;
                close_token.cancel();
            });
        } else {
            table.evictable_slots.insert(id, close_token.clone());
        }
        let state =
            SlotState { quota_class: QuotaClass::Unauthenticated, share_permit: None, unauthenticated_requests: 0 };
        let (state, class_change_waker) = (Mutex::new(state), AtomicWaker::new());
        Some(Arc::new(ConnectionSlot {
            has_ended: AtomicBool::new(false),
            slots: Arc::clone(self),
            id,
            close_token,
            shortage,
            state,
            class_change_waker,
        }))
    }
}

/// Returns whether there was a connection to close.
fn evict_oldest(slots: &mut BTreeMap<u64, CancellationToken>) -> bool {
    slots.pop_first().inspect(|(_, close_token)| close_token.cancel()).is_some()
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
        if let Some(close_token) = table.overflow_slots.remove(&self.id) {
            // Ends the task that limits the connection's lifetime.
            close_token.cancel();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn descriptor_shortage_evicts_unauthenticated_and_rejects_new() {
        let (slots, abort) = (ConnectionSlots::new(100), CancellationToken::new());
        let open: Vec<_> = (0..50).filter_map(|_| slots.allocate(Supply::Ample, &abort)).collect();
        open[0].set_quota_class(QuotaClass::Unrestricted);
        assert_eq!(slots.allocate(Supply::Reserve, &abort).unwrap().shortage, Some(Shortage::Descriptors));
        assert_eq!(open.iter().filter(|slot| slot.close_token.is_cancelled()).count(), EVICTIONS_PER_REJECTION);
        assert!(!open[0].close_token.is_cancelled());
        assert!(slots.allocate(Supply::Critical, &abort).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn overflow_connections_are_few_and_end_by_themselves() {
        let (slots, abort) = (ConnectionSlots::new(1), CancellationToken::new());
        let allocate = || {
            let slot = slots.allocate(Supply::Ample, &abort).unwrap();
            slot.set_quota_class(QuotaClass::Unrestricted);
            slot
        };
        let admitted = allocate();
        let overflow: Vec<_> = (0..=descriptors::loan_per_listener()).map(|_| allocate()).collect();
        assert!(overflow.iter().all(|slot| slot.shortage == Some(Shortage::Connections(1))));
        assert!(overflow[0].close_token.is_cancelled() && !overflow[1].close_token.is_cancelled());
        overflow[1].close_token.cancelled().await;
        assert!(!admitted.close_token.is_cancelled());
    }
}
