//! Who has memory for more locks.
//!
//! All nodes hold the same locks. So the voter with the least memory decides how many there can be: the kernel would
//! kill it, again after each start. A follower tells its leader in the answers to appends. The leader tells all
//! followers in the appends, and then all of them refuse new locks.
//!
//! Nodes of older builds say nothing, and count as having enough. So does a node that is silent.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// What this node says of its own memory, and what it knows of that of the others.
#[derive(Debug, Default)]
pub(crate) struct MemoryStatus {
    is_full: AtomicBool,
    /// The number of a voter without memory for more locks. 0: none is known.
    out_of_memory_voter: AtomicU64,
}

impl MemoryStatus {
    /// Whether this node has no memory for more locks.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    pub(crate) fn set_full(&self, is_full: bool) {
        self.is_full.store(is_full, Ordering::Relaxed);
    }

    pub(crate) fn out_of_memory_voter(&self) -> u64 {
        self.out_of_memory_voter.load(Ordering::Relaxed)
    }

    /// Notes what the leader has told, or what this node has found as the leader.
    pub(crate) fn set_out_of_memory_voter(&self, node_number: u64) {
        self.out_of_memory_voter.store(node_number, Ordering::Relaxed);
    }
}
