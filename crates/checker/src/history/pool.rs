//! The calls on a pool: a semaphore with a stored limit, whose requests have priorities and can be cancelled.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::clock::Moment;

/// One attempt of a call on a pool. Each pool has a single client, which makes one call at a time. An attempt without a
/// response may still take effect during any later call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolRecord {
    /// The name of the lock in the default namespace.
    pub lock: Arc<str>,
    pub invoked_at: Moment,
    /// When the response arrived, or the client stopped waiting for it.
    pub ended_at: Moment,
    pub call: PoolCall,
}

/// A call and its result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PoolCall {
    SetLimit {
        limit: PoolLimit,
        is_acknowledged: bool,
    },
    /// Only one request of a pool has this owner.
    Hold {
        owner: Arc<str>,
        permits: u32,
        priority: i32,
        state: PoolHoldState,
    },
    /// `EndHold`, whatever its result.
    Release {
        owner: Arc<str>,
    },
    CancelWaiters {
        owner: Arc<str>,
        /// Whether the response reported a cancelled wait.
        is_cancelled: bool,
    },
    /// A linearizable read that succeeded.
    Read(PoolState),
}

/// A stored limit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolLimit {
    pub slot_count: u32,
    /// In ascending order.
    pub excluded: Vec<u32>,
}

impl PoolLimit {
    pub(crate) fn capacity(&self) -> u32 {
        self.slot_count.saturating_sub(self.excluded.len() as u32)
    }

    pub(crate) fn is_in_service(&self, slot: u32) -> bool {
        slot < self.slot_count && !self.excluded.contains(&slot)
    }
}

/// The result of [`PoolCall::Hold`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PoolHoldState {
    Held {
        token: u64,
        slots: Vec<u32>,
        /// Measured from when the call was sent.
        ttl_ms: u64,
    },
    Waiting,
    /// The call failed with `WAIT_CANCELLED`.
    Cancelled,
    /// Any other response, or none.
    Other,
}

/// The result of [`PoolCall::Read`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolState {
    pub limit: Option<PoolLimit>,
    pub holders: Vec<PoolHolder>,
    /// In queue order.
    pub waiters: Vec<PoolWaiter>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolHolder {
    pub owner: Arc<str>,
    pub token: u64,
    pub slots: Vec<u32>,
    /// In log time.
    pub held_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolWaiter {
    pub owner: Arc<str>,
    /// In log time, since the request last joined the queue.
    pub waited_ms: u64,
}
