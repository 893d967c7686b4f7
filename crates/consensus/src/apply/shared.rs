//! What the tasks of one node share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use leasehold_state_machine::{LogTime, StateMachine};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, watch};

use crate::apply::level::LevelGuard;
use crate::apply::observer::ApplyObserver;
use crate::apply::positions::{Positions, StateHash};
use crate::clock::Clock;
use crate::lead::leader_clock::LeaderClock;
use crate::lead::present_time::PeerClocks;
use crate::lead::priority::ManualTransfers;
use crate::lead::unwritten_time::UnwrittenTime;
use crate::peers::ack_fence::AckFences;
use crate::peers::commit_notices::Awaited;
use crate::peers::links::Links;
use crate::peers::memory::Memory;
use crate::peers::promises::Promises;
use crate::peers::transfers::Transfers;
use crate::times::LeaderTimes;
use crate::timing::Timing;
use crate::types::{LeaderId, LogId};

/// State that the applier writes and other tasks read.
pub(crate) struct Shared {
    pub(crate) clock: Clock,
    /// Only the applier writes. Readers hold the lock only for a moment.
    pub(crate) state: RwLock<StateMachine>,
    /// Advanced by the applier and the proposer.
    pub(crate) leader_clock: Mutex<LeaderClock>,
    /// What the clock of this node begins with when it becomes the leader.
    pub(crate) unwritten_time: UnwrittenTime,
    /// The index of the last applied entry. Linearizable reads wait for it.
    pub(crate) applied: watch::Sender<u64>,
    pub(crate) observer: Arc<dyn ApplyObserver>,
    /// State hashes that nodes compare. The applier records them.
    pub(crate) positions: Mutex<Positions>,
    /// The highest format level that this node may apply.
    pub(crate) level: LevelGuard,
    /// What followers must hear of at once, while this node leads.
    pub(crate) awaited: Awaited,
    /// Snapshots that this node is sending.
    pub(crate) transfers: Transfers,
    /// Asks for a new snapshot, because the newest one cannot be sent.
    pub(crate) snapshot_wanted: Notify,
    /// Wakes the proposer, after its clock started or a deadline came closer.
    pub(crate) proposer_wake: Notify,
    /// How many reasons there are to hold new entries. The leadership is being transferred then.
    pub(crate) holds: AtomicUsize,
    /// How long this node takes as the leader.
    pub(crate) times: LeaderTimes,
    /// Who has memory for more locks.
    pub(crate) memory: Memory,
    pub(crate) peer_clocks: PeerClocks,
    pub(crate) promises: Promises,
    pub(crate) links: Links,
    pub(crate) timing: Arc<Timing>,
    pub(crate) manual_transfers: ManualTransfers,
    pub(crate) ack_fences: AckFences,
    /// The earliest pending deadline after the last applied entry. `u64::MAX` if there is none.
    earliest_deadline: AtomicU64,
    /// Applied log time, for readers that need nothing else of the tables.
    now: AtomicU64,
    /// The format level after the last applied entry.
    level_in_force: AtomicU32,
    /// The latest log time that another node has told this one.
    heard_now: AtomicU64,
    /// The latest leader that sent this node a commit, and the index of that commit.
    heard_commit: Mutex<Option<(LeaderId, u64)>>,
    /// This node leads, and no quorum has answered it lately.
    alone: AtomicBool,
    /// When a leader that was not alone was last heard, in ms of monotonic time. 0 for never.
    leader_contact_ms: AtomicU64,
    /// The term that this node leads. 0 for none.
    led_term: AtomicU64,
}

impl Shared {
    pub(crate) fn new(
        clock: Clock,
        state: StateMachine,
        drift_max_ppm: u32,
        level_max: u32,
        observer: Arc<dyn ApplyObserver>,
    ) -> Arc<Self> {
        let applied = watch::Sender::new(state.applied().map_or(0, |entry| entry.index));
        let shared = Self {
            clock,
            leader_clock: Mutex::new(LeaderClock::new(drift_max_ppm)),
            unwritten_time: UnwrittenTime::default(),
            transfers: Transfers::new(applied.subscribe()),
            applied,
            observer,
            positions: Mutex::default(),
            level: LevelGuard::new(level_max),
            awaited: Awaited::default(),
            snapshot_wanted: Notify::new(),
            proposer_wake: Notify::new(),
            holds: AtomicUsize::new(0),
            times: LeaderTimes::default(),
            memory: Memory::default(),
            peer_clocks: PeerClocks::default(),
            promises: Promises::default(),
            links: Links::default(),
            timing: Arc::default(),
            manual_transfers: ManualTransfers::default(),
            ack_fences: AckFences::default(),
            earliest_deadline: AtomicU64::new(u64::MAX),
            now: AtomicU64::new(0),
            level_in_force: AtomicU32::new(0),
            heard_now: AtomicU64::new(0),
            heard_commit: Mutex::default(),
            alone: AtomicBool::new(false),
            leader_contact_ms: AtomicU64::new(0),
            led_term: AtomicU64::new(0),
            state: RwLock::new(state),
        };
        {
            let state = shared.state.read();
            shared.publish(&state);
            shared.observer.reset(&state);
        }
        Arc::new(shared)
    }

    /// Publishes what the proposer and callers need to know of tables that have just changed.
    pub(crate) fn publish(&self, state: &StateMachine) {
        self.unwritten_time.begin(self.clock.monotonic());
        let earliest = state.earliest_deadline().map_or(u64::MAX, |deadline| deadline.0);
        self.now.store(state.now().0, Ordering::Release);
        self.level_in_force.store(state.level(), Ordering::Release);
        if self.earliest_deadline.swap(earliest, Ordering::AcqRel) > earliest {
            self.proposer_wake.notify_one();
        }
    }

    /// The index of the last applied entry, and the state after it. None before the first entry.
    pub(crate) fn current_hash(&self) -> Option<(u64, StateHash)> {
        let mut state = self.state.write();
        let entry = state.applied()?;
        Some((entry.index, StateHash { leader: entry.leader, hash: state.state_hash() }))
    }

    /// The format level after the last entry that this node has applied. Before the cluster is founded it is the lowest
    /// one.
    pub(crate) fn level_in_force(&self) -> u32 {
        self.level_in_force.load(Ordering::Acquire)
    }

    /// Applied log time.
    pub(crate) fn now(&self) -> LogTime {
        LogTime(self.now.load(Ordering::Acquire))
    }

    /// The latest log time that this node knows of. It may be later than the applied one, if the node is behind with
    /// applying.
    pub(crate) fn known_now(&self) -> LogTime {
        self.now().max(LogTime(self.heard_now.load(Ordering::Acquire)))
    }

    /// Notes that the leader has applied an entry of this time.
    pub(crate) fn hear_of_time(&self, now: LogTime) {
        self.heard_now.fetch_max(now.0, Ordering::AcqRel);
    }

    pub(crate) fn note_commit(&self, leader: LeaderId, commit: Option<LogId>) {
        let mut heard = self.heard_commit.lock();
        *heard = commit.map(|commit| (leader, commit.index)).max(*heard);
    }

    /// How far this leader says that the log is committed, whether or not this node has those entries.
    pub(crate) fn heard_commit(&self, leader: LeaderId) -> u64 {
        self.heard_commit.lock().filter(|(by, _)| *by == leader).map_or(0, |(_, index)| index)
    }

    pub(crate) fn earliest_deadline(&self) -> Option<LogTime> {
        match self.earliest_deadline.load(Ordering::Acquire) {
            u64::MAX => None,
            deadline => Some(LogTime(deadline)),
        }
    }

    /// Whether this node leads without a quorum.
    pub(crate) fn is_alone(&self) -> bool {
        self.alone.load(Ordering::Relaxed)
    }

    pub(crate) fn note_alone(&self, alone: bool) {
        self.alone.store(alone, Ordering::Relaxed);
    }

    /// Whether this node leads the term now.
    pub(crate) fn leads(&self, term: u64) -> bool {
        self.led_term.load(Ordering::Relaxed) == term
    }

    pub(crate) fn note_led_term(&self, term: Option<u64>) {
        self.led_term.store(term.unwrap_or(0), Ordering::Relaxed);
    }

    /// Notes that a leader was heard of just now.
    pub(crate) fn note_leader_contact(&self) {
        let now = self.clock.monotonic();
        self.unwritten_time.hear(now);
        let ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX).max(1);
        self.leader_contact_ms.store(ms, Ordering::Release);
    }

    /// The time since a leader was heard. None for never.
    pub(crate) fn since_leader_contact(&self) -> Option<Duration> {
        match self.leader_contact_ms.load(Ordering::Acquire) {
            0 => None,
            at => Some(self.clock.monotonic().saturating_sub(Duration::from_millis(at))),
        }
    }
}
