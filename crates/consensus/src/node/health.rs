//! Collects the observations that `leader::health` evaluates, and explains stalls that make this node unready.

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;

use super::RaftInstance;
use super::status::NodeState;
use crate::leader::health::{ClusterHealth, DISK_REMEDY, LINK_REMEDY, ObservedVoter};
use crate::leader::leadership::has_single_voter;
use crate::types::{RaftId, Role, StopReason};

/// A disk that has not been written for this long gets a test write.
const DISK_TEST_INTERVAL: Duration = Duration::from_secs(2);

impl RaftInstance {
    /// Queries all members and evaluates their health. Also returns the number of failures that they tolerate.
    pub(super) async fn query_health(&self) -> (Vec<NodeState>, Option<u32>) {
        // Read these before the query: members need not have applied entries that are committed while it runs.
        let mut catch_up_index = self.leadership.catch_up_index().unwrap_or(0);
        let has_leader = self.leadership.known_leader().borrow().is_some();
        let mut members = self.query_members().await;
        let other_leader = members.iter().find(|member| !has_leader && member.role == Role::Leader);
        if let Some(leader) = other_leader {
            catch_up_index = leader.progress.as_ref().map_or(leader.applied, |report| report.catch_up_index);
        }
        let responding = members.iter().filter(|member| member.is_up).map(|member| {
            let is_detached = other_leader.is_some() && member.raft_id == *self.raft.node_id();
            (member.raft_id, ObservedVoter { index: member.applied, progress: member.progress.clone(), is_detached })
        });
        let health = self.health_of(responding.collect(), catch_up_index);
        for member in &mut members {
            member.problem = if member.is_up && !member.is_voter {
                Some(format!("node {} is joining", member.id))
            } else {
                health.problem(member.raft_id)
            };
            member.failures_tolerated_after_stop = health.failures_tolerated_after_stop(member.raft_id);
        }
        (members, health.failures_tolerated())
    }

    /// Evaluates the responses to this leader's heartbeats. Returns `None` on other nodes.
    pub(super) fn failures_tolerated(&self) -> Option<u32> {
        if self.leadership.role() != Role::Leader {
            return None;
        }
        let matched = self.raft.metrics().borrow_watched().replication.clone().unwrap_or_default();
        let mut reports = self.network.peer_stats.recent_progress(self.leadership.stall_limits().failed);
        reports.insert(*self.raft.node_id(), self.stalls.progress());
        let responding = self.leadership.responsive_peers().into_keys().chain([*self.raft.node_id()]).map(|id| {
            let index = matched.get(&id).copied().flatten().map_or(0, |last| last.index);
            (id, ObservedVoter { index, progress: reports.remove(&id), is_detached: false })
        });
        let health = self.health_of(responding.collect(), self.leadership.catch_up_index().unwrap_or(0));
        Some(health.failures_tolerated().unwrap_or(0))
    }

    fn health_of(&self, mut responding: BTreeMap<RaftId, ObservedVoter>, catch_up_index: u64) -> ClusterHealth {
        let (voter_sets, limits) = (self.voter_sets(), self.leadership.stall_limits());
        responding.retain(|id, _| voter_sets.iter().any(|voters| voters.contains(id)));
        let (observer, lost_peers) = (*self.raft.node_id(), self.stalls.lost_peers());
        ClusterHealth { observer, voter_sets, responding, lost_peers, catch_up_index, limits }
    }

    /// Describes a lasting stall of this node or of its leader.
    pub(super) fn stall_reason(&self) -> Option<String> {
        let (own, limits) = (self.stalls.progress(), self.leadership.stall_limits());
        if own.disk_stall >= limits.sustained {
            Some(format!("this node's disk does not complete writes: {DISK_REMEDY}"))
        } else if own.leader_stall >= limits.failed {
            Some(format!("the leader's heartbeats arrive, but it does not respond to this node: {LINK_REMEDY}"))
        } else {
            self.commit_stall_reason()
        }
    }

    /// Describes a lasting stall of the leader's log.
    pub(super) fn commit_stall_reason(&self) -> Option<String> {
        let (leader, limits) = ((*self.leadership.known_leader().borrow())?, self.leadership.stall_limits());
        let report = if leader == *self.raft.node_id() {
            self.stalls.progress()
        } else {
            self.network.peer_stats.for_peer(leader).recent_progress(limits.failed)?
        };
        (report.log_stall >= limits.sustained).then(|| {
            format!("the leader, node {}, commits no entries: check the nodes' disks and links", leader.number())
        })
    }

    /// Reveals a hung disk on an idle cluster. Runs until a write fails.
    pub(super) async fn test_idle_disk(&self) -> StopReason {
        loop {
            let before = self.log.sync_status().completed_count;
            tokio::time::sleep(DISK_TEST_INTERVAL).await;
            let is_idle = self.log.sync_status().completed_count == before;
            let is_member = self.identity.get().cluster.is_some() && !has_single_voter(&self.raft);
            if is_idle
                && is_member
                && let Err(error) = self.log.test_disk().await
            {
                return StopReason::Fatal(format!("a test write to the log directory failed: {error}"));
            }
        }
    }
}
