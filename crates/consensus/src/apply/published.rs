//! The state that the applier publishes to higher layers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use leasehold_state_machine::{LogTime, StateMachine};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use crate::apply::commit_notices::{CommitNotices, UrgentCommitIndex};
use crate::apply::log_clock::{LogClock, load_deadline};
use crate::apply::observer::ApplyObserver;
use crate::apply::state_hashes::{StateHash, StateHashes};
use crate::storage::format_level::LevelGuard;
use crate::types::clock::Clock;

/// How long the removal of an expired deduplication record may wait for an entry with commands. Each hold leaves such
/// records, and no client waits for their removal. A longer delay would let them pile up ahead of a lease that expires.
const RECORD_TICK_DELAY_MS: u64 = 100;

/// State that the applier writes and other tasks read.
pub(crate) struct PublishedState {
    pub(crate) clock: Clock,
    /// Written only by the applier. Readers must hold the lock only briefly: see [`crate::ReadPacer`].
    pub(crate) state: RwLock<StateMachine>,
    pub(crate) log_clock: LogClock,
    /// Private, because a borrow inside a larger expression lasts to its end. A second borrow there deadlocks with the
    /// applier.
    applied_index: watch::Sender<u64>,
    /// See [`Self::state_index_bound`].
    state_index_bound: AtomicU64,
    pub(crate) observer: Arc<dyn ApplyObserver>,
    /// State hashes that the applier records for comparison between nodes.
    pub(crate) state_hashes: Mutex<StateHashes>,
    /// Rejects entries and snapshots above the format level that this node supports.
    pub(crate) level_guard: LevelGuard,
    /// The index up to which this node, as the leader, must notify followers of commits immediately.
    pub(crate) urgent_commit: UrgentCommitIndex,
    /// See [`Self::tick_deadline`].
    tick_deadline: AtomicU64,
    /// The format level after the last applied entry.
    current_level: AtomicU32,
    /// See [`StateMachine::wall_clock_offset_ms`]; `u64::MAX` if nothing is tracked.
    wall_clock_offset_ms: AtomicU64,
}

impl PublishedState {
    pub(crate) fn new(
        clock: Clock,
        state: StateMachine,
        drift_max_ppm: u32,
        level_max: u32,
        observer: Arc<dyn ApplyObserver>,
    ) -> Arc<Self> {
        let applied_index = state.last_applied().map_or(0, |entry| entry.index);
        let published = Self {
            log_clock: LogClock::new(clock.clone(), drift_max_ppm),
            clock,
            applied_index: watch::Sender::new(applied_index),
            state_index_bound: AtomicU64::new(applied_index),
            observer,
            state_hashes: Mutex::default(),
            level_guard: LevelGuard::new(level_max),
            urgent_commit: UrgentCommitIndex::default(),
            tick_deadline: AtomicU64::new(u64::MAX),
            current_level: AtomicU32::new(0),
            wall_clock_offset_ms: AtomicU64::new(u64::MAX),
            state: RwLock::new(state),
        };
        {
            let state = published.state.read();
            published.publish(&state);
            published.observer.reset(&state);
        }
        Arc::new(published)
    }

    /// Updates the values that can be read without locking the state, and wakes the proposer if its next tick
    /// has moved closer. Called after the state has changed.
    pub(crate) fn publish(&self, state: &StateMachine) {
        self.log_clock.publish(state);
        self.current_level.store(state.level(), Ordering::Release);
        self.wall_clock_offset_ms.store(state.wall_clock_offset_ms().unwrap_or(u64::MAX), Ordering::Release);
        let tick = state.earliest_deadline_with_record_delay(RECORD_TICK_DELAY_MS).map_or(u64::MAX, |tick| tick.0);
        if self.tick_deadline.swap(tick, Ordering::AcqRel) > tick {
            self.log_clock.proposer_notify.notify_one();
        }
    }

    pub(crate) fn commit_notices(&self, appended_index: watch::Receiver<u64>, heartbeat: Duration) -> CommitNotices {
        CommitNotices { urgent_commit: self.urgent_commit.clone(), appended_index, heartbeat }
    }

    /// Returns the index of the last applied entry.
    pub(crate) fn applied_index(&self) -> u64 {
        *self.applied_index.borrow()
    }

    pub(crate) fn watch_applied_index(&self) -> watch::Receiver<u64> {
        self.applied_index.subscribe()
    }

    /// Wakes the linearizable reads that wait for `index`.
    pub(crate) fn set_applied_index(&self, index: u64) {
        self.applied_index.send_replace(index);
    }

    /// Returns an upper bound on the index of the state's last entry, without locking the state. `applied_index` is a
    /// lower bound.
    pub(crate) fn state_index_bound(&self) -> u64 {
        self.state_index_bound.load(Ordering::Acquire)
    }

    /// Must be called before the state advances to `index`.
    pub(super) fn raise_state_index_bound(&self, index: u64) {
        self.state_index_bound.store(index, Ordering::Release);
    }

    /// Returns the ids of the clusters that this one has replaced.
    pub(crate) fn replaced_cluster_ids(&self) -> Vec<String> {
        self.state.read().replaced_clusters().iter().map(|lost| lost.cluster.to_string()).collect()
    }

    /// Returns the index of the last applied entry and the state hash, or `None` if no entry has been applied.
    pub(crate) fn current_state_hash(&self) -> Option<(u64, StateHash)> {
        let mut state = self.state.write();
        let entry = state.last_applied()?;
        Some((entry.index, StateHash { leader: entry.leader, hash: state.state_hash() }))
    }

    /// Returns the format level after the last applied entry. Before bootstrap, this is the lowest level.
    pub(crate) fn current_level(&self) -> u32 {
        self.current_level.load(Ordering::Acquire)
    }

    pub(crate) fn wall_clock_offset_ms(&self) -> Option<u64> {
        Some(self.wall_clock_offset_ms.load(Ordering::Acquire)).filter(|offset_ms| *offset_ms != u64::MAX)
    }

    /// Returns the log time after which the leader must write an entry, even if it has no commands.
    pub(crate) fn tick_deadline(&self) -> Option<LogTime> {
        load_deadline(&self.tick_deadline)
    }
}
