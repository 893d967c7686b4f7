//! Rejects new locks and sessions while memory is low.
//!
//! The kernel kills a process that uses too much memory, and would kill it again after each restart, because the locks
//! are still there. New locks are therefore rejected before that point. Renewals and releases continue to work.
//!
//! Every node stores every lock, so a node also rejects new locks while any voter is at its memory limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use leasehold_consensus::{Node, runtime};
use leasehold_os::memory;
use leasehold_platform::simulation;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::error::{CallError, CallResult};

/// Interval between memory checks. Up to 100,000 locks may be acquired between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Minimum number of rows at which new locks are rejected. With fewer, the memory is used by something else,
/// and rejecting locks would not help.
const ROW_LIMIT_MIN: usize = 10_000;
/// The name of the setting, for error messages.
const SETTING_NAME: &str = "memory-mib";

/// Tracks whether there is enough memory for new locks.
#[derive(Debug)]
pub(crate) struct MemoryLimit {
    bytes_max: u64,
    is_full: AtomicBool,
    /// The id of another node that is at its memory limit, or 0 if there is none.
    out_of_memory_node: AtomicU64,
}

/// The number of rows (locks, waits and sessions) that fit in memory.
///
/// Memory usage does not drop when locks are released, because the process keeps the memory for reuse. The row count at
/// which memory was full therefore serves as the limit from then on.
#[derive(Debug, Default)]
struct RowLimit(Option<HighWatermark>);

/// Memory usage and row count at the time when memory was full.
#[derive(Debug, Clone, Copy)]
struct HighWatermark {
    used_bytes: u64,
    row_count: usize,
}

impl RowLimit {
    /// Updates the limit from the current memory usage, and returns whether `row_count` has reached it.
    fn update_and_check(&mut self, used_bytes: u64, bytes_max: u64, row_count: usize) -> bool {
        if used_bytes < bytes_max / 10 * 9 {
            self.0 = None;
        } else if used_bytes > bytes_max
            && row_count >= ROW_LIMIT_MIN
            && self.0.is_none_or(|full| used_bytes > full.used_bytes + full.used_bytes / 50)
        {
            self.0 = Some(HighWatermark { used_bytes, row_count });
        }
        self.0.is_some_and(|full| row_count >= full.row_count - full.row_count / 20)
    }
}

impl MemoryLimit {
    /// Monitors memory usage until `stop` is canceled.
    pub(crate) fn start(node: Node, bytes_max: u64, stop: CancellationToken) -> Arc<Self> {
        let limit = Arc::new(Self::new(bytes_max));
        let shared = Arc::clone(&limit);
        runtime::spawn(async move {
            let mut row_limit = RowLimit::default();
            while stop.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_some() {
                let count = node.state().table_sizes().row_count();
                let (used, is_full) = match simulation::lacks_memory(node.id()) {
                    Some(is_full) => (0, is_full),
                    None => {
                        let Some(used) = memory::used_bytes() else { return };
                        (used, row_limit.update_and_check(used, shared.bytes_max, count))
                    }
                };
                if shared.is_full.swap(is_full, Ordering::Relaxed) != is_full {
                    let (used, max) = (used >> 20, shared.bytes_max >> 20);
                    if is_full {
                        warn!(
                            used,
                            max,
                            count,
                            "memory limit reached: rejecting new locks until existing ones are released. See \
                             tuning.memory-mib (used and max are in MiB)"
                        );
                    } else {
                        info!(used, max, count, "memory is available for new locks again");
                    }
                }
                shared.set_out_of_memory_node(
                    node.sync_memory_status(is_full).filter(|full| *full != node.id()).unwrap_or(0),
                );
            }
        });
        limit
    }

    fn new(bytes_max: u64) -> Self {
        Self { bytes_max, is_full: AtomicBool::new(false), out_of_memory_node: AtomicU64::new(0) }
    }

    fn set_out_of_memory_node(&self, full: u64) {
        let before = self.out_of_memory_node.swap(full, Ordering::Relaxed);
        if full != 0 && full != before {
            warn!(
                node = full,
                "another node has reached its memory limit: rejecting new locks until existing ones are released"
            );
        } else if full != before {
            info!(node = before, "another node has memory available for new locks again");
        }
    }

    /// Returns an error if this node or another one is at its memory limit.
    pub(crate) fn check(&self) -> CallResult<()> {
        if self.is_full.load(Ordering::Relaxed) {
            let max = usize::try_from(self.bytes_max >> 20).unwrap_or(usize::MAX);
            return Err(CallError::LimitReached { limit: SETTING_NAME, max });
        }
        match self.out_of_memory_node.load(Ordering::Relaxed) {
            0 => Ok(()),
            node => Err(CallError::NodeFull { limit: SETTING_NAME, node }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_locks_free_capacity_although_memory_usage_stays_high() {
        let mut limit = RowLimit::default();
        let mut is_full = |used, count| limit.update_and_check(used, 1_000, count);
        assert!(!is_full(1_100, 50), "few locks are held");
        assert!(!is_full(950, 100_000));
        assert!(is_full(1_001, 100_000));
        assert!(is_full(1_001, 96_000));
        assert!(!is_full(1_001, 60_000), "many were released");
        assert!(is_full(1_001, 95_000));
        assert!(is_full(1_100, 70_000), "larger locks");
        assert!(!is_full(800, 100_000));
    }

    #[test]
    fn new_locks_are_rejected_while_another_node_is_full() {
        let limit = MemoryLimit::new(u64::MAX);
        assert_eq!(limit.check(), Ok(()));
        limit.set_out_of_memory_node(3);
        let error = limit.check().unwrap_err();
        assert!(error.to_string().contains("node 3") && error.to_string().contains("memory-mib"), "{error}");
        limit.set_out_of_memory_node(0);
        assert_eq!(limit.check(), Ok(()));
    }
}
