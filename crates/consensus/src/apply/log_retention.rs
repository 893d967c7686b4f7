//! Retains log entries for peers that are catching up from a snapshot.
//!
//! openraft purges the log up to each new snapshot. A peer that is still receiving the previous snapshot would then
//! miss the entries that follow it and need another snapshot, repeatedly, for as long as the cluster is busy. A new
//! snapshot is therefore reported to openraft only after all transfers have finished and their recipients have
//! replicated the log up to it.
//!
//! openraft does not purge entries that it still has to replicate, so a persistently slow peer would make the log grow
//! without bound. Beyond a limit, such a peer gets a snapshot instead.
//!
//! A peer that needs a second snapshot would probably keep needing new ones. For such a peer, retention is limited only
//! by disk space, and proposals are throttled as the log approaches that limit (`node::log_compaction`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::types::RaftId;

/// Maximum number of entries retained for a peer, unless it has needed a second snapshot.
const RETAINED_ENTRIES_MAX: u64 = 400_000;
/// A snapshot recipient that makes no progress for this long is considered down, and no entries are retained for it.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// A peer that lags by at most this many entries counts as caught up. This is safe because purging keeps far more
/// entries before each snapshot.
const CAUGHT_UP_LAG_MAX: u64 = 1_000;

/// Tracks peers that are receiving a snapshot from this node or are catching up from one. Cheap to clone.
#[derive(Clone)]
pub(crate) struct SnapshotTransfers {
    recipients: Arc<watch::Sender<SnapshotRecipients>>,
    /// Index of the last applied entry.
    applied_index: watch::Receiver<u64>,
    /// The lowest index retained for peers. Earlier entries are purged even if a peer needs them. It is updated
    /// repeatedly for as long as the log uses too much disk space.
    min_retained_index: Arc<watch::Sender<u64>>,
}

#[derive(Default)]
struct SnapshotRecipients {
    /// Number of snapshots being sent.
    sends_in_flight: usize,
    /// The matching log index of each peer that is catching up from a snapshot.
    match_indexes: BTreeMap<RaftId, u64>,
    /// Number of snapshots that each peer has received since it was last caught up.
    snapshot_counts: BTreeMap<RaftId, u32>,
}

impl SnapshotRecipients {
    fn have_all_reached(&self, snapshot: u64) -> bool {
        self.sends_in_flight == 0 && self.match_indexes.values().all(|matching| *matching >= snapshot)
    }

    fn has_repeated_transfer(&self, peer: RaftId) -> bool {
        self.snapshot_counts.get(&peer).is_some_and(|count| *count > 1)
    }

    fn has_any_repeated_transfer(&self) -> bool {
        self.match_indexes.keys().any(|peer| self.has_repeated_transfer(*peer))
    }
}

/// Guard for a snapshot that is being sent. Dropping it ends the transfer.
pub(crate) struct SnapshotTransferGuard(SnapshotTransfers);

impl SnapshotTransfers {
    pub(crate) fn new(applied_index: watch::Receiver<u64>) -> Self {
        Self { recipients: Arc::default(), applied_index, min_retained_index: Arc::default() }
    }

    pub(crate) fn begin(&self) -> SnapshotTransferGuard {
        self.recipients.send_modify(|recipients| recipients.sends_in_flight += 1);
        SnapshotTransferGuard(self.clone())
    }

    /// Records that the peer's log matches this node's log up to `matching`.
    pub(crate) fn record_match_index(&self, peer: RaftId, matching: u64) {
        if self.recipients.borrow().snapshot_counts.is_empty() {
            return;
        }
        let is_caught_up = matching.saturating_add(CAUGHT_UP_LAG_MAX) >= *self.applied_index.borrow();
        self.recipients.send_if_modified(|recipients| {
            if is_caught_up {
                recipients.snapshot_counts.remove(&peer);
                return recipients.match_indexes.remove(&peer).is_some();
            }
            let recorded = recipients.match_indexes.get_mut(&peer);
            recorded.is_some_and(|recorded| std::mem::replace(recorded, matching) != matching)
        });
    }

    /// Stops tracking all peers. Called when this node loses leadership or shuts down.
    pub(crate) fn clear(&self) {
        self.recipients.send_if_modified(|recipients| {
            recipients.snapshot_counts.clear();
            !std::mem::take(&mut recipients.match_indexes).is_empty()
        });
    }

    /// Returns whether a peer that is still catching up has needed more than one snapshot.
    pub(crate) fn has_repeated_transfer(&self) -> bool {
        self.recipients.borrow().has_any_repeated_transfer()
    }

    /// Called when the log is far too large. Entries before `index` are no longer retained for lagging peers or sent to
    /// them.
    pub(crate) fn set_min_retained_index(&self, index: u64) {
        self.min_retained_index.send_replace(index);
    }

    /// Returns whether a peer whose log ends at `matching` should get a snapshot instead of entries.
    pub(crate) fn needs_snapshot(&self, peer: RaftId, matching: u64) -> bool {
        let is_far_behind = matching.saturating_add(RETAINED_ENTRIES_MAX) < *self.applied_index.borrow();
        is_far_behind && !self.recipients.borrow().has_repeated_transfer(peer)
            || matching < *self.min_retained_index.borrow()
    }

    /// Returns once no snapshot recipient has made progress for [`STALL_TIMEOUT`].
    async fn wait_until_all_stalled(&self) {
        let mut recipients = self.recipients.subscribe();
        // The timeout does not apply during a transfer, which may take longer but always ends.
        while recipients.wait_for(|recipients| recipients.sends_in_flight == 0).await.is_ok()
            && matches!(tokio::time::timeout(STALL_TIMEOUT, recipients.changed()).await, Ok(Ok(())))
        {}
    }

    /// Waits until the log may be purged up to the index `snapshot`: either no peer needs the older entries, or the log
    /// has grown too long to retain them.
    pub(crate) async fn wait_until_purgeable(&self, snapshot: u64) {
        let (mut recipients, mut applied) = (self.recipients.subscribe(), self.applied_index.clone());
        let mut retain_from = self.min_retained_index.subscribe();
        let is_log_too_long =
            |applied: &u64| *applied >= snapshot.saturating_add(RETAINED_ENTRIES_MAX) && !self.has_repeated_transfer();
        // A closed channel means that the node has stopped.
        tokio::select! {
            biased;
            _ = recipients.wait_for(|recipients| recipients.have_all_reached(snapshot)) => {}
            _ = applied.wait_for(is_log_too_long) => {
                tracing::warn!(snapshot, "a peer catching up from a snapshot is still behind after {RETAINED_ENTRIES_MAX} \
                     more entries: it will need a new snapshot");
            }
            _ = retain_from.changed() => {
                tracing::warn!(snapshot, "the Raft log is too large on disk to retain entries for a peer catching up \
                     from a snapshot: the peer will need a new snapshot");
            }
            () = self.wait_until_all_stalled() => {
                tracing::warn!(snapshot, "a peer catching up from a snapshot has made no progress for {STALL_TIMEOUT:?}: \
                     it will need a new snapshot");
            }
        }
        self.recipients.send_if_modified(|recipients| !std::mem::take(&mut recipients.match_indexes).is_empty());
    }
}

impl SnapshotTransferGuard {
    /// Records that the peer has received the snapshot, whose last entry is `last`.
    pub(crate) fn complete(self, peer: RaftId, last: u64) {
        self.0.recipients.send_modify(|recipients| {
            recipients.match_indexes.insert(peer, last);
            *recipients.snapshot_counts.entry(peer).or_default() += 1;
        });
    }
}

impl Drop for SnapshotTransferGuard {
    fn drop(&mut self) {
        self.0.recipients.send_modify(|recipients| recipients.sends_in_flight -= 1);
    }
}

#[cfg(test)]
mod tests {
    use std::future::Future;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;
    use crate::types::clock::deadline_after;

    fn is_ready(future: std::pin::Pin<&mut impl Future<Output = ()>>) -> bool {
        future.poll(&mut Context::from_waker(Waker::noop())) == Poll::Ready(())
    }

    #[tokio::test(start_paused = true)]
    async fn purge_waits_for_transfers_in_flight() {
        let applied = watch::Sender::new(70);
        let transfers = SnapshotTransfers::new(applied.subscribe());
        assert!(is_ready(pin!(transfers.wait_until_purgeable(70))));
        let (one, other) = (transfers.begin(), transfers.begin());
        let mut purgeable = pin!(transfers.wait_until_purgeable(70));
        assert!(!is_ready(purgeable.as_mut()));
        drop(one);
        assert!(!is_ready(purgeable.as_mut()));
        drop(other);
        assert!(is_ready(purgeable));
    }

    #[tokio::test(start_paused = true)]
    async fn purge_waits_until_recipient_reaches_new_snapshot() {
        let applied = watch::Sender::new(9_000);
        let transfers = SnapshotTransfers::new(applied.subscribe());
        transfers.begin().complete(RaftId(2), 40);
        let mut purgeable = pin!(transfers.wait_until_purgeable(70));
        assert!(!is_ready(purgeable.as_mut()));
        transfers.record_match_index(RaftId(3), 70);
        transfers.record_match_index(RaftId(2), 69);
        assert!(!is_ready(purgeable.as_mut()));
        transfers.record_match_index(RaftId(2), 70);
        assert!(is_ready(purgeable));
        assert!(is_ready(pin!(transfers.wait_until_purgeable(90))), "a caught-up peer no longer blocks purging");
    }

    #[tokio::test(start_paused = true)]
    async fn caught_up_or_cleared_peer_does_not_delay_purge() {
        let applied = watch::Sender::new(9_000);
        let transfers = SnapshotTransfers::new(applied.subscribe());
        transfers.begin().complete(RaftId(2), 40);
        transfers.record_match_index(RaftId(2), 9_000 - CAUGHT_UP_LAG_MAX);
        applied.send_replace(20_000);
        assert!(is_ready(pin!(transfers.wait_until_purgeable(19_000))));
        transfers.begin().complete(RaftId(2), 19_000);
        transfers.clear();
        assert!(is_ready(pin!(transfers.wait_until_purgeable(20_000))), "no longer the leader");
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_recipient_delays_purge_only_until_timeout() {
        let applied = watch::Sender::new(9_000);
        let transfers = SnapshotTransfers::new(applied.subscribe());
        transfers.begin().complete(RaftId(2), 40);
        let started_at = deadline_after(Duration::ZERO);
        let progress = async {
            for matching in 41..44 {
                tokio::time::sleep(STALL_TIMEOUT / 2).await;
                transfers.record_match_index(RaftId(2), matching);
            }
        };
        tokio::join!(transfers.wait_until_purgeable(9_000), progress);
        assert_eq!(deadline_after(Duration::ZERO) - started_at, STALL_TIMEOUT / 2 * 3 + STALL_TIMEOUT);
    }

    #[tokio::test(start_paused = true)]
    async fn oversized_log_is_purged_without_waiting() {
        let applied = watch::Sender::new(70);
        let transfers = SnapshotTransfers::new(applied.subscribe());
        let _in_flight = transfers.begin();
        let mut purgeable = pin!(transfers.wait_until_purgeable(70));
        assert!(!is_ready(purgeable.as_mut()) && !transfers.needs_snapshot(RaftId(2), 39));
        transfers.set_min_retained_index(40);
        assert!(
            is_ready(purgeable) && transfers.needs_snapshot(RaftId(2), 39) && !transfers.needs_snapshot(RaftId(2), 40)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn retention_for_unfinished_transfer_is_bounded() {
        let applied = watch::Sender::new(70);
        let transfers = SnapshotTransfers::new(applied.subscribe());
        let _stuck = transfers.begin();
        let mut purgeable = pin!(transfers.wait_until_purgeable(70));
        applied.send_replace(69 + RETAINED_ENTRIES_MAX);
        assert!(!is_ready(purgeable.as_mut()) && !transfers.needs_snapshot(RaftId(2), 69));
        applied.send_replace(70 + RETAINED_ENTRIES_MAX);
        assert!(is_ready(purgeable) && transfers.needs_snapshot(RaftId(2), 69));
    }

    #[tokio::test(start_paused = true)]
    async fn second_snapshot_extends_retention_to_disk_limit() {
        let applied = watch::Sender::new(70);
        let transfers = SnapshotTransfers::new(applied.subscribe());
        transfers.begin().complete(RaftId(2), 40);
        assert!(!transfers.has_repeated_transfer());
        transfers.begin().complete(RaftId(2), 60);
        let mut purgeable = pin!(transfers.wait_until_purgeable(70));
        applied.send_replace(2 * RETAINED_ENTRIES_MAX);
        assert!(
            !is_ready(purgeable.as_mut())
                && transfers.has_repeated_transfer()
                && !transfers.needs_snapshot(RaftId(2), 60)
        );
        assert!(transfers.needs_snapshot(RaftId(3), 60), "other peers still need one");
        transfers.set_min_retained_index(61);
        assert!(is_ready(purgeable) && transfers.needs_snapshot(RaftId(2), 60));
        transfers.begin().complete(RaftId(2), 80);
        transfers.record_match_index(RaftId(2), 2 * RETAINED_ENTRIES_MAX);
        assert!(!transfers.has_repeated_transfer(), "the peer caught up");
    }
}
