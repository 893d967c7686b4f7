//! Membership changes. Only the leader makes them, one at a time.
//!
//! openraft adds or removes a voter in one step, but replaces one in two. Between them the configuration is joint:
//! decisions need a majority of both the old and the new voters. openraft leaves the second step to the caller of the
//! first, which may have crashed or been canceled. Every leader therefore completes any joint configuration that it
//! finds. It never reverts one, because that could produce two disjoint majorities.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::Precondition;
use openraft::{ChangeMembers, Instant as _, ServerState};
use parking_lot::Mutex;

use crate::leader::leadership::Leadership;
use crate::leader::transfer::{TransferInitiator, transfer_leadership};
use crate::types::{Member, Membership, NodeNumber, RaftId, StoredMembership, Vote};

/// How long a member must be unreachable to be considered dead.
pub(crate) const DEAD_MEMBER_TIMEOUT: Duration = Duration::from_secs(600);
/// How long to wait for a membership change to commit. A timeout means that the quorum was lost, and the change may
/// still be committed later.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay before a joint configuration is checked again.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// How often the leader checks for dead learners.
const LEARNER_CHECK_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) type MembershipChange = ChangeMembers<RaftId, Member>;

pub(crate) struct MembershipChanger {
    leadership: Arc<Leadership>,
    /// Serializes membership changes.
    change_lock: tokio::sync::Mutex<()>,
    /// The vote under which this node is the leader, and the monotonic time at which that leadership began.
    leader_since: Mutex<Option<(Vote, Duration)>>,
}

impl MembershipChanger {
    pub(crate) fn new(leadership: Arc<Leadership>) -> Arc<Self> {
        Arc::new(Self { leadership, change_lock: tokio::sync::Mutex::new(()), leader_since: Mutex::new(None) })
    }

    /// Returns the latest membership if this node is the leader and that membership is committed. It may be joint.
    pub(crate) fn committed_membership(&self) -> Option<Arc<StoredMembership>> {
        let metrics = self.leadership.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let is_committed = metrics.membership_config == metrics.committed_membership_config;
        (metrics.state == ServerState::Leader && is_committed).then(|| Arc::clone(&metrics.membership_config))
    }

    pub(crate) fn own_id(&self) -> RaftId {
        *self.leadership.raft.node_id()
    }

    /// Transfers leadership to the best follower if this node is the leader.
    pub(crate) async fn transfer_leadership(&self) {
        transfer_leadership(&self.leadership, None, TransferInitiator::Node).await;
    }

    /// Proposes a change, unless the membership no longer equals `expected_membership`. The caller must reread the
    /// membership to learn whether it succeeded.
    pub(crate) async fn change_membership(&self, expected_membership: &StoredMembership, change: MembershipChange) {
        let _guard = self.change_lock.lock().await;
        self.propose(expected_membership, change).await;
    }

    async fn propose(&self, expected_membership: &StoredMembership, change: MembershipChange) {
        // openraft would reject the change, and log an error for every attempt.
        if !self.leadership.is_established_leader() {
            return;
        }
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: *expected_membership.log_id() };
        let changing = Box::pin(self.leadership.raft.change_membership_if(change, false, [unchanged]));
        match tokio::time::timeout(CHANGE_TIMEOUT, changing).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => tracing::debug!(%error, "failed to change the membership"),
            Err(_) => tracing::warn!("timed out committing a membership change"),
        }
    }

    /// Returns the time since a member last responded, capped at the time since this node became the leader.
    pub(crate) fn time_since_contact(&self, member: RaftId) -> Duration {
        let now = self.leadership.published.clock.monotonic();
        let time_as_leader = self.leader_since.lock().map_or(Duration::ZERO, |(_, since)| now.saturating_sub(since));
        let metrics = self.leadership.raft.metrics();
        let metrics = metrics.borrow_watched();
        let last_ack = metrics.heartbeat.as_ref().and_then(|last_ack| last_ack.get(&member)?.as_ref());
        last_ack.map_or(time_as_leader, |at| at.elapsed().min(time_as_leader))
    }

    /// Returns the member's match index and the leader's last log index.
    pub(crate) fn replication_progress(&self, member: RaftId) -> (u64, u64) {
        let metrics = self.leadership.raft.metrics();
        let metrics = metrics.borrow_watched();
        let matched = metrics.replication.as_ref().and_then(|all| all.get(&member)?.as_ref().map(|id| id.index));
        (matched.unwrap_or(0), metrics.last_log_index.unwrap_or(0))
    }

    /// Completes joint configurations and removes dead learners whenever this node is the leader. Returns once openraft
    /// has stopped.
    pub(crate) async fn run(&self) {
        let mut changes = self.leadership.server_changes();
        loop {
            self.update_leader_since();
            let pause = match self.committed_membership() {
                Some(committed) if is_joint(committed.membership()) => {
                    self.finish_joint_config().await;
                    RETRY_INTERVAL
                }
                Some(committed) => {
                    self.remove_dead_learners(&committed).await;
                    LEARNER_CHECK_INTERVAL
                }
                None => LEARNER_CHECK_INTERVAL,
            };
            if matches!(tokio::time::timeout(pause, changes.changed()).await, Ok(Err(_))) {
                return;
            }
        }
    }

    fn update_leader_since(&self) {
        let (is_leader, vote) = {
            let metrics = self.leadership.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            (metrics.state == ServerState::Leader, metrics.vote)
        };
        let mut leader_since = self.leader_since.lock();
        if !is_leader {
            *leader_since = None;
        } else if leader_since.is_none_or(|(known, _)| known != vote) {
            *leader_since = Some((vote, self.leadership.published.clock.monotonic()));
        }
    }

    /// Completes a membership change whose initiator did not finish it.
    async fn finish_joint_config(&self) {
        // The initiator may still be running, so wait for the lock.
        let _guard = self.change_lock.lock().await;
        let joint = self.committed_membership().filter(|committed| is_joint(committed.membership()));
        if let Some(joint) = joint.filter(|_| self.leadership.is_established_leader()) {
            tracing::info!(membership = %joint.membership(), "completing a membership change");
            // An empty change makes openraft advance to the new voter set.
            self.propose(&joint, ChangeMembers::AddVoterIds(BTreeSet::new())).await;
        }
    }

    /// Removes unreachable learners, which would otherwise stay in the membership forever. A removed learner that comes
    /// back joins again.
    async fn remove_dead_learners(&self, committed: &StoredMembership) {
        let is_dead = |learner: &RaftId| self.time_since_contact(*learner) >= DEAD_MEMBER_TIMEOUT;
        let dead: BTreeSet<RaftId> = committed.membership().non_write_voter_ids().filter(is_dead).collect();
        if !dead.is_empty() {
            let nodes: Vec<NodeNumber> = dead.iter().map(|id| id.number()).collect();
            tracing::info!(?nodes, "removing nodes that became unreachable while joining");
            self.change_membership(committed, ChangeMembers::RemoveNodes(dead)).await;
        }
    }
}

pub(crate) fn is_joint(membership: &Membership) -> bool {
    membership.get_joint_config().len() > 1
}

/// Builds the change that promotes a learner and removes all other members with the same node number.
pub(crate) fn promotion_change(membership: &Membership, learner: RaftId) -> MembershipChange {
    let is_other = |id: &RaftId| *id != learner && id.number() == learner.number();
    ChangeMembers::Batch(vec![
        ChangeMembers::AddVoterIds(BTreeSet::from([learner])),
        ChangeMembers::RemoveVoters(membership.voter_ids().filter(is_other).collect()),
        ChangeMembers::RemoveNodes(membership.non_write_voter_ids().filter(is_other).collect()),
    ])
}

/// Builds the change that removes all members with this node number.
pub(crate) fn removal_change(membership: &Membership, number: NodeNumber) -> MembershipChange {
    let belongs_to_node = |id: &RaftId| id.number() == number;
    ChangeMembers::Batch(vec![
        ChangeMembers::RemoveVoters(membership.voter_ids().filter(belongs_to_node).collect()),
        ChangeMembers::RemoveNodes(membership.non_write_voter_ids().filter(belongs_to_node).collect()),
    ])
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use openraft::entry::EntryPayload;
    use tempfile::TempDir;

    use super::*;
    use crate::testing::{self, TEST_TIMEOUT};

    /// Simulates a change whose initiator crashed after the first step.
    #[tokio::test]
    async fn leader_completes_abandoned_joint_config() {
        let dir = TempDir::new().unwrap();
        let (node, _) = testing::start_node(dir.path()).await;
        let raft = node.raft();
        let before = Arc::clone(&raft.server_metrics().borrow_watched().membership_config);
        let nodes: BTreeMap<RaftId, Member> =
            before.membership().nodes().map(|(id, node)| (*id, node.clone())).collect();
        // Both voter sets are identical, so that a single node can commit the change.
        let configs = vec![BTreeSet::from([RaftId(1)]), BTreeSet::from([RaftId(1)])];
        let joint = Membership::new(configs, nodes).unwrap();
        let joint_log_id = raft.append_membership(joint, EntryPayload::Blank, []).await.unwrap().log_id;
        let mut changes = raft.server_metrics();
        let finished = async {
            loop {
                let committed = Arc::clone(&changes.borrow_watched().committed_membership_config);
                if committed.log_id().is_some_and(|id| id > joint_log_id) && !is_joint(committed.membership()) {
                    break;
                }
                changes.changed().await.unwrap();
            }
        };
        tokio::time::timeout(TEST_TIMEOUT, finished).await.expect("the change should finish");
        node.shutdown().await;
    }

    #[test]
    fn promotion_removes_other_members_with_same_node_number() {
        let (earlier, new) = (RaftId::for_joining_node(3, 1 << 30), RaftId::for_joining_node(3, 2 << 30));
        let nodes: BTreeMap<RaftId, Member> =
            [RaftId(1), RaftId(2), RaftId(3), earlier, new].map(|id| (id, Member::default())).into();
        let membership = Membership::new(vec![BTreeSet::from([RaftId(1), RaftId(2), RaftId(3)])], nodes).unwrap();
        let expected = ChangeMembers::Batch(vec![
            ChangeMembers::AddVoterIds(BTreeSet::from([new])),
            ChangeMembers::RemoveVoters(BTreeSet::from([RaftId(3)])),
            ChangeMembers::RemoveNodes(BTreeSet::from([earlier])),
        ]);
        assert_eq!(promotion_change(&membership, new), expected);
    }
}
