//! Tracks whether any voter is out of memory.
//!
//! All nodes store the same locks, so the voter with the least memory limits how many locks the cluster can hold. With
//! more locks, the kernel would kill that voter after every restart. Followers report their memory status in append
//! responses. The leader includes any out-of-memory voter in its appends, and all nodes then reject new locks.
//!
//! Nodes that are unresponsive are assumed to have enough memory.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::types::NodeNumber;

/// The memory status of this node and of the cluster.
#[derive(Debug, Default)]
pub(crate) struct MemoryStatus {
    is_full: AtomicBool,
    /// The node number of a voter that has no memory for more locks, or 0 if none is known.
    out_of_memory_voter: AtomicU64,
}

impl MemoryStatus {
    /// Returns whether this node has no memory for more locks.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    pub(crate) fn set_full(&self, is_full: bool) {
        self.is_full.store(is_full, Ordering::Relaxed);
    }

    pub(crate) fn out_of_memory_voter(&self) -> NodeNumber {
        self.out_of_memory_voter.load(Ordering::Relaxed)
    }

    /// Stores the value that the leader reported, or that this node determined as the leader.
    pub(crate) fn set_out_of_memory_voter(&self, node_number: NodeNumber) {
        self.out_of_memory_voter.store(node_number, Ordering::Relaxed);
    }
}
