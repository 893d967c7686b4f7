//! Tests of how applying an entry affects the clocks.

use leasehold_state_machine::{LEVEL_MAX, LeaderStamp, LogTime};
use tempfile::TempDir;

use super::*;
use crate::apply::recovery::recover;
use crate::options::DeferralThresholds;
use crate::storage::Storage;
use crate::storage::data_dir::DataDir;
use crate::testing::{ManualTime, NoopObserver};
use crate::types::clock::Clock;
use crate::types::{RaftId, leader_id};

const LEADER: LeaderStamp = LeaderStamp { term: 1, node: 1 };
const START_MS: u64 = 100_000;

/// The applier of a newly elected leader, at log time 0.
struct LeaderFixture {
    applier: Applier,
    time: Arc<ManualTime>,
    next_index: u64,
    _temp_dir: TempDir,
}

impl LeaderFixture {
    async fn start() -> Self {
        let temp_dir = TempDir::new().unwrap();
        let dir = DataDir::lock(temp_dir.path()).unwrap();
        let recovered = recover(&dir, Storage::on_disk(), LEVEL_MAX, DeferralThresholds::default()).await.unwrap();
        let time = Arc::new(ManualTime::default());
        time.advance(Duration::from_millis(START_MS));
        let published =
            PublishedState::new(Clock::new(time.clone()), recovered.state, 0, LEVEL_MAX, Arc::new(NoopObserver));
        let snapshots = SnapshotStore::new(dir.snapshot_dir(), recovered.snapshot, &published);
        let checkpointer = Checkpointer::new(
            Arc::clone(&published),
            recovered.checkpoint,
            Arc::clone(&snapshots),
            DeferralThresholds::default(),
        );
        let applier = Applier::new(RaftId(LEADER.node), published, checkpointer, snapshots);
        let mut fixture = Self { applier, time, next_index: 1, _temp_dir: temp_dir };
        fixture.apply(&EntryPayload::Blank);
        fixture
    }

    fn advance_ms(&self, ms: u64) {
        self.time.advance(Duration::from_millis(ms));
    }

    /// Returns the log time that the leader would stamp on a new entry.
    fn next_timestamp(&self) -> LogTime {
        let published = &self.applier.published;
        published.log_clock.stamp(published.clock.monotonic()).unwrap().0
    }

    fn apply(&mut self, payload: &Payload) {
        self.apply_from_leader(LEADER, payload);
    }

    fn apply_from_leader(&mut self, leader: LeaderStamp, payload: &Payload) {
        let leader_id = leader_id(leader);
        self.applier.apply_entry(LogId { leader_id, index: self.next_index }, payload).unwrap();
        self.next_index += 1;
    }

    fn apply_empty_batch(&mut self, at: LogTime) {
        self.apply(&EntryPayload::Normal(BatchBytes(codec::encode_batch(at, LEADER, &[]))));
    }
}

#[tokio::test]
async fn applied_log_time_is_entry_stamp_not_local_clock() {
    let mut fixture = LeaderFixture::start().await;
    fixture.advance_ms(100);
    let at = fixture.next_timestamp();
    assert_eq!(at, LogTime(100));
    // The leader's clock keeps running while the entry is replicated, but the followers see only the entry's timestamp.
    fixture.advance_ms(700);
    fixture.apply_empty_batch(at);
    assert_eq!(fixture.applier.published.log_clock.applied(), at);
}

/// Both followers are unreachable for 30 s with entries in flight, and the leader keeps its leadership.
#[tokio::test]
async fn commit_delay_during_outage_does_not_advance_log_time() {
    let mut fixture = LeaderFixture::start().await;
    let mut stamps = Vec::new();
    for _ in 0..8 {
        fixture.advance_ms(100);
        stamps.push(fixture.next_timestamp());
    }
    assert_eq!(stamps.last(), Some(&LogTime(500)), "time stops without a quorum");
    fixture.advance_ms(30_000);
    for at in stamps {
        fixture.apply_empty_batch(at);
    }
    fixture.advance_ms(1);
    assert!(fixture.next_timestamp() <= LogTime(501), "{}", fixture.next_timestamp());
}

/// A leader rarely writes the time to the log, but contacts its followers frequently.
#[tokio::test]
async fn new_leader_resumes_log_time_from_last_leader_contact() {
    let mut node = LeaderFixture::start().await;
    let other = LeaderStamp { term: 2, node: 2 };
    let entry = codec::encode_batch(LogTime(5_000), other, &[]);
    node.apply_from_leader(other, &EntryPayload::Normal(BatchBytes(entry)));
    for _ in 0..7 {
        node.advance_ms(100);
        node.applier.published.log_clock.unlogged_time.record_leader_contact(node.applier.published.clock.monotonic());
    }
    // Simulate a period without a leader.
    node.advance_ms(3_000);
    node.apply_from_leader(LeaderStamp { term: 3, node: LEADER.node }, &EntryPayload::Blank);
    assert_eq!(node.next_timestamp(), LogTime(5_700));
}
