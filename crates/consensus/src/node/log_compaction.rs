//! How long the log may become.
//!
//! Whoever joins, or was away, is sent the newest snapshot and applies the log behind it. openraft counts entries, and
//! one entry holds anything from nothing to some thousand commands. So a log of few entries may take minutes to apply.
//! Bytes tell much better how long that takes. A snapshot costs as much as the tables hold, however. So what the log may
//! take grows with them: then snapshots write less than the log does.

use std::time::Duration;

use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver as _;

use super::RaftInstance;
use crate::leader::transfer::ProposalPause;
use crate::options::Tuning;
use crate::types::TypeConfig;

/// How often the size of the log is checked.
const LOG_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The log may take so many times what the tables hold. A snapshot makes it half as long, so snapshots write half as
/// much as the log, at most.
const LOG_TO_STATE_RATIO: u64 = 4;
/// The longest time to wait for the snapshot that allows the log to be shortened.
const SNAPSHOT_WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// While new entries are slowed, none is written for so long, and then they are for as long. That is no harm to a
/// lease.
const THROTTLE_PAUSE: Duration = Duration::from_millis(50);

impl RaftInstance {
    /// Keeps the log short enough to be applied soon, and from taking too much of the disk. All nodes have the same log:
    /// their disks would be full at the same entry.
    pub(super) async fn run_log_compaction(&self) {
        let disk_max = self.options.tuning.log_bytes_max;
        loop {
            self.throttle_until_next_check(self.log.purge_point_for_size(disk_max.saturating_mul(3) / 2).is_some())
                .await;
            let state_bytes = self.published.state.read().stored_bytes();
            let bytes_max = replay_bytes_max(&self.options.tuning, state_bytes);
            let Some(excess) = self.log.purge_point_for_size(bytes_max.min(disk_max)) else {
                self.replace_oversized_snapshot(bytes_max).await;
                continue;
            };
            // For the sake of a peer that lags, the log may take twice as much of the disk.
            if let Some(excess) = self.log.purge_point_for_size(disk_max.saturating_mul(2)) {
                self.snapshots.transfers.set_retain_from(excess);
            }
            let covered = |metrics: &RaftMetrics<TypeConfig>| metrics.snapshot.is_some_and(|last| last.index >= excess);
            // The triggers fail only once openraft has stopped. The wait fails if the snapshot takes too long; then the
            // next round tries again.
            let is_covered = covered(&self.raft.metrics().borrow_watched());
            if !is_covered {
                let _ = self.raft.trigger().snapshot().await;
            }
            if self.raft.wait(Some(SNAPSHOT_WAIT_TIMEOUT)).metrics(covered, "snapshot before log purge").await.is_ok() {
                let _ = self.raft.trigger().purge_log(excess).await;
            }
        }
    }

    /// Writes a snapshot if most of the newest one is of rows that have gone since. Other nodes would be sent all of it.
    async fn replace_oversized_snapshot(&self, bytes_max: u64) {
        let bytes = self.snapshots.newest.lock().as_ref().map_or(0, |newest| newest.bytes);
        if bytes > bytes_max {
            let _ = self.raft.trigger().snapshot().await;
        }
    }

    /// Waits until the log is looked at again. If it has become long for a peer that does not catch up, new entries are
    /// slowed meanwhile. Otherwise that peer would need one snapshot after the other.
    async fn throttle_until_next_check(&self, is_long: bool) {
        if !is_long || !self.snapshots.transfers.has_repeated_transfer() {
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

/// How long the log may be, and how large a snapshot, when the tables hold so many bytes.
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

    async fn start(dir: &Path, tuning: Tuning) -> Node {
        testing::start_with(dir, tuning, Storage::new(Arc::new(SmallSegmentBackend))).await.0
    }

    fn session(number: u128) -> LeaseId {
        LeaseId(number << 64 | 1)
    }

    /// An entry of more than a KiB.
    async fn open(node: &Node, number: u128) {
        let (namespace, owner, metadata) = ("default".to_owned(), "o".to_owned(), "m".repeat(1_024));
        let open = OpenSession { session: session(number), namespace, ttl_ms: 60_000, owner, metadata };
        node.submit(Operation::OpenSession(open), deadline_after(TEST_TIMEOUT)).await.unwrap();
    }

    async fn close(node: &Node, number: u128) {
        let close = Operation::CloseLease(CloseLease { lease: session(number) });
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
        eventually("it is shortened", || log.purge_point_for_size(512 << 10).is_none() && log.purged().is_some()).await;
        let kept = log.last().unwrap().index - log.purged().unwrap().index;
        assert!((50..900).contains(&kept), "the last {kept} are kept, for those who lag a little");
    }

    /// All nodes have the same log: their disks would be full at the same entry.
    #[tokio::test]
    async fn log_is_compacted_when_it_exceeds_byte_limit() {
        let dir = TempDir::new().unwrap();
        let node = start(dir.path(), Tuning { log_bytes_max: 512 << 10, ..Tuning::default() }).await;
        for number in 1..=800 {
            open(&node, number).await;
        }
        assert_log_compacted(&node).await;
        node.shutdown().await;
    }

    /// A node that lost its data would have to apply all of it, to end up with next to nothing.
    #[tokio::test]
    async fn log_is_compacted_when_much_larger_than_state() {
        let dir = TempDir::new().unwrap();
        let node = start(dir.path(), Tuning { replay_bytes: 512 << 10, ..Tuning::default() }).await;
        for number in 1..=800 {
            open(&node, number).await;
            close(&node, number).await;
        }
        assert_log_compacted(&node).await;
        node.shutdown().await;
    }

    #[tokio::test]
    async fn oversized_snapshot_is_replaced_after_state_shrinks() {
        let dir = TempDir::new().unwrap();
        let node = start(dir.path(), Tuning { replay_bytes: 256 << 10, ..Tuning::default() }).await;
        for number in 1..=300 {
            open(&node, number).await;
        }
        node.instance.raft.trigger().snapshot().await.unwrap();
        let bytes = || node.instance.snapshots.newest.lock().as_ref().map_or(0, |newest| newest.bytes);
        eventually("there is a snapshot of all sessions", || bytes() > 300 << 10).await;
        // From here on the log gives no reason for another one.
        node.instance.raft.trigger().purge_log(node.instance.log.last().unwrap().index).await.unwrap();
        eventually("the log is short", || node.instance.log.purge_point_for_size(128 << 10).is_none()).await;
        for number in 1..=300 {
            close(&node, number).await;
        }
        eventually("there is a small one", || bytes() < 100 << 10).await;
        node.shutdown().await;
    }

    #[test]
    fn log_limit_grows_with_state_size() {
        let (small, mib) = (Tuning::default(), 1 << 20);
        assert_eq!(super::replay_bytes_max(&small, 0), small.replay_bytes);
        for state_bytes in [100 * mib, 400 * mib, 4_000 * mib] {
            // A snapshot takes the place of half of this.
            assert!(super::replay_bytes_max(&small, state_bytes) / 2 >= 2 * state_bytes);
        }
    }
}
