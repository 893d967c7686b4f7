//! What a cluster must achieve while faults persist.

use std::time::Duration;

use crate::checks::ROUND_TRIPS_PER_LEADER_CHANGE;
use crate::stream::StreamFault;
use crate::{InjectedFault, SimFault, TargetRole};

const OUTAGE_MS_MAX: u64 = 3_000;
/// With several faults or lagging followers, at any supported round trip. The time for the transfers is added.
const COMPOUND_OUTAGE_MS_MAX: u64 = 15_000;
/// What our rules may add to the outage of plain Raft, besides the round trips of one outage.
const RULES_COST_MS_MAX: u64 = 5_000;
const ACQUIRE_MS_MAX: u64 = 1_000;
const DETECTION_MS_MAX: u64 = 10_000;
/// An operator's check may overlook a fault that is younger than this many ms and round trips.
const BLIND_MS: u64 = 3_000;
const BLIND_ROUND_TRIPS: u64 = 4;
/// Forwarding to the leader, waiting for the entry in flight, committing, and the commit's way to the follower.
const ROUND_TRIPS_PER_ACQUIRE: u64 = 4;
/// The leader's lease and the election timeout after it each grow to four round trips, and a new connection takes
/// three. The leader change and the acquire follow.
const ROUND_TRIPS_PER_OUTAGE: u64 = 4 + 4 + 3 + ROUND_TRIPS_PER_LEADER_CHANGE + ROUND_TRIPS_PER_ACQUIRE;
/// An acquire can wait for the entry in flight, and both entries for a sync that has already started.
const SYNCS_PER_ACQUIRE: u64 = 4;
/// The candidate's vote, the voter's, and the first entry, each of which can wait for a sync that has already started.
const SYNCS_PER_LEADER_CHANGE: u64 = 6;
/// One election replaces a faulty leader. The second allows for two followers that campaign in close succession.
const LEADER_CHANGES_PER_FAULT_MAX: usize = 2;
/// Consecutive timely grants through a node that show that service has resumed.
pub(super) const TIMELY_GRANTS_MIN: usize = 4;

/// A fault on a particular node.
#[derive(Debug)]
pub(super) struct PlacedFault {
    pub(super) injected: InjectedFault,
    pub(super) stream_fault: Option<StreamFault>,
    pub(super) node: u64,
}

/// The persistent faults and the cluster that they affect.
#[derive(Debug)]
pub(super) struct Scenario {
    pub(super) faults: Vec<PlacedFault>,
    /// The leader and its term when the faults begin.
    pub(super) leader: u64,
    pub(super) term: u64,
    pub(super) voters: Vec<u64>,
    /// The followers that start to catch up when the faults begin.
    pub(super) lagging: Vec<u64>,
    /// How long their link needs for what they lack.
    pub(super) transfer_ms: u64,
    pub(super) round_trip_ms: u64,
    /// The longest sync of a `SlowDisk`, or 0 if there is none.
    pub(super) slow_sync_ms: u64,
}

#[derive(Debug)]
pub(super) struct Expectations {
    /// The nodes that must grant locks and report the faults.
    pub(super) healthy_nodes: Vec<u64>,
    /// How long acquires may stall, from the first moment with both the faults and load.
    pub(super) outage_max: Duration,
    /// How long an acquire may take after that.
    pub(super) latency_max: Duration,
    pub(super) leader_changes_max: usize,
    /// A leader has no majority until a lagging follower that it needs has started and connected. If that outlasts its
    /// lease, openraft makes it fall silent, and it depends on chance whether a follower is elected meanwhile. This
    /// many further changes are allowed if the leader was replaced with an expired lease, or if plain Raft has them,
    /// too.
    pub(super) plain_leader_changes_max: usize,
    /// Time limit for `failures_tolerated` to drop. `None` if the cluster still tolerates as many failures.
    pub(super) detection_max: Option<Duration>,
}

impl Scenario {
    pub(super) fn expectations(&self) -> Expectations {
        // A leader with a bad disk keeps serving, and steps down only after the time for an outage may have passed.
        let steps_down_late = self.faults.iter().any(|placed| {
            placed.node == self.leader && matches!(placed.injected.fault, SimFault::DiskPause | SimFault::VerySlowDisk)
        });
        let step_down = if steps_down_late { ROUND_TRIPS_PER_LEADER_CHANGE } else { 0 };
        let outage_ms = if self.is_compound() {
            COMPOUND_OUTAGE_MS_MAX
                + self.transfer_ms
                + (SYNCS_PER_LEADER_CHANGE + SYNCS_PER_ACQUIRE) * self.slow_sync_ms
        } else {
            self.plus_round_trips(OUTAGE_MS_MAX, ROUND_TRIPS_PER_OUTAGE)
        };
        let acquire_ms = ACQUIRE_MS_MAX + SYNCS_PER_ACQUIRE * self.slow_sync_ms;
        let mut healthy_nodes: Vec<u64> = self.voters.iter().copied().filter(|id| !self.is_impaired(*id)).collect();
        // The cluster may resume before a follower that it does not need has caught up.
        if healthy_nodes.iter().any(|id| !self.lagging.contains(id)) {
            healthy_nodes.retain(|id| !self.lagging.contains(id));
        }
        let needed_changes = if self.is_impaired(self.leader) { self.faults.len() } else { 0 };
        Expectations {
            healthy_nodes,
            outage_max: Duration::from_millis(outage_ms),
            latency_max: Duration::from_millis(self.plus_round_trips(acquire_ms, ROUND_TRIPS_PER_ACQUIRE + step_down)),
            leader_changes_max: needed_changes * LEADER_CHANGES_PER_FAULT_MAX,
            plain_leader_changes_max: if self.needs_lagging_node() { LEADER_CHANGES_PER_FAULT_MAX } else { 0 },
            detection_max: self.faults.iter().any(|placed| self.lowers_fault_tolerance(placed)).then(|| {
                let detection_ms = self.plus_round_trips(DETECTION_MS_MAX, ROUND_TRIPS_PER_OUTAGE);
                // Only a cluster that serves reports how many failures it tolerates.
                Duration::from_millis(detection_ms.max(outage_ms))
            }),
        }
    }

    pub(super) fn rules_cost_ms_max(&self) -> u64 {
        self.plus_round_trips(RULES_COST_MS_MAX, ROUND_TRIPS_PER_OUTAGE)
    }

    /// Returns the age from which an operator's check must account for a fault.
    pub(super) fn blind_ms(&self) -> u64 {
        self.plus_round_trips(BLIND_MS, BLIND_ROUND_TRIPS)
    }

    /// Returns how long acquires may stall once the nodes have stopped that an answer called dispensable. That takes
    /// one leader change, and one more for each faulty node that may win the election.
    ///
    /// An answer that `promises_no_harm_only` may also be given while the cluster waits for a follower to catch up.
    pub(super) fn outage_max_after_yes(&self, promises_no_harm_only: bool) -> Duration {
        let outages = self.plus_round_trips(OUTAGE_MS_MAX, ROUND_TRIPS_PER_OUTAGE) * (1 + self.faults.len() as u64);
        let transfer_ms = if promises_no_harm_only && self.needs_lagging_node() { self.transfer_ms } else { 0 };
        let syncs_ms = SYNCS_PER_LEADER_CHANGE * self.slow_sync_ms;
        Duration::from_millis(outages.min(COMPOUND_OUTAGE_MS_MAX) + syncs_ms + transfer_ms)
    }

    /// Returns whether the nodes that neither lag nor have a fault of their own are a majority.
    pub(super) fn has_sound_quorum(&self) -> bool {
        self.is_quorum(|id| !self.is_faulty(id) && !self.lagging.contains(&id))
    }

    /// Returns whether the node itself has a fault, as opposed to one of its links or all nodes.
    pub(super) fn is_faulty(&self, id: u64) -> bool {
        self.faults.iter().any(|PlacedFault { injected, node, .. }| {
            *node == id && injected.role != TargetRole::Cluster && injected.fault != SimFault::Bridge
        })
    }

    /// Returns whether the node need not serve clients.
    fn is_impaired(&self, id: u64) -> bool {
        let is_cut_from_leader = |bridge: &PlacedFault| {
            let link: Vec<u64> = self.voters.iter().copied().filter(|id| *id != bridge.node).take(2).collect();
            // If the leader is replaced, either end may succeed it.
            link.contains(&id) && (link.contains(&self.leader) || self.is_faulty(self.leader))
        };
        let mut bridges = self.faults.iter().filter(|placed| placed.injected.fault == SimFault::Bridge);
        self.is_faulty(id) || bridges.any(is_cut_from_leader)
    }

    fn needs_lagging_node(&self) -> bool {
        !self.lagging.is_empty() && !self.has_sound_quorum()
    }

    fn is_compound(&self) -> bool {
        self.faults.len() > 1 || !self.lagging.is_empty()
    }

    fn is_quorum(&self, includes: impl Fn(u64) -> bool) -> bool {
        2 * self.voters.iter().filter(|id| includes(**id)).count() > self.voters.len()
    }

    fn plus_round_trips(&self, base_ms: u64, round_trips: u64) -> u64 {
        base_ms + round_trips * self.round_trip_ms
    }

    fn lowers_fault_tolerance(&self, placed: &PlacedFault) -> bool {
        match placed.injected.fault {
            SimFault::SlowDisk => false,
            // In any majority of four or more voters, one still reaches all others.
            SimFault::Bridge => self.voters.len() == 3,
            // A node that can receive large messages works as a follower, because its acknowledgements are small.
            _ => !matches!(placed.stream_fault, Some(StreamFault::MtuBlackHole { inbound: false, .. })),
        }
    }
}
