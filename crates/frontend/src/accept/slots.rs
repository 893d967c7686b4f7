//! Admits the connections of one listener to the node's pools ([`super::pool`]).
//!
//! A connection for which a pool has no room, or for which the node has only its reserved file descriptors, becomes an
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

use super::pool::{ConnectionPool, PoolPermit};
use super::rejections::{RejectionLog, Shortage};
use crate::auth::QuotaClass;

/// Number of connections to evict each time one is rejected for lack of file descriptors, so that most subsequent
/// connections can be accepted.
const EVICTIONS_PER_REJECTION: usize = 16;
/// Long enough for a TLS handshake, and for a status that waits for an unreachable node.
const OVERFLOW_LIFETIME: Duration = Duration::from_secs(5);

/// The open connections of one listener.
#[derive(Debug)]
pub(crate) struct ConnectionSlots {
    /// A connection needs room in each of them.
    pools: Vec<Arc<ConnectionPool>>,
    overflow: Mutex<OverflowTable>,
    pub(crate) rejection_log: RejectionLog,
}

/// The cancellation token of each overflow connection, in order of arrival.
#[derive(Debug, Default)]
struct OverflowTable {
    last_id: u64,
    close_tokens: BTreeMap<u64, CancellationToken>,
}

/// The slot of one open connection, freed when dropped.
#[derive(Debug)]
pub(crate) struct ConnectionSlot {
    slots: Arc<ConnectionSlots>,
    overflow_id: Option<u64>,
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
    /// Empty for an overflow connection.
    permits: Vec<PoolPermit>,
    unauthenticated_requests: usize,
}

impl ConnectionSlots {
    pub(crate) fn new(pools: Vec<Arc<ConnectionPool>>) -> Arc<Self> {
        let (overflow, rejection_log) = Default::default();
        Arc::new(Self { pools, overflow, rejection_log })
    }

    /// Allocates a slot for a connection that has just been accepted, evicting another one if necessary. Canceling
    /// `abort` closes the connection. Returns `None` if it must be closed at once, because the log and the peers need
    /// its file descriptor.
    pub(crate) fn allocate(self: &Arc<Self>, supply: Supply, abort: &CancellationToken) -> Option<Arc<ConnectionSlot>> {
        let close_token = abort.child_token();
        let admitted = if supply == Supply::Ample {
            self.pools.iter().map(|pool| pool.try_admit(&close_token)).collect()
        } else {
            // The pools leave the reserve free, unless the limit was lowered or the node itself has many files open.
            self.pools.iter().for_each(|pool| pool.evict(EVICTIONS_PER_REJECTION));
            Err(Shortage::Descriptors)
        };
        let (permits, shortage, overflow_id) = match admitted {
            Ok(permits) => (permits, None, None),
            Err(shortage) => {
                self.rejection_log.record(&shortage);
                (Vec::new(), Some(shortage), Some(self.start_overflow(supply, &close_token)?))
            }
        };
        let state = SlotState { quota_class: QuotaClass::Unauthenticated, permits, unauthenticated_requests: 0 };
        Some(Arc::new(ConnectionSlot {
            has_ended: AtomicBool::new(false),
            slots: Arc::clone(self),
            overflow_id,
            close_token,
            shortage,
            state: Mutex::new(state),
            class_change_waker: AtomicWaker::new(),
        }))
    }

    /// Returns the id of a new overflow connection, or `None` if there is no file descriptor to lend.
    fn start_overflow(&self, supply: Supply, close_token: &CancellationToken) -> Option<u64> {
        let mut table = self.overflow.lock();
        if (supply >= Supply::Critical || table.close_tokens.len() >= descriptors::loan_per_listener())
            && let Some((_, oldest)) = table.close_tokens.pop_first()
        {
            oldest.cancel();
        }
        if supply >= Supply::Critical {
            return None;
        }
        table.last_id += 1;
        let (id, close_token) = (table.last_id, close_token.clone());
        table.close_tokens.insert(id, close_token.clone());
        runtime::spawn(async move {
            close_token.run_until_cancelled(tokio::time::sleep(OVERFLOW_LIFETIME)).await;
            close_token.cancel();
        });
        Some(id)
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
        let is_settled = |permit: &PoolPermit| permit.is_protected() == is_authenticated;
        if state.quota_class == quota_class && state.permits.iter().all(is_settled) {
            return;
        }
        state.quota_class = quota_class;
        state.permits.iter_mut().for_each(|permit| permit.set_quota_class(quota_class));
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
        if let Some(close_token) = self.overflow_id.and_then(|id| self.slots.overflow.lock().close_tokens.remove(&id)) {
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
        let (slots, abort) = (ConnectionSlots::new(vec![ConnectionPool::for_node(100)]), CancellationToken::new());
        let open: Vec<_> = (0..50).filter_map(|_| slots.allocate(Supply::Ample, &abort)).collect();
        open[0].set_quota_class(QuotaClass::Unrestricted);
        assert_eq!(slots.allocate(Supply::Reserve, &abort).unwrap().shortage, Some(Shortage::Descriptors));
        assert_eq!(open.iter().filter(|slot| slot.close_token.is_cancelled()).count(), EVICTIONS_PER_REJECTION);
        assert!(!open[0].close_token.is_cancelled());
        assert!(slots.allocate(Supply::Critical, &abort).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn overflow_connections_are_few_and_end_by_themselves() {
        let (slots, abort) = (ConnectionSlots::new(vec![ConnectionPool::for_node(1)]), CancellationToken::new());
        let allocate = || {
            let slot = slots.allocate(Supply::Ample, &abort).unwrap();
            slot.set_quota_class(QuotaClass::Unrestricted);
            slot
        };
        let admitted = allocate();
        let overflow: Vec<_> = (0..=descriptors::loan_per_listener()).map(|_| allocate()).collect();
        assert!(overflow.iter().all(|slot| slot.shortage == Some(Shortage::Memory(1))));
        assert!(overflow[0].close_token.is_cancelled() && !overflow[1].close_token.is_cancelled());
        overflow[1].close_token.cancelled().await;
        assert!(!admitted.close_token.is_cancelled());
    }
}
