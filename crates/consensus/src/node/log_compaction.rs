//! Log compaction by size.
//!
//! A node that joins or was offline receives the newest snapshot and replays the log after it. openraft compacts by
//! entry count, but an entry holds anywhere from zero to thousands of commands, so even a log with few entries can take
//! minutes to replay. Size in bytes predicts replay time much better. The cost of a snapshot is proportional to the
//! size of the state, so the log's size limit grows with the state. This keeps snapshot writes below log writes.

use std::time::Duration;

use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver as _;

use super::RaftInstance;
use crate::leader::transfer::ProposalPause;
use crate::options::Tuning;
use crate::types::TypeConfig;

/// How often the size of the log is checked.
const LOG_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The log may grow to this multiple of the state's size. Each compaction writes one snapshot and purges half of the
/// log, so snapshots write at most half as many bytes as the log does.
const LOG_TO_STATE_RATIO: u64 = 4;
/// How long to wait for the snapshot that allows the log to be purged.
const SNAPSHOT_WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// While writes are throttled, proposals alternately pause and run for this long. The pause is too short to endanger a
/// lease.
const THROTTLE_PAUSE: Duration = Duration::from_millis(50);

impl RaftInstance {
    /// Keeps the log short enough to replay quickly, and limits its disk usage. All nodes have the same log, so their
    /// disks would fill up at the same entry.
    pub(super) async fn run_log_compaction(&self) {
        let disk_max = self.options.tuning.log_bytes_max;
        loop {
            self.throttle_until_next_check(self.log.purge_point_for_size(disk_max.saturating_mul(3) / 2).is_some())
                .await;
            let state_bytes = self.published.state.read().stored_bytes();
            let bytes_max = replay_bytes_max(&self.options.tuning, state_bytes);
            let Some(purge_index) = self.log.purge_point_for_size(bytes_max.min(disk_max)) else {
                self.replace_oversized_snapshot(bytes_max).await;
                continue;
            };
            // To let a lagging peer catch up, the log may grow to twice its disk limit.
            if let Some(purge_index) = self.log.purge_point_for_size(disk_max.saturating_mul(2)) {
                self.snapshots.transfers.set_min_retained_index(purge_index);
            }
            let covered =
                |metrics: &RaftMetrics<TypeConfig>| metrics.snapshot.is_some_and(|last| last.index >= purge_index);
            // The triggers fail only if openraft has stopped. The wait fails if the snapshot takes too long, in which
            // case the next iteration retries.
            let is_covered = covered(&self.raft.metrics().borrow_watched());
            if !is_covered {
                let _ = self.raft.trigger().snapshot().await;
            }
            if self.raft.wait(Some(SNAPSHOT_WAIT_TIMEOUT)).metrics(covered, "snapshot before log purge").await.is_ok() {
                let _ = self.raft.trigger().purge_log(purge_index).await;
            }
        }
    }

    /// Writes a new snapshot if the newest one consists mostly of rows that have since been deleted. Otherwise peers
    /// would be sent all of those rows.
    async fn replace_oversized_snapshot(&self, bytes_max: u64) {
        let bytes = self.snapshots.newest.lock().as_ref().map_or(0, |newest| newest.size_bytes);
        if bytes > bytes_max {
            let _ = self.raft.trigger().snapshot().await;
        }
    }

    /// Waits until the next check of the log. If the log has grown long because a peer is not catching up, throttles
    /// proposals in the meantime. Otherwise that peer would need one snapshot after another.
    async fn throttle_until_next_check(&self, is_log_long: bool) {
        if !is_log_long || !self.snapshots.transfers.has_repeated_transfer() {
            return tokio::time::sleep(LOG_CHECK_INTERVAL).await;
        }
        tracing::warn!("a follower is falling behind: throttling writes");
        for _ in 0..LOG_CHECK_INTERVAL.as_millis() / (2 * THROTTLE_PAUSE).as_millis() {
            let pause = ProposalPause::new(&self.leadership);
            tokio::time::sleep(THROTTLE_PAUSE).await;
            drop(pause);
            tokio::time::sleep(THROTTLE_PAUSE).await;
        }
    }
}

/// Returns the size limit for the log and for a snapshot, given the size of the state.
fn replay_bytes_max(tuning: &Tuning, state_bytes: u64) -> u64 {
    tuning.replay_bytes.max(LOG_TO_STATE_RATIO * state_bytes)
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use leasehold_state_machine::{CloseLease, LeaseId, OpenSession, Operation};
    use tempfile::TempDir;

    use super::super::RETRY_INTERVAL;
    use crate::node::Node;
    use crate::options::Tuning;
    use crate::storage::Storage;
    use crate::storage::log::SmallSegmentBackend;
    use crate::testing::{self, TEST_TIMEOUT};
    use crate::types::clock::deadline_after;

    async fn start_node(dir: &Path, tuning: Tuning) -> Node {
        testing::start_node_with(dir, tuning, Storage::new(Arc::new(SmallSegmentBackend))).await.0
    }

    fn session_id(number: u128) -> LeaseId {
        LeaseId(number << 64 | 1)
    }

    /// Writes an entry of more than 1 KiB.
    async fn open_session(node: &Node, number: u128) {
        let (namespace, owner, metadata) = ("default".to_owned(), "o".to_owned(), "m".repeat(1_024));
        let open = OpenSession { session: session_id(number), namespace, ttl_ms: 60_000, owner, metadata };
        node.submit(Operation::OpenSession(open), deadline_after(TEST_TIMEOUT)).await.unwrap();
    }

    async fn close_session(node: &Node, number: u128) {
        let close = Operation::CloseLease(CloseLease { lease: session_id(number) });
        node.submit(close, deadline_after(TEST_TIMEOUT)).await.unwrap();
    }

    async fn eventually(description: &str, mut condition: impl FnMut() -> bool) {
        let wait = async {
            while !condition() {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        };
        tokio::time::timeout(TEST_TIMEOUT, wait).await.expect(description);
    }

    async fn assert_log_compacted(node: &Node) {
        let log = &node.instance.log;
        eventually("it is shortened", || {
            log.purge_point_for_size(512 << 10).is_none() && log.last_purged_id().is_some()
        })
        .await;
        let kept = log.last_log_id().unwrap().index - log.last_purged_id().unwrap().index;
        assert!((50..900).contains(&kept), "the last {kept} are kept for lagging followers");
    }

    /// All nodes have the same log, so their disks would fill up at the same entry.
    #[tokio::test]
    async fn log_is_compacted_when_it_exceeds_byte_limit() {
        let dir = TempDir::new().unwrap();
        let node = start_node(dir.path(), Tuning { log_bytes_max: 512 << 10, ..Tuning::default() }).await;
        for number in 1..=800 {
            open_session(&node, number).await;
        }
        assert_log_compacted(&node).await;
        node.shutdown().await;
    }

    /// A node that lost its data would have to replay the whole log, only to end up with an almost empty state.
    #[tokio::test]
    async fn log_is_compacted_when_much_larger_than_state() {
        let dir = TempDir::new().unwrap();
        let node = start_node(dir.path(), Tuning { replay_bytes: 512 << 10, ..Tuning::default() }).await;
        for number in 1..=800 {
            open_session(&node, number).await;
            close_session(&node, number).await;
        }
        assert_log_compacted(&node).await;
        node.shutdown().await;
    }

    #[tokio::test]
    async fn oversized_snapshot_is_replaced_after_state_shrinks() {
        let dir = TempDir::new().unwrap();
        let node = start_node(dir.path(), Tuning { replay_bytes: 256 << 10, ..Tuning::default() }).await;
        for number in 1..=300 {
            open_session(&node, number).await;
        }
        node.instance.raft.trigger().snapshot().await.unwrap();
        let bytes = || node.instance.snapshots.newest.lock().as_ref().map_or(0, |newest| newest.size_bytes);
        eventually("there is a snapshot of all sessions", || bytes() > 300 << 10).await;
        // openraft registers the snapshot after the store does, and ignores a purge until then.
        let wait = node.instance.raft.wait(Some(TEST_TIMEOUT));
        wait.metrics(|metrics| metrics.snapshot.is_some(), "the snapshot is registered").await.unwrap();
        // Purge the log, so that its size does not trigger another snapshot.
        node.instance.raft.trigger().purge_log(node.instance.log.last_log_id().unwrap().index).await.unwrap();
        eventually("the log is short", || node.instance.log.purge_point_for_size(128 << 10).is_none()).await;
        for number in 1..=300 {
            close_session(&node, number).await;
        }
        eventually("there is a small one", || bytes() < 100 << 10).await;
        node.shutdown().await;
    }

    #[test]
    fn log_limit_grows_with_state_size() {
        let (small, mib) = (Tuning::default(), 1 << 20);
        assert_eq!(super::replay_bytes_max(&small, 0), small.replay_bytes);
        for state_bytes in [100 * mib, 400 * mib, 4_000 * mib] {
            // Each snapshot replaces half of the log.
            assert!(super::replay_bytes_max(&small, state_bytes) / 2 >= 2 * state_bytes);
        }
    }
}
