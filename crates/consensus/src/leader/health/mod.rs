//! Answers an operator's questions from the assessments of the voters: what is wrong, and what may stop or be removed?

mod inputs;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use crate::leader::assessment::{Assessment, Problem, Voters};
use crate::types::{NodeNumber, RaftId, format_node_numbers, format_nodes};

pub(crate) const CLIENTS_REMEDY: &str = "raise the limit that its log names, or find the client that leaks connections";
pub(crate) const CPU_REMEDY: &str = "check its CPU limit, the load and swapping";
pub(crate) const DESCRIPTORS_REMEDY: &str = "raise LimitNOFILE or ulimit -n";
pub(crate) const DISK_REMEDY: &str = "check `dmesg` and `iostat -x 1`, or stop the node";
pub(crate) const LINK_REMEDY: &str = "check the firewall, the routes and the MTU for the peer port";
pub(crate) const SPACE_REMEDY: &str = "enlarge the file system, or delete files outside the data directory";
pub(crate) const WRITE_REMEDY: &str = "check `df -i`, quotas, the mount and the permissions of the data directory";

/// One node's view of all voters.
#[derive(Debug)]
pub(crate) struct ClusterHealth {
    pub(crate) observer: RaftId,
    pub(crate) voters: Voters,
    /// The peers that the observer has not reached for so long that the others would have noticed their exit.
    pub(crate) lost_peers: BTreeSet<RaftId>,
    /// The voters that are known to be at their memory limit. They commit as usual, but no new lock is granted.
    pub(crate) out_of_memory: BTreeSet<NodeNumber>,
    /// A fixed limit at which the observer's state rejects new locks in every namespace.
    pub(crate) reached_limit: Option<&'static str>,
}

impl ClusterHealth {
    /// Returns how many more voters can fail, or `None` if no majority responds.
    pub(crate) fn failures_tolerated(&self) -> Option<u32> {
        self.voters.has_quorum(|_, _| true).then(|| self.voters.spare(|_, voter| voter.is_working()).unwrap_or(0))
    }

    pub(crate) fn can_commit(&self) -> bool {
        self.voters.has_quorum(|_, voter| voter.can_commit())
    }

    /// Returns how many more voters could fail once `id` has stopped, or `None` if that could end service.
    pub(crate) fn failures_tolerated_after_stop(&self, id: RaftId) -> Option<u32> {
        let stopped = self.voters.assessed.get(&id);
        self.voters.spare(|other, voter| other != id && voter.can_replace(stopped))
    }

    /// Fails unless the voters that can replace the node are a majority both with and without it. The leader needs the
    /// first to accept the change. With `force`, every voter that responds counts.
    pub(crate) fn check_removal(&self, node: NodeNumber, force: bool) -> Result<(), String> {
        let mut after = self.voters.clone();
        after.sets.iter_mut().for_each(|voters| voters.retain(|id| id.number() != node));
        if after.sets.iter().any(BTreeSet::is_empty) {
            return Err(format!("node {node} is the only node in the cluster"));
        }
        let removed = self.voters.assessed.iter().find(|(id, _)| id.number() == node).map(|(_, voter)| voter);
        let has_majority = |voters: &Voters| match force {
            true => voters.has_quorum(|_, _| true),
            false => voters
                .spare(|id, voter| voter.can_replace(removed) || id.number() == node && voter.can_commit())
                .is_some(),
        };
        let outcome = match (has_majority(&self.voters), has_majority(&after)) {
            (true, true) => return Ok(()),
            (false, _) => "the cluster has no majority".to_owned(),
            (true, false) => format!("without node {node} the cluster would have no majority"),
        };
        let ids = self.voters.sets.iter().flatten().copied().collect::<BTreeSet<_>>().into_iter();
        Err(if force {
            let silent = ids.filter(|id| !self.voters.assessed.contains_key(id)).map(RaftId::number);
            let silent = format_node_numbers(&silent.collect::<BTreeSet<_>>());
            format!("{outcome}, because these nodes are unreachable: {silent}. Start them first")
        } else {
            let problems = ids.filter_map(|id| self.commit_problem(id)).collect::<Vec<_>>().join("; ");
            format!("{outcome} of working nodes: {problems}. Resolve that first, or add --force to risk an outage")
        })
    }

    /// Describes what is wrong with a voter, and the remedy.
    pub(crate) fn problem(&self, id: RaftId) -> Option<String> {
        let node = id.number();
        let memory = self.out_of_memory.contains(&node).then(|| {
            format!(
                "node {node} is at its memory limit, so new locks are rejected (release locks, or raise \
                 tuning.memory-mib)"
            )
        });
        let limit = self.reached_limit.filter(|_| id == self.observer).map(|limit| {
            format!("the cluster has reached {limit}, so new locks are rejected (find the cause with `leasehold top`)")
        });
        let problems = [self.commit_problem(id), memory, limit].into_iter().flatten();
        problems.reduce(|first, second| format!("{first}; {second}"))
    }

    fn commit_problem(&self, id: RaftId) -> Option<String> {
        let (node, voters) = (id.number(), &self.voters);
        let broken_links = |peers: &[NodeNumber]| {
            format!("node {node} has no working link with {} ({LINK_REMEDY})", format_nodes(peers))
        };
        let Some(voter) = voters.assessed.get(&id) else {
            let mut reports = voters.assessed.values().map(|voter| &voter.report);
            let is_running = reports.any(|report| report.reachable_peers.contains(&id));
            return Some(if is_running && self.lost_peers.contains(&id) {
                broken_links(&[self.observer.number()])
            } else {
                format!(
                    "node {node} is down or unreachable (start it; if it is running, check whether it is frozen, its \
                     peer port is blocked, or it has the wrong secret or certificate; if it is gone for good, run \
                     `leasehold cluster remove {node}`, then start a new node with --join)"
                )
            });
        };
        // A broken link is reported once, for the end that is worse off.
        let rank = |id| (voters.unlinked_peers(id).count(), !voters.assessed[&id].is_working(), id);
        let peers: Vec<_> =
            voters.unlinked_peers(id).filter(|peer| rank(*peer) < rank(id)).map(RaftId::number).collect();
        let problem = voter.problems.first().filter(|problem| **problem < Problem::Detached || peers.is_empty());
        problem
            .map(|problem| describe(*problem, node, voter))
            .or_else(|| (!peers.is_empty()).then(|| broken_links(&peers)))
    }
}

fn describe(problem: Problem, node: NodeNumber, voter: &Assessment) -> String {
    match problem {
        Problem::Stopping => format!("node {node} is stopping (start it again once it has exited)"),
        Problem::Approved => format!("node {node} is about to stop (an approval by `can-stop` lasts for 15 s)"),
        Problem::HungDisk => format!("the disk of node {node} does not complete writes ({DISK_REMEDY})"),
        Problem::SlowDisk => format!("the disk of node {node} takes seconds per write ({DISK_REMEDY})"),
        Problem::FullDisk => format!("the disk of node {node} is full ({SPACE_REMEDY})"),
        Problem::UnwritableDisk => {
            let error = voter.report.write_error.as_deref().unwrap_or_default();
            format!("node {node} cannot write new files: {error} ({WRITE_REMEDY})")
        }
        Problem::NoDescriptors => format!("node {node} is out of file descriptors ({DESCRIPTORS_REMEDY})"),
        Problem::RejectsClients => {
            format!("node {node} has no room for more connections ({CLIENTS_REMEDY})")
        }
        Problem::Starved => format!("node {node} keeps pausing ({CPU_REMEDY})"),
        Problem::Detached => format!("node {node} is not in contact with the leader (if that lasts, {LINK_REMEDY})"),
        Problem::Lagging | Problem::SlowApply => {
            format!("node {node} is lagging (if that lasts, check its disk, CPU and bandwidth)")
        }
        Problem::Stalled => format!("node {node} applies no entries (if that lasts, check the nodes' disks and links)"),
    }
}
