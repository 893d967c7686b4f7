//! What a cluster must achieve while one fault persists.

use std::time::Duration;

use crate::sim::checks::ROUND_TRIPS_PER_LEADER_CHANGE;
use crate::sim::stream::StreamFault;
use crate::sim::{InjectedFault, SimFault, TargetRole};

const OUTAGE_MS_MAX: u64 = 3_000;
const ACQUIRE_MS_MAX: u64 = 1_000;
const DETECTION_MS_MAX: u64 = 10_000;
/// Forwarding to the leader, waiting for the entry in flight, committing, and the commit's way to the follower.
const ROUND_TRIPS_PER_ACQUIRE: u64 = 4;
/// The leader's lease and the election timeout after it each grow to four round trips, and a new connection takes
/// three. The leader change and the acquire follow.
const ROUND_TRIPS_PER_OUTAGE: u64 = 4 + 4 + 3 + ROUND_TRIPS_PER_LEADER_CHANGE + ROUND_TRIPS_PER_ACQUIRE;
/// Before its first commit, a new leader bisects each follower's log down to 8 entries, in one round trip per step.
/// This covers the 2,000 entries that a simulated log can have.
const ROUND_TRIPS_PER_LOG_SEARCH: u64 = 8;
/// An acquire can wait for the entry in flight, and both entries for a sync that has already started.
const SYNCS_PER_ACQUIRE: u64 = 4;
/// One election replaces a faulty leader. The second allows for two followers that campaign in close succession.
const FAULTY_LEADER_CHANGES_MAX: usize = 2;

/// A persistent fault and the cluster that it affects.
#[derive(Debug)]
pub(super) struct Scenario {
    pub(super) injected: InjectedFault,
    pub(super) stream_fault: Option<StreamFault>,
    pub(super) node: u64,
    /// The leader when the fault begins.
    pub(super) leader: u64,
    pub(super) voters: Vec<u64>,
    pub(super) round_trip_ms: u64,
    /// The longest sync of a slow disk, or 0 if no disk is slow.
    pub(super) slow_sync_ms: u64,
}

#[derive(Debug)]
pub(super) struct Expectations {
    /// The nodes that must grant locks and report the fault.
    pub(super) healthy_nodes: Vec<u64>,
    /// How long acquires may stall, from the first moment with both the fault and load.
    pub(super) outage_max: Duration,
    /// How long an acquire may take after that.
    pub(super) latency_max: Duration,
    pub(super) leader_changes_max: usize,
    /// Time limit for `failures_tolerated` to drop. `None` if the cluster still tolerates as many failures.
    pub(super) detection_max: Option<Duration>,
}

impl Scenario {
    pub(super) fn expectations(&self) -> Expectations {
        let impaired = self.impaired_nodes();
        let limit = |base_ms, round_trips| Duration::from_millis(base_ms + round_trips * self.round_trip_ms);
        // A leader whose disk hangs keeps serving, and steps down only after the time for an outage may have passed.
        let steps_down_late = self.injected.fault == SimFault::DiskPause && self.node == self.leader;
        let step_down = if steps_down_late { ROUND_TRIPS_PER_LEADER_CHANGE + ROUND_TRIPS_PER_LOG_SEARCH } else { 0 };
        Expectations {
            healthy_nodes: self.voters.iter().copied().filter(|id| !impaired.contains(id)).collect(),
            outage_max: limit(OUTAGE_MS_MAX, ROUND_TRIPS_PER_OUTAGE),
            latency_max: limit(
                ACQUIRE_MS_MAX + SYNCS_PER_ACQUIRE * self.slow_sync_ms,
                ROUND_TRIPS_PER_ACQUIRE + step_down,
            ),
            leader_changes_max: if impaired.contains(&self.leader) { FAULTY_LEADER_CHANGES_MAX } else { 0 },
            detection_max: self.lowers_fault_tolerance().then(|| limit(DETECTION_MS_MAX, ROUND_TRIPS_PER_OUTAGE)),
        }
    }

    /// Returns the nodes that need not serve clients.
    fn impaired_nodes(&self) -> Vec<u64> {
        match self.injected {
            InjectedFault { role: TargetRole::Cluster, .. } => Vec::new(),
            InjectedFault { fault: SimFault::Bridge, .. } => {
                let link: Vec<u64> = self.voters.iter().copied().filter(|id| *id != self.node).take(2).collect();
                if link.contains(&self.leader) { link } else { Vec::new() }
            }
            _ => vec![self.node],
        }
    }

    fn lowers_fault_tolerance(&self) -> bool {
        match self.injected.fault {
            SimFault::SlowDisk => false,
            // Among any three of four voters, one still reaches the other two.
            SimFault::Bridge => self.voters.len() == 3,
            // A node that can receive large messages works as a follower, because its acknowledgements are small.
            _ => !matches!(self.stream_fault, Some(StreamFault::MtuBlackHole { inbound: false, .. })),
        }
    }
}
