//! How long the log may become.
//!
//! Whoever joins, or was away, is sent the newest snapshot and applies the log behind it. openraft counts entries, and
//! one entry holds anything from nothing to some thousand commands. So a log of few entries may take minutes to apply.
//! Bytes tell much better how long that takes. A snapshot costs as much as the tables hold, however. So what the log may
//! take grows with them: then snapshots write less than the log does.

use std::time::Duration;

use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver as _;

use super::Parts;
use crate::leader::transfer::Held;
use crate::options::Tuning;
use crate::types::TypeConfig;

/// How often the size of the log is checked.
const LOG_LOOK_EVERY: Duration = Duration::from_secs(1);
/// The log may take so many times what the tables hold. A snapshot makes it half as long, so snapshots write half as
/// much as the log, at most.
const LOG_TIMES: u64 = 4;
/// The longest time to wait for the snapshot that allows the log to be shortened.
const LOG_SNAPSHOT_MAX: Duration = Duration::from_secs(60);
/// While new entries are slowed, none is written for so long, and then they are for as long. That is no harm to a
/// lease.
const SLOW_TURN: Duration = Duration::from_millis(50);

impl Parts {
    /// Keeps the log short enough to be applied soon, and from taking too much of the disk. All nodes have the same log:
    /// their disks would be full at the same entry.
    pub(super) async fn bound_log(&self) {
        let disk_max = self.options.tuning.log_bytes_max;
        loop {
            self.slow_down(self.log.excess(disk_max.saturating_mul(3) / 2).is_some()).await;
            let tables = self.published.state.read().stored_bytes();
            let bytes_max = bytes_max(&self.options.tuning, tables);
            let Some(excess) = self.log.excess(bytes_max.min(disk_max)) else {
                self.renew_snapshot(bytes_max).await;
                continue;
            };
            // For the sake of a peer that lags, the log may take twice as much of the disk.
            if let Some(excess) = self.log.excess(disk_max.saturating_mul(2)) {
                self.snapshots.transfers.keep_from(excess);
            }
            let covered = |metrics: &RaftMetrics<TypeConfig>| metrics.snapshot.is_some_and(|last| last.index >= excess);
            // The triggers fail only once openraft has stopped. The wait fails if the snapshot takes too long; then the
            // next round tries again.
            let is_covered = covered(&self.raft.metrics().borrow_watched());
            if !is_covered {
                let _ = self.raft.trigger().snapshot().await;
            }
            if self.raft.wait(Some(LOG_SNAPSHOT_MAX)).metrics(covered, "snapshot before log purge").await.is_ok() {
                let _ = self.raft.trigger().purge_log(excess).await;
            }
        }
    }

    /// Writes a snapshot if most of the newest one is of rows that have gone since. Other nodes would be sent all of it.
    async fn renew_snapshot(&self, bytes_max: u64) {
        let bytes = self.snapshots.newest.lock().as_ref().map_or(0, |newest| newest.bytes);
        if bytes > bytes_max {
            let _ = self.raft.trigger().snapshot().await;
        }
    }

    /// Waits until the log is looked at again. If it has become long for a peer that does not catch up, new entries are
    /// slowed meanwhile. Otherwise that peer would need one snapshot after the other.
    async fn slow_down(&self, is_long: bool) {
        if !is_long || !self.snapshots.transfers.are_hard() {
            return tokio::time::sleep(LOG_LOOK_EVERY).await;
        }
        tracing::warn!("a follower is falling behind: throttling writes");
        for _ in 0..LOG_LOOK_EVERY.as_millis() / (2 * SLOW_TURN).as_millis() {
            let held = Held::new(&self.leadership);
            tokio::time::sleep(SLOW_TURN).await;
            drop(held);
            tokio::time::sleep(SLOW_TURN).await;
        }
    }
}

/// How long the log may be, and how large a snapshot, when the tables hold so many bytes.
fn bytes_max(tuning: &Tuning, tables: u64) -> u64 {
    tuning.replay_bytes.max(LOG_TIMES * tables)
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use leasehold_state_machine::{CloseLease, LeaseId, OpenSession, Operation};
    use tempfile::TempDir;

    use super::super::RETRY;
    use crate::node::Node;
    use crate::options::Tuning;
    use crate::storage::Storage;
    use crate::storage::log::SmallFiles;
    use crate::testing::{self, SOON};
    use crate::types::clock::deadline_after;

    async fn start(folder: &Path, tuning: Tuning) -> Node {
        testing::start_with(folder, tuning, Storage::new(Arc::new(SmallFiles))).await.0
    }

    fn session(number: u128) -> LeaseId {
        LeaseId(number << 64 | 1)
    }

    /// An entry of more than a KiB.
    async fn open(node: &Node, number: u128) {
        let (namespace, owner, metadata) = ("default".to_owned(), "o".to_owned(), "m".repeat(1_024));
        let open = OpenSession { session: session(number), namespace, ttl_ms: 60_000, owner, metadata };
        node.submit(Operation::OpenSession(open), deadline_after(SOON)).await.unwrap();
    }

    async fn close(node: &Node, number: u128) {
        let close = Operation::CloseLease(CloseLease { lease: session(number) });
        node.submit(close, deadline_after(SOON)).await.unwrap();
    }

    async fn eventually(what: &str, mut is_so: impl FnMut() -> bool) {
        let so = async {
            while !is_so() {
                tokio::time::sleep(RETRY).await;
            }
        };
        tokio::time::timeout(SOON, so).await.expect(what);
    }

    async fn is_shortened(node: &Node) {
        let log = &node.parts.log;
        eventually("it is shortened", || log.excess(512 << 10).is_none() && log.purged().is_some()).await;
        let kept = log.last().unwrap().index - log.purged().unwrap().index;
        assert!((50..900).contains(&kept), "the last {kept} are kept, for those who lag a little");
    }

    /// All nodes have the same log: their disks would be full at the same entry.
    #[tokio::test]
    async fn a_log_of_large_entries_is_shortened_long_before_there_are_many() {
        let folder = TempDir::new().unwrap();
        let node = start(folder.path(), Tuning { log_bytes_max: 512 << 10, ..Tuning::default() }).await;
        for number in 1..=800 {
            open(&node, number).await;
        }
        is_shortened(&node).await;
        node.shutdown().await;
    }

    /// A node that lost its data would have to apply all of it, to end up with next to nothing.
    #[tokio::test]
    async fn a_log_that_holds_much_more_than_the_tables_is_shortened_long_before_the_disk_is_full() {
        let folder = TempDir::new().unwrap();
        let node = start(folder.path(), Tuning { replay_bytes: 512 << 10, ..Tuning::default() }).await;
        for number in 1..=800 {
            open(&node, number).await;
            close(&node, number).await;
        }
        is_shortened(&node).await;
        node.shutdown().await;
    }

    #[tokio::test]
    async fn a_snapshot_of_what_has_gone_makes_way_for_a_small_one() {
        let folder = TempDir::new().unwrap();
        let node = start(folder.path(), Tuning { replay_bytes: 256 << 10, ..Tuning::default() }).await;
        for number in 1..=300 {
            open(&node, number).await;
        }
        node.parts.raft.trigger().snapshot().await.unwrap();
        let bytes = || node.parts.snapshots.newest.lock().as_ref().map_or(0, |newest| newest.bytes);
        eventually("there is a snapshot of all sessions", || bytes() > 300 << 10).await;
        // From here on the log gives no reason for another one.
        node.parts.raft.trigger().purge_log(node.parts.log.last().unwrap().index).await.unwrap();
        eventually("the log is short", || node.parts.log.excess(128 << 10).is_none()).await;
        for number in 1..=300 {
            close(&node, number).await;
        }
        eventually("there is a small one", || bytes() < 100 << 10).await;
        node.shutdown().await;
    }

    #[test]
    fn snapshots_write_less_than_the_log_however_much_the_tables_hold() {
        let (small, mib) = (Tuning::default(), 1 << 20);
        assert_eq!(super::bytes_max(&small, 0), small.replay_bytes);
        for tables in [100 * mib, 400 * mib, 4_000 * mib] {
            // A snapshot takes the place of half of this.
            assert!(super::bytes_max(&small, tables) / 2 >= 2 * tables);
        }
    }
}
