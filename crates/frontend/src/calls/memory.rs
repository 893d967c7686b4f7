//! Refuses new locks while memory is short.
//!
//! The kernel kills a process that takes too much, and kills it again after each start, because the locks are still
//! there. So new locks are refused before that. Renewals and releases go on.
//!
//! All nodes hold the same locks. So each of them also refuses new ones while a voter has no memory for them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use leasehold_consensus::{Node, runtime};
use leasehold_platform::{memory, simulation};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::error::CallError;

/// How often the memory is looked at. A hundred thousand locks may come meanwhile.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The share of the machine's or container's memory that a node takes by default, in percent. A checkpoint and a
/// snapshot need some beside the tables.
const DEFAULT_PERCENT: u64 = 60;
/// With fewer locks and waits, something else takes the memory, and refusing locks would not help.
const ROWS_MIN: usize = 10_000;
/// The setting that errors name.
const SETTING_NAME: &str = "memory-mib";

/// Whether there is memory for more locks.
#[derive(Debug)]
pub(crate) struct MemoryLimit {
    bytes_max: u64,
    is_full: AtomicBool,
    /// The number of another node that has no memory for more locks. 0: none is known.
    full_node: AtomicU64,
}

/// The number of locks and waits that fit into the memory.
///
/// The memory of the process does not show what was released: the process keeps it and uses it again. So the number at
/// which the memory was full counts from then on.
#[derive(Debug, Default)]
struct RowLimit(Option<FullWatermark>);

/// A moment at which the memory was full.
#[derive(Debug, Clone, Copy)]
struct FullWatermark {
    used_bytes: u64,
    row_count: usize,
}

impl RowLimit {
    /// Whether `count` locks and waits are all that fit, while the process uses `used` bytes.
    fn is_reached(&mut self, used_bytes: u64, bytes_max: u64, row_count: usize) -> bool {
        if used_bytes < bytes_max / 10 * 9 {
            self.0 = None;
        } else if used_bytes > bytes_max
            && row_count >= ROWS_MIN
            && self.0.is_none_or(|full| used_bytes > full.used_bytes + full.used_bytes / 50)
        {
            self.0 = Some(FullWatermark { used_bytes, row_count });
        }
        self.0.is_some_and(|full| row_count >= full.row_count - full.row_count / 20)
    }
}

impl MemoryLimit {
    /// Looks at the memory until `stop`. `bytes_max`: None is [`DEFAULT_PERCENT`].
    pub(crate) fn start(node: Node, bytes_max: Option<u64>, stop: CancellationToken) -> Arc<Self> {
        let default = || memory::limit_bytes().map_or(u64::MAX, |total| total / 100 * DEFAULT_PERCENT);
        let limit = Arc::new(Self::new(bytes_max.unwrap_or_else(default)));
        if simulation::is_running() {
            // All simulated nodes share one process.
            return limit;
        }
        let shared = Arc::clone(&limit);
        runtime::spawn(async move {
            let mut row_limit = RowLimit::default();
            while stop.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_some() {
                let Some(used) = memory::used_bytes() else { return };
                let count = node.state().sizes().grants_and_waits();
                let is_full = row_limit.is_reached(used, shared.bytes_max, count);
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
                shared.set_full_node(node.sync_memory_status(is_full).filter(|full| *full != node.id()).unwrap_or(0));
            }
        });
        limit
    }

    fn new(bytes_max: u64) -> Self {
        Self { bytes_max, is_full: AtomicBool::new(false), full_node: AtomicU64::new(0) }
    }

    fn set_full_node(&self, full: u64) {
        let before = self.full_node.swap(full, Ordering::Relaxed);
        if full != 0 && full != before {
            warn!(
                node = full,
                "another node has reached its memory limit: rejecting new locks until existing ones are released"
            );
        } else if full != before {
            info!(node = before, "another node has memory available for new locks again");
        }
    }

    /// Refuses a call that needs more memory, while there is none.
    pub(crate) fn check(&self) -> Result<(), CallError> {
        if self.is_full.load(Ordering::Relaxed) {
            let max = usize::try_from(self.bytes_max >> 20).unwrap_or(usize::MAX);
            return Err(CallError::LimitReached { limit: SETTING_NAME, max });
        }
        match self.full_node.load(Ordering::Relaxed) {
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
        let mut is_full = |used, count| limit.is_reached(used, 1_000, count);
        assert!(!is_full(1_100, 50), "it is not the locks");
        assert!(!is_full(950, 100_000));
        assert!(is_full(1_001, 100_000));
        assert!(is_full(1_001, 96_000));
        assert!(!is_full(1_001, 60_000), "many were released");
        assert!(is_full(1_001, 95_000));
        assert!(is_full(1_100, 70_000), "larger ones");
        assert!(!is_full(800, 100_000));
    }

    #[test]
    fn new_locks_are_rejected_while_another_node_is_full() {
        let limit = MemoryLimit::new(u64::MAX);
        assert_eq!(limit.check(), Ok(()));
        limit.set_full_node(3);
        let error = limit.check().unwrap_err();
        assert!(error.to_string().contains("node 3") && error.to_string().contains("memory-mib"), "{error}");
        limit.set_full_node(0);
        assert_eq!(limit.check(), Ok(()));
    }
}
