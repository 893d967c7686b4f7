//! What the log is kept for, beyond the newest snapshot.
//!
//! openraft purges the log up to a new snapshot. A peer that is still being sent the snapshot before that would then
//! miss the entries after it. It would need the next snapshot, and so on for as long as the cluster is busy. So
//! openraft is told of a new snapshot only after the transfers under way have ended, and after the peers that took a
//! snapshot have got beyond the new one with the entries that follow.
//!
//! openraft purges nothing that it still has to send to a peer entry by entry. A peer that is always slower than the
//! others would make the log grow for ever. So at some point such a peer is cut off, and gets a snapshot.
//!
//! A peer that needs a second snapshot would go on like that. So from then on only the disk bounds what is kept for it,
//! and new entries are slowed when the log comes close to that (`node::log_length`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

/// The most entries that are kept for the sake of one peer, until it needs a second snapshot.
const KEPT_ENTRIES_MAX: u64 = 400_000;
/// A peer that took a snapshot and has made no progress for this long is taken for gone. No entries are kept for it.
const STUCK_MAX: Duration = Duration::from_secs(60);
/// A peer that is no further behind than this counts as caught up. Far more entries are kept behind each snapshot.
const LEVEL_ENTRIES: u64 = 1_000;

/// The peers that are taking a snapshot from this node, or have taken one. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Transfers {
    takers: Arc<watch::Sender<Takers>>,
    /// Index of the last applied entry.
    applied: watch::Receiver<u64>,
    /// Entries before this one go even if a peer needs them, because the log takes too much of the disk. It is set
    /// again for as long as that lasts.
    kept_from: Arc<watch::Sender<u64>>,
}

#[derive(Default)]
struct Takers {
    /// Snapshots that are being sent.
    running: usize,
    /// The peers that have taken a snapshot, and the last entry that each of them is known to have.
    catching_up: BTreeMap<u64, u64>,
    /// How many snapshots each peer has taken since it last had the whole log.
    snapshots: BTreeMap<u64, u32>,
}

impl Takers {
    fn are_beyond(&self, snapshot: u64) -> bool {
        self.running == 0 && self.catching_up.values().all(|matching| *matching >= snapshot)
    }

    fn needs_another(&self, peer: u64) -> bool {
        self.snapshots.get(&peer).is_some_and(|count| *count > 1)
    }

    fn one_needs_another(&self) -> bool {
        self.catching_up.keys().any(|peer| self.needs_another(*peer))
    }
}

/// A snapshot that is being sent. The transfer ends when this is dropped.
pub(crate) struct Transfer(Transfers);

impl Transfers {
    pub(crate) fn new(applied: watch::Receiver<u64>) -> Self {
        Self { takers: Arc::default(), applied, kept_from: Arc::default() }
    }

    pub(crate) fn begin(&self) -> Transfer {
        self.takers.send_modify(|takers| takers.running += 1);
        Transfer(self.clone())
    }

    /// Notes that the log of a peer is the same as this node's up to an entry.
    pub(crate) fn note_matching(&self, peer: u64, matching: u64) {
        if self.takers.borrow().snapshots.is_empty() {
            return;
        }
        let is_level = matching.saturating_add(LEVEL_ENTRIES) >= *self.applied.borrow();
        self.takers.send_if_modified(|takers| {
            if is_level {
                takers.snapshots.remove(&peer);
                return takers.catching_up.remove(&peer).is_some();
            }
            let known = takers.catching_up.get_mut(&peer);
            known.is_some_and(|known| std::mem::replace(known, matching) != matching)
        });
    }

    /// Forgets all peers. This node no longer leads, or it stops, and sends nothing more.
    pub(crate) fn forget(&self) {
        self.takers.send_if_modified(|takers| {
            takers.snapshots.clear();
            !std::mem::take(&mut takers.catching_up).is_empty()
        });
    }

    /// Whether a peer is catching up that has needed more than one snapshot for it.
    pub(crate) fn are_hard(&self) -> bool {
        self.takers.borrow().one_needs_another()
    }

    /// Notes that the log is far too long. Entries before this one are neither sent to peers that lag nor kept for
    /// them.
    pub(crate) fn keep_from(&self, index: u64) {
        self.kept_from.send_replace(index);
    }

    /// Whether a peer whose log ends at `matching` gets a snapshot instead of the entries that follow.
    pub(crate) fn is_left_behind(&self, peer: u64, matching: u64) -> bool {
        let is_far = matching.saturating_add(KEPT_ENTRIES_MAX) < *self.applied.borrow();
        is_far && !self.takers.borrow().needs_another(peer) || matching < *self.kept_from.borrow()
    }

    /// Returns once none of the peers that took a snapshot has made progress for [`STUCK_MAX`].
    async fn all_are_stuck(&self) {
        let mut takers = self.takers.subscribe();
        // A transfer may take longer than that, and comes to an end.
        while takers.wait_for(|takers| takers.running == 0).await.is_ok()
            && matches!(tokio::time::timeout(STUCK_MAX, takers.changed()).await, Ok(Ok(())))
        {}
    }

    /// Returns when the log may be purged for the sake of a new snapshot, whose last entry is `snapshot`. That is when
    /// no peer needs the older entries, or when the log has grown too long since.
    pub(crate) async fn make_way(&self, snapshot: u64) {
        let (mut takers, mut applied) = (self.takers.subscribe(), self.applied.clone());
        let mut kept_from = self.kept_from.subscribe();
        let is_long = |applied: &u64| *applied >= snapshot.saturating_add(KEPT_ENTRIES_MAX) && !self.are_hard();
        // If one of the senders is gone, the node has stopped.
        tokio::select! {
            biased;
            _ = takers.wait_for(|takers| takers.are_beyond(snapshot)) => {}
            _ = applied.wait_for(is_long) => {
                tracing::warn!(snapshot, "a peer catching up from a snapshot is still behind after {KEPT_ENTRIES_MAX} \
                     more entries: it will need a new snapshot");
            }
            _ = kept_from.changed() => {
                tracing::warn!(snapshot, "the Raft log is too large on disk to retain entries for a peer catching up \
                     from a snapshot: the peer will need a new snapshot");
            }
            () = self.all_are_stuck() => {
                tracing::warn!(snapshot, "a peer catching up from a snapshot has made no progress for {STUCK_MAX:?}: \
                     it will need a new snapshot");
            }
        }
        self.takers.send_if_modified(|takers| !std::mem::take(&mut takers.catching_up).is_empty());
    }
}

impl Transfer {
    /// Notes that the peer has the snapshot, whose last entry is `last`.
    pub(crate) fn arrived(self, peer: u64, last: u64) {
        self.0.takers.send_modify(|takers| {
            takers.catching_up.insert(peer, last);
            *takers.snapshots.entry(peer).or_default() += 1;
        });
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        self.0.takers.send_modify(|takers| takers.running -= 1);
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
    async fn a_snapshot_makes_way_for_those_on_their_way() {
        let applied = watch::Sender::new(70);
        let transfers = Transfers::new(applied.subscribe());
        assert!(is_ready(pin!(transfers.make_way(70))));
        let (one, other) = (transfers.begin(), transfers.begin());
        let mut way = pin!(transfers.make_way(70));
        assert!(!is_ready(way.as_mut()));
        drop(one);
        assert!(!is_ready(way.as_mut()));
        drop(other);
        assert!(is_ready(way));
    }

    #[tokio::test(start_paused = true)]
    async fn a_snapshot_waits_until_who_took_one_before_is_beyond_it() {
        let applied = watch::Sender::new(9_000);
        let transfers = Transfers::new(applied.subscribe());
        transfers.begin().arrived(2, 40);
        let mut way = pin!(transfers.make_way(70));
        assert!(!is_ready(way.as_mut()));
        transfers.note_matching(3, 70);
        transfers.note_matching(2, 69);
        assert!(!is_ready(way.as_mut()));
        transfers.note_matching(2, 70);
        assert!(is_ready(way));
        assert!(is_ready(pin!(transfers.make_way(90))), "it is a peer like the others from now on");
    }

    #[tokio::test(start_paused = true)]
    async fn who_has_caught_up_once_holds_nothing_back_any_more() {
        let applied = watch::Sender::new(9_000);
        let transfers = Transfers::new(applied.subscribe());
        transfers.begin().arrived(2, 40);
        transfers.note_matching(2, 9_000 - LEVEL_ENTRIES);
        applied.send_replace(20_000);
        assert!(is_ready(pin!(transfers.make_way(19_000))));
        transfers.begin().arrived(2, 19_000);
        transfers.forget();
        assert!(is_ready(pin!(transfers.make_way(20_000))), "others lead");
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_that_took_a_snapshot_and_went_away_is_not_waited_for() {
        let applied = watch::Sender::new(9_000);
        let transfers = Transfers::new(applied.subscribe());
        transfers.begin().arrived(2, 40);
        let begun = deadline_after(Duration::ZERO);
        let gets_on = async {
            for matching in 41..44 {
                tokio::time::sleep(STUCK_MAX / 2).await;
                transfers.note_matching(2, matching);
            }
        };
        tokio::join!(transfers.make_way(9_000), gets_on);
        assert_eq!(deadline_after(Duration::ZERO) - begun, STUCK_MAX / 2 * 3 + STUCK_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn a_log_that_takes_too_much_of_the_disk_waits_for_nobody() {
        let applied = watch::Sender::new(70);
        let transfers = Transfers::new(applied.subscribe());
        let _arriving = transfers.begin();
        let mut way = pin!(transfers.make_way(70));
        assert!(!is_ready(way.as_mut()) && !transfers.is_left_behind(2, 39));
        transfers.keep_from(40);
        assert!(is_ready(way) && transfers.is_left_behind(2, 39) && !transfers.is_left_behind(2, 40));
    }

    #[tokio::test(start_paused = true)]
    async fn the_log_does_not_grow_for_ever_for_one_that_never_arrives() {
        let applied = watch::Sender::new(70);
        let transfers = Transfers::new(applied.subscribe());
        let _stuck = transfers.begin();
        let mut way = pin!(transfers.make_way(70));
        applied.send_replace(69 + KEPT_ENTRIES_MAX);
        assert!(!is_ready(way.as_mut()) && !transfers.is_left_behind(2, 69));
        applied.send_replace(70 + KEPT_ENTRIES_MAX);
        assert!(is_ready(way) && transfers.is_left_behind(2, 69));
    }

    #[tokio::test(start_paused = true)]
    async fn who_needs_a_second_snapshot_is_kept_the_log_for_as_long_as_the_disk_allows() {
        let applied = watch::Sender::new(70);
        let transfers = Transfers::new(applied.subscribe());
        transfers.begin().arrived(2, 40);
        assert!(!transfers.are_hard());
        transfers.begin().arrived(2, 60);
        let mut way = pin!(transfers.make_way(70));
        applied.send_replace(2 * KEPT_ENTRIES_MAX);
        assert!(!is_ready(way.as_mut()) && transfers.are_hard() && !transfers.is_left_behind(2, 60));
        assert!(transfers.is_left_behind(3, 60), "only for that one");
        transfers.keep_from(61);
        assert!(is_ready(way) && transfers.is_left_behind(2, 60));
        transfers.begin().arrived(2, 80);
        transfers.note_matching(2, 2 * KEPT_ENTRIES_MAX);
        assert!(!transfers.are_hard(), "it has caught up");
    }
}
