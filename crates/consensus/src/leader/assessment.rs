//! The one judgement of a voter (RULES.md, M123): can the cluster rely on it?
//!
//! Exits, transfers, removals, health and the metrics all derive from [`Assessment::new`]. Pre-votes do not. A voter
//! without recent evidence has no assessment, so it never counts towards a quorum.

use std::collections::{BTreeMap, BTreeSet};

use crate::leader::failover::disk::Disk;
use crate::leader::failover::limits::Limits;
use crate::raft::progress::{Evidence, Progress};
use crate::types::RaftId;

/// Why a voter cannot be relied on. Causes come before their usual effects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Problem {
    Stopping,
    /// `cluster can-stop` has approved its stop.
    Approved,
    HungDisk,
    SlowDisk,
    FullDisk,
    /// It cannot write a new file, although its disk has room. Its log works until it needs one.
    UnwritableDisk,
    NoDescriptors,
    /// It has no room for more client connections, so the clients of another node could not move to it.
    RejectsClients,
    Starved,
    Detached,
    /// Its log lacks committed entries.
    Lagging,
    /// It applies no entries, although some are pending.
    Stalled,
    /// It stores entries in time, but applies them late.
    SlowApply,
}

impl Problem {
    /// Returns whether a voter with this problem still stores entries, if only slowly or for a while.
    fn allows_commits(self) -> bool {
        matches!(
            self,
            Self::SlowDisk
                | Self::FullDisk
                | Self::UnwritableDisk
                | Self::RejectsClients
                | Self::Starved
                | Self::SlowApply
        )
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Assessment {
    pub(crate) problems: BTreeSet<Problem>,
    pub(crate) report: Progress,
}

impl Assessment {
    /// A voter below the log index `index` is lagging.
    pub(crate) fn new(evidence: Evidence, index: u64, limits: Limits) -> Self {
        let report = evidence.report;
        let disk = Disk::of(&report, limits);
        let rules = [
            (Problem::Approved, evidence.is_approved),
            (Problem::Stopping, report.is_stopping),
            (Problem::HungDisk, disk.is_hung()),
            (Problem::SlowDisk, disk.is_slow()),
            (Problem::FullDisk, report.lacks_disk_space),
            (Problem::UnwritableDisk, report.write_error.is_some()),
            (Problem::NoDescriptors, report.lacks_descriptors),
            (Problem::RejectsClients, report.rejects_clients),
            (Problem::Starved, report.lacks_cpu),
            (Problem::Detached, evidence.is_detached),
            (Problem::Lagging, report.stored_index < index),
            (Problem::Stalled, report.log_stall >= disk.hung_after()),
            (Problem::SlowApply, report.applied_index < index),
        ];
        let problems = rules.into_iter().filter_map(|(problem, applies)| applies.then_some(problem)).collect();
        Self { problems, report }
    }

    /// Returns whether the cluster can rely on the voter.
    pub(crate) fn is_working(&self) -> bool {
        self.problems.is_empty()
    }

    pub(crate) fn can_commit(&self) -> bool {
        self.problems.iter().all(|problem| problem.allows_commits())
    }

    /// Returns whether relying on this voter instead of `other` makes nothing worse. Nodes that all have the same
    /// problem must be able to restart with its remedy. A full or unwritable disk is the exception: any write may be
    /// its last.
    pub(crate) fn can_replace(&self, other: Option<&Self>) -> bool {
        // Unlike a lagging node, these do not recover by themselves.
        let is_lost =
            |problem: &Problem| matches!(problem, Problem::Stopping | Problem::HungDisk | Problem::NoDescriptors);
        self.can_commit()
            && !self.problems.contains(&Problem::FullDisk)
            && !self.problems.contains(&Problem::UnwritableDisk)
            && other.is_none_or(|other| other.problems.iter().any(is_lost) || self.problems.is_subset(&other.problems))
    }

    /// Returns whether leadership may be transferred to the voter, which is one of `voters`.
    pub(crate) fn can_lead(&self, voters: &BTreeSet<RaftId>) -> bool {
        let reaches_quorum = 2 * (1 + self.report.reachable_peers.intersection(voters).count()) > voters.len();
        // A leader needs no clients of its own, and a leak of connections usually affects all nodes.
        self.problems.iter().all(|problem| *problem == Problem::RejectsClients)
            && !self.report.is_backing_off
            && reaches_quorum
    }
}

/// The voters of a cluster, and the assessments of those that have responded.
#[derive(Debug, Clone)]
pub(crate) struct Voters {
    /// There are two sets during a membership change.
    pub(crate) sets: Vec<BTreeSet<RaftId>>,
    pub(crate) assessed: BTreeMap<RaftId, Assessment>,
}

impl Voters {
    pub(crate) fn assess(
        sets: Vec<BTreeSet<RaftId>>,
        evidence: impl IntoIterator<Item = (RaftId, Evidence)>,
        index: u64,
        limits: Limits,
    ) -> Self {
        let voters = evidence.into_iter().filter(|(id, _)| sets.iter().any(|voters| voters.contains(id)));
        let assessed = voters.map(|(id, evidence)| (id, Assessment::new(evidence, index, limits))).collect();
        Self { sets, assessed }
    }

    /// Returns whether the included voters are a quorum, whatever their links.
    pub(crate) fn has_quorum(&self, include: impl Fn(RaftId, &Assessment) -> bool) -> bool {
        is_quorum(&self.sets, &self.select(include))
    }

    /// Returns by how many voters the largest fully connected subset of the included ones exceeds a quorum, or `None`
    /// if it is no quorum. Links to a single node are not enough, because that node cannot be elected if its log is the
    /// shortest.
    pub(crate) fn spare(&self, include: impl Fn(RaftId, &Assessment) -> bool) -> Option<u32> {
        self.connected_excess(&self.select(include))
    }

    /// Returns the assessed voters whose link with `id` fails in at least one direction.
    pub(crate) fn unlinked_peers(&self, id: RaftId) -> impl Iterator<Item = RaftId> {
        let reaches = |from, to| self.assessed[&from].report.reachable_peers.contains(&to);
        self.assessed.keys().copied().filter(move |peer| *peer != id && !(reaches(id, *peer) && reaches(*peer, id)))
    }

    fn select(&self, include: impl Fn(RaftId, &Assessment) -> bool) -> BTreeSet<RaftId> {
        self.assessed.iter().filter(|(id, voter)| include(**id, voter)).map(|(id, _)| *id).collect()
    }

    fn connected_excess(&self, nodes: &BTreeSet<RaftId>) -> Option<u32> {
        let excess = quorum_excess(&self.sets, nodes)?;
        let broken_link = |id: &RaftId| Some([*id, self.unlinked_peers(*id).find(|peer| nodes.contains(peer))?]);
        let Some(ends) = nodes.iter().find_map(broken_link) else { return Some(excess) };
        ends.into_iter().filter_map(|end| self.connected_excess(&(nodes - &BTreeSet::from([end])))).max()
    }
}

pub(super) fn is_quorum(sets: &[BTreeSet<RaftId>], nodes: &BTreeSet<RaftId>) -> bool {
    quorum_excess(sets, nodes).is_some()
}

fn quorum_excess(sets: &[BTreeSet<RaftId>], nodes: &BTreeSet<RaftId>) -> Option<u32> {
    let excess = |voters: &BTreeSet<RaftId>| voters.intersection(nodes).count().checked_sub(voters.len() / 2 + 1);
    u32::try_from(sets.iter().map(excess).min()??).ok()
}
