//! The definition of health (RULES.md, M123): would the remaining nodes elect a leader and commit?

use std::collections::{BTreeMap, BTreeSet};

use crate::raft::progress::{Progress, StallLimits};
use crate::types::{NodeNumber, RaftId, format_nodes};

pub(crate) const CPU_REMEDY: &str = "check its CPU limit, the load and swapping";
pub(crate) const DESCRIPTORS_REMEDY: &str = "raise LimitNOFILE or ulimit -n";
pub(crate) const DISK_REMEDY: &str = "check `dmesg` and `iostat -x 1`, or stop the node";
pub(crate) const LINK_REMEDY: &str = "check the firewall, the routes and the MTU for the peer port";

/// Some voters and their reports. An older build has no report, and is assumed to reach every node.
pub(crate) type Reports<'a> = BTreeMap<RaftId, Option<&'a Progress>>;

/// Returns by how many voters the largest fully connected subset of `nodes` exceeds a quorum, or `None` if it is no
/// quorum. Links to a single node are not enough, because that node cannot be elected if its log is the shortest.
pub(crate) fn spare_voters(voter_sets: &[BTreeSet<RaftId>], nodes: &Reports<'_>) -> Option<u32> {
    let spare = |voters: &BTreeSet<RaftId>| {
        voters.iter().filter(|id| nodes.contains_key(id)).count().checked_sub(voters.len() / 2 + 1)
    };
    let spare = voter_sets.iter().map(spare).min()??;
    let Some(ends) = nodes.keys().find_map(|id| Some([*id, unlinked_peers(nodes, *id).next()?])) else {
        return u32::try_from(spare).ok();
    };
    ends.into_iter().filter_map(|end| spare_voters(voter_sets, &without(nodes.clone(), end))).max()
}

fn without(mut nodes: Reports<'_>, id: RaftId) -> Reports<'_> {
    nodes.remove(&id);
    nodes
}

/// Returns the nodes whose link with `id` fails in at least one direction.
fn unlinked_peers(nodes: &Reports<'_>, id: RaftId) -> impl Iterator<Item = RaftId> {
    let reaches = |from, to| nodes[&from].is_none_or(|report| report.reachable_peers.contains(&to));
    nodes.keys().copied().filter(move |peer| *peer != id && !(reaches(id, *peer) && reaches(*peer, id)))
}

/// A voter that responds to the observing node.
#[derive(Debug, Clone, Default)]
pub(crate) struct ObservedVoter {
    /// Stands in for the durable index of an older build.
    pub(crate) index: u64,
    pub(crate) progress: Option<Progress>,
    /// Whether it has no leader, although the cluster has one.
    pub(crate) is_detached: bool,
}

impl ObservedVoter {
    fn lacks_cpu(&self) -> bool {
        self.progress.as_ref().is_some_and(|report| report.lacks_cpu)
    }

    fn lacks_descriptors(&self) -> bool {
        self.progress.as_ref().is_some_and(|report| report.lacks_descriptors)
    }

    fn is_stopping(&self) -> bool {
        self.progress.as_ref().is_some_and(|report| report.is_stopping)
    }
}

/// One node's observations of all voters.
#[derive(Debug)]
pub(crate) struct ClusterHealth {
    pub(crate) observer: RaftId,
    /// There are two sets during a membership change.
    pub(crate) voter_sets: Vec<BTreeSet<RaftId>>,
    pub(crate) responding: BTreeMap<RaftId, ObservedVoter>,
    /// The peers that the observer has not reached for so long that the others would have noticed their exit.
    pub(crate) lost_peers: BTreeSet<RaftId>,
    pub(crate) catch_up_index: u64,
    pub(crate) limits: StallLimits,
}

impl ClusterHealth {
    /// Returns how many more voters can fail, or `None` if no majority responds.
    pub(crate) fn failures_tolerated(&self) -> Option<u32> {
        spare_voters(&self.voter_sets, &self.responding.keys().map(|id| (*id, None)).collect())?;
        Some(spare_voters(&self.voter_sets, &self.reports(|voter| self.is_working(voter))).unwrap_or(0))
    }

    /// Returns how many more voters could fail once `id` has stopped, or `None` if that would end service.
    pub(crate) fn failures_tolerated_after_stop(&self, id: RaftId) -> Option<u32> {
        // Nodes that all lack CPU must be able to restart with more of it.
        let is_starved = self.responding.get(&id).is_some_and(ObservedVoter::lacks_cpu);
        let remaining = self.reports(|voter| self.can_commit(voter) && (is_starved || !voter.lacks_cpu()));
        spare_voters(&self.voter_sets, &without(remaining, id))
    }

    /// Describes what is wrong with a voter, and the remedy.
    pub(crate) fn problem(&self, id: RaftId) -> Option<String> {
        let (node, all) = (id.number(), self.reports(|_| true));
        let broken_links = |peers: &[NodeNumber]| {
            format!("node {node} has no working link with {} ({LINK_REMEDY})", format_nodes(peers))
        };
        let Some(voter) = self.responding.get(&id) else {
            let is_running = all.values().flatten().any(|report| report.reachable_peers.contains(&id));
            return Some(if is_running && self.lost_peers.contains(&id) {
                broken_links(&[self.observer.number()])
            } else {
                format!(
                    "node {node} is down or unreachable (start it; if it is running, check whether it is frozen or its \
                     peer port is blocked; if it is gone for good, run `leasehold cluster remove {node}`, then start a \
                     new node with --join)"
                )
            });
        };
        // A broken link is reported once, for the end that is worse off.
        let rank = |id| (unlinked_peers(&all, id).count(), !self.is_working(&self.responding[&id]), id);
        let peers: Vec<_> =
            unlinked_peers(&all, id).filter(|peer| rank(*peer) < rank(id)).map(RaftId::number).collect();
        if voter.is_stopping() {
            Some(format!("node {node} is stopping (start it again once it has exited)"))
        } else if self.has_hung_disk(voter) {
            Some(format!("the disk of node {node} does not complete writes ({DISK_REMEDY})"))
        } else if voter.lacks_descriptors() {
            Some(format!("node {node} is out of file descriptors ({DESCRIPTORS_REMEDY})"))
        } else if voter.lacks_cpu() {
            Some(format!("node {node} keeps pausing ({CPU_REMEDY})"))
        } else if !peers.is_empty() {
            Some(broken_links(&peers))
        } else if voter.is_detached {
            Some(format!("node {node} is not in contact with the leader (if that lasts, {LINK_REMEDY})"))
        } else {
            self.is_lagging(voter).then(|| format!("node {node} is lagging (if that lasts, check its disk and CPU)"))
        }
    }

    fn reports(&self, include: impl Fn(&ObservedVoter) -> bool) -> Reports<'_> {
        let voters = self.responding.iter().filter(|(_, voter)| include(voter));
        voters.map(|(id, voter)| (*id, voter.progress.as_ref())).collect()
    }

    fn is_working(&self, voter: &ObservedVoter) -> bool {
        self.can_commit(voter) && !voter.lacks_cpu()
    }

    fn can_commit(&self, voter: &ObservedVoter) -> bool {
        let is_sick = voter.lacks_descriptors() || self.has_hung_disk(voter) || self.is_lagging(voter);
        !(is_sick || voter.is_detached || voter.is_stopping())
    }

    fn has_hung_disk(&self, voter: &ObservedVoter) -> bool {
        voter
            .progress
            .as_ref()
            .is_some_and(|report| report.disk_stall >= self.limits.failed || report.last_sync >= self.limits.sustained)
    }

    fn is_lagging(&self, voter: &ObservedVoter) -> bool {
        voter.progress.as_ref().map_or(voter.index, |report| report.durable_index) < self.catch_up_index
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[derive(Debug, Clone, Copy)]
    enum Fault {
        Down(u64),
        /// Only node 1, the observer, cannot reach it.
        Lost(u64),
        HungDisk(u64),
        Lagging(u64),
        Detached(u64),
        /// The first node cannot reach the second.
        Cut(u64, u64),
        OldBuild(u64),
        Starved(u64),
        NoDescriptors(u64),
        Stopping(u64),
    }
    use Fault::{Cut, Detached, Down, HungDisk, Lagging, Lost, NoDescriptors, OldBuild, Starved, Stopping};

    fn cluster(size: u64, faults: &[Fault]) -> ClusterHealth {
        let voters: BTreeSet<RaftId> = (1..=size).map(RaftId).collect();
        let progress = Progress { durable_index: 9, reachable_peers: voters.clone(), ..Progress::default() };
        let voter = ObservedVoter { index: 9, progress: Some(progress), is_detached: false };
        let mut responding: BTreeMap<_, _> = voters.iter().map(|id| (*id, voter.clone())).collect();
        let (mut lost_peers, limits) = (BTreeSet::new(), StallLimits::new(Duration::ZERO, Duration::ZERO));
        for fault in faults {
            let (Down(id)
            | Lost(id)
            | HungDisk(id)
            | Lagging(id)
            | Detached(id)
            | Cut(id, _)
            | OldBuild(id)
            | Starved(id)
            | Stopping(id)
            | NoDescriptors(id)) = *fault;
            let voter = responding.get_mut(&RaftId(id)).unwrap();
            let progress = voter.progress.as_mut().unwrap();
            match *fault {
                Down(_) => drop(responding.remove(&RaftId(id))),
                Lost(_) => lost_peers.extend(responding.remove_entry(&RaftId(id)).map(|(id, _)| id)),
                HungDisk(_) => progress.disk_stall = limits.failed,
                Lagging(_) => (progress.durable_index, voter.index) = (8, 8),
                Detached(_) => voter.is_detached = true,
                Cut(_, to) => assert!(progress.reachable_peers.remove(&RaftId(to))),
                Starved(_) => progress.lacks_cpu = true,
                NoDescriptors(_) => progress.lacks_descriptors = true,
                Stopping(_) => progress.is_stopping = true,
                OldBuild(_) => voter.progress = None,
            }
        }
        ClusterHealth {
            observer: RaftId(1),
            voter_sets: vec![voters],
            responding,
            lost_peers,
            catch_up_index: 9,
            limits,
        }
    }

    #[test]
    fn tolerance_stops_and_problems_follow_from_disks_indexes_and_links() {
        /// The cluster size, its faults, the failures tolerated, the nodes that can stop, and the problems.
        type Row<'a> = (u64, &'a [Fault], Option<u32>, &'a [u64], &'a str);
        let table: &[Row<'_>] = &[
            (1, &[], Some(0), &[], ""),
            (3, &[], Some(1), &[1, 2, 3], ""),
            (4, &[], Some(1), &[1, 2, 3, 4], ""),
            (5, &[], Some(2), &[1, 2, 3, 4, 5], ""),
            (3, &[Down(2)], Some(0), &[2], "node 2 is down or unreachable"),
            (2, &[Down(2)], None, &[], "node 2 is down or unreachable"),
            (3, &[HungDisk(1)], Some(0), &[1], "the disk of node 1 does not complete writes"),
            (3, &[Starved(2)], Some(0), &[2], "node 2 keeps pausing"),
            (3, &[Starved(1), Starved(2)], Some(0), &[1, 2], "node 1 keeps pausing; node 2 keeps pausing"),
            (3, &[NoDescriptors(2)], Some(0), &[2], "node 2 is out of file descriptors"),
            (3, &[Stopping(2)], Some(0), &[2], "node 2 is stopping"),
            (3, &[Lagging(2)], Some(0), &[2], "node 2 is lagging"),
            (3, &[Lagging(2), Lagging(3)], Some(0), &[], "node 2 is lagging; node 3 is lagging"),
            (3, &[Detached(1)], Some(0), &[1], "node 1 is not in contact with the leader"),
            (3, &[Cut(2, 3)], Some(0), &[2, 3], "node 3 has no working link with node 2"),
            (3, &[Cut(3, 2), Lagging(2)], Some(0), &[2], "node 2 has no working link with node 3"),
            (3, &[Cut(2, 1), Cut(3, 1)], Some(0), &[1], "node 1 has no working link with node 2, node 3"),
            (3, &[Lost(3)], Some(0), &[3], "node 3 has no working link with node 1"),
            (5, &[Cut(1, 2)], Some(1), &[1, 2, 3, 4, 5], "node 2 has no working link with node 1"),
            (
                5,
                &[Cut(1, 2), Lagging(5)],
                Some(0),
                &[1, 2, 5],
                "node 2 has no working link with node 1; node 5 is lagging",
            ),
            (3, &[OldBuild(2), OldBuild(3)], Some(1), &[1, 2, 3], ""),
            (3, &[Lagging(2), OldBuild(2)], Some(0), &[2], "node 2 is lagging"),
        ];
        for &(size, faults, tolerated, stoppable, problems) in table {
            let health = cluster(size, faults);
            assert_eq!(health.failures_tolerated(), tolerated, "{faults:?}");
            let can_stop = (1..=size).filter(|id| health.failures_tolerated_after_stop(RaftId(*id)).is_some());
            assert_eq!(can_stop.collect::<Vec<_>>(), stoppable, "{faults:?}");
            let found: Vec<_> = (1..=size).filter_map(|id| health.problem(RaftId(id))).collect();
            let found: Vec<_> = found.iter().map(|text| text.split_once(" (").expect("it has a remedy").0).collect();
            assert_eq!(found.join("; "), problems);
        }
    }

    #[test]
    fn membership_change_needs_quorum_of_both_voter_sets() {
        let voter_sets = [[1, 2, 3], [1, 2, 4]].map(|set| set.map(RaftId).into()).into();
        let health = ClusterHealth { voter_sets, ..cluster(4, &[Down(3)]) };
        assert_eq!([1, 4].map(|id| health.failures_tolerated_after_stop(RaftId(id))), [None, Some(0)]);
    }
}
