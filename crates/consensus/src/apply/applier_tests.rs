//! What applying an entry does to the clocks.

use std::sync::atomic::{AtomicU64, Ordering};

use leasehold_state_machine::{LEVEL_MAX, LeaderStamp, LogTime};
use tempfile::TempDir;

use super::*;
use crate::apply::recovery::recover;
use crate::storage::Storage;
use crate::storage::data_dir::DataDir;
use crate::testing::Deaf;
use crate::types::clock::{Clock, TimeSource};
use crate::types::leader_id;

const LEADER: LeaderStamp = LeaderStamp { term: 1, node: 1 };
const START_MS: u64 = 100_000;

/// Real time as the test says.
struct Hands(AtomicU64);

impl TimeSource for Hands {
    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::Relaxed))
    }

    fn unix(&self) -> Duration {
        self.monotonic()
    }
}

/// The applier of a node that has just become the leader, at log time 0.
struct Leading {
    applier: Applier,
    hands: Arc<Hands>,
    next: u64,
    _folder: TempDir,
}

impl Leading {
    async fn begin() -> Self {
        let folder = TempDir::new().unwrap();
        let dir = DataDir::lock(folder.path()).unwrap();
        let found = recover(&dir, Storage::files(), LEVEL_MAX).await.unwrap();
        let hands = Arc::new(Hands(AtomicU64::new(START_MS)));
        let published = PublishedState::new(Clock::new(hands.clone()), found.state, 0, LEVEL_MAX, Arc::new(Deaf));
        let snapshots = Snapshots::new(dir.snapshots(), found.snapshot, &published);
        let checkpointer = Checkpointer::new(Arc::clone(&published), found.checkpoint, Arc::clone(&snapshots));
        let applier = Applier::new(LEADER.node, published, checkpointer, snapshots);
        let mut leading = Self { applier, hands, next: 1, _folder: folder };
        leading.apply(&EntryPayload::Blank);
        leading
    }

    fn passes(&self, ms: u64) {
        self.hands.0.fetch_add(ms, Ordering::Relaxed);
    }

    /// What the leader would write into an entry now.
    fn stamp(&self) -> LogTime {
        let published = &self.applier.published;
        published.log_clock.leader.lock().stamp(published.now(), published.clock.monotonic(), true).unwrap().0
    }

    fn apply(&mut self, payload: &EntryPayload<BatchBytes, u64, Member>) {
        self.apply_of(LEADER, payload);
    }

    fn apply_of(&mut self, leader: LeaderStamp, payload: &EntryPayload<BatchBytes, u64, Member>) {
        let leader_id = leader_id(leader);
        self.applier.apply_entry(LogId { leader_id, index: self.next }, payload).unwrap();
        self.next += 1;
    }

    fn apply_stamped(&mut self, at: LogTime) {
        self.apply(&EntryPayload::Normal(BatchBytes(codec::encode_batch(at, LEADER, &[]))));
    }
}

#[tokio::test]
async fn the_time_of_an_entry_is_its_stamp_and_no_nodes_clock() {
    let mut leading = Leading::begin().await;
    leading.passes(100);
    let at = leading.stamp();
    assert_eq!(at, LogTime(100));
    // The entry takes a while to reach a quorum. Meanwhile the leader's clock runs on, and the followers do not know of
    // that.
    leading.passes(700);
    leading.apply_stamped(at);
    assert_eq!(leading.applier.published.now(), at);
}

/// Both followers go away for 30 s under a leader that stays leader, with entries on their way to them.
#[tokio::test]
async fn what_an_entry_waited_for_is_not_counted() {
    let mut leading = Leading::begin().await;
    let mut stamps = Vec::new();
    for _ in 0..8 {
        leading.passes(100);
        stamps.push(leading.stamp());
    }
    assert_eq!(stamps.last(), Some(&LogTime(500)), "without a quorum it stands");
    leading.passes(30_000);
    for at in stamps {
        leading.apply_stamped(at);
    }
    leading.passes(1);
    assert!(leading.stamp() <= LogTime(501), "{}", leading.stamp());
}

/// A leader writes the time seldom, and its followers hear from it often.
#[tokio::test]
async fn a_new_leader_goes_on_from_when_it_last_heard_of_one() {
    let mut node = Leading::begin().await;
    let other = LeaderStamp { term: 2, node: 2 };
    let entry = codec::encode_batch(LogTime(5_000), other, &[]);
    node.apply_of(other, &EntryPayload::Normal(BatchBytes(entry)));
    for _ in 0..7 {
        node.passes(100);
        node.applier.published.log_clock.unwritten.hear(node.applier.published.clock.monotonic());
    }
    // Then there is no leader for a while.
    node.passes(3_000);
    node.apply_of(LeaderStamp { term: 3, node: LEADER.node }, &EntryPayload::Blank);
    assert_eq!(node.stamp(), LogTime(5_700));
}
