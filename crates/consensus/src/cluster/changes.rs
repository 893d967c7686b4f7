//! Changes of the membership. Only the leader makes any, and one after the other.
//!
//! openraft exchanges voters in two steps. In between, the configuration is joint: a majority of the old voters and one
//! of the new ones decide together. openraft leaves the second step to the caller of the first, who may be gone. So
//! every leader finishes a joint configuration that it finds, and always forwards: to go back could leave two
//! majorities that know nothing of each other.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::Precondition;
use openraft::{ChangeMembers, Instant as _, ServerState};
use parking_lot::Mutex;

use crate::leader::leadership::Leadership;
use crate::leader::transfer::{Initiator, hand_over_to};
use crate::raft::Raft;
use crate::types::clock::Clock;
use crate::types::{Member, Membership, NodeId, StoredMembership, Vote, slot_of};

/// A member that has said nothing for this long is taken for gone.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(600);
/// A change that takes longer has lost its majority. It may still be committed later.
const CHANGE_MAX: Duration = Duration::from_secs(10);
/// The pause before a joint configuration is looked at again.
const RETRY: Duration = Duration::from_millis(50);
/// How often the leader looks for silent learners.
const LOOK_EVERY: Duration = Duration::from_secs(10);

pub(crate) type Change = ChangeMembers<NodeId, Member>;

pub(crate) struct Changes {
    raft: Raft,
    clock: Clock,
    leadership: Arc<Leadership>,
    /// Held while a change is made.
    turn: tokio::sync::Mutex<()>,
    /// The vote that this node leads by, and since when, in monotonic time.
    leading: Mutex<Option<(Vote, Duration)>>,
}

impl Changes {
    pub(crate) fn new(raft: Raft, clock: Clock, leadership: Arc<Leadership>) -> Arc<Self> {
        Arc::new(Self { raft, clock, leadership, turn: tokio::sync::Mutex::new(()), leading: Mutex::new(None) })
    }

    /// The membership, if this node leads and the membership is committed. It may be joint.
    pub(crate) fn settled(&self) -> Option<Arc<StoredMembership>> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let is_settled = metrics.membership_config == metrics.committed_membership_config;
        (metrics.state == ServerState::Leader && is_settled).then(|| Arc::clone(&metrics.membership_config))
    }

    /// The Raft id of this node.
    pub(crate) fn own(&self) -> NodeId {
        *self.raft.node_id()
    }

    /// Lets another node lead, if this one does.
    pub(crate) async fn hand_over(&self) {
        hand_over_to(&self.leadership, None, Initiator::Node).await;
    }

    /// Makes a change, unless the membership is no longer `basis`. Look at the membership for what came of it.
    pub(crate) async fn make(&self, basis: &StoredMembership, change: Change) {
        let _turn = self.turn.lock().await;
        self.propose(basis, change).await;
    }

    async fn propose(&self, basis: &StoredMembership, change: Change) {
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: *basis.log_id() };
        let changing = Box::pin(self.raft.change_membership_if(change, false, [unchanged]));
        match tokio::time::timeout(CHANGE_MAX, changing).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => tracing::debug!(%error, "failed to change the membership"),
            Err(_) => tracing::warn!("timed out committing a membership change"),
        }
    }

    /// How long a member has said nothing to this leader. It counts from the beginning of the leadership at most.
    pub(crate) fn silence(&self, member: NodeId) -> Duration {
        let now = self.clock.monotonic();
        let leading = self.leading.lock().map_or(Duration::ZERO, |(_, since)| now.saturating_sub(since));
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let heard = metrics.heartbeat.as_ref().and_then(|heard| heard.get(&member)?.as_ref());
        heard.map_or(leading, |at| at.elapsed().min(leading))
    }

    /// The last entry that a member is known to have, and the last one of this leader.
    pub(crate) fn progress(&self, member: NodeId) -> (u64, u64) {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let matched = metrics.replication.as_ref().and_then(|all| all.get(&member)?.as_ref().map(|id| id.index));
        (matched.unwrap_or(0), metrics.last_log_index.unwrap_or(0))
    }

    /// Finishes joint configurations and drops silent learners, whenever this node leads. Returns once openraft has
    /// stopped.
    pub(crate) async fn tend(&self) {
        let mut changes = self.raft.server_metrics();
        loop {
            self.note_leadership();
            let pause = match self.settled() {
                Some(now) if is_joint(now.membership()) => {
                    self.finish().await;
                    RETRY
                }
                Some(now) => {
                    self.drop_silent_learners(&now).await;
                    LOOK_EVERY
                }
                None => LOOK_EVERY,
            };
            if matches!(tokio::time::timeout(pause, changes.changed()).await, Ok(Err(_))) {
                return;
            }
        }
    }

    fn note_leadership(&self) {
        let (leads, vote) = {
            let metrics = self.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            (metrics.state == ServerState::Leader, metrics.vote)
        };
        let mut leading = self.leading.lock();
        if !leads {
            *leading = None;
        } else if leading.is_none_or(|(known, _)| known != vote) {
            *leading = Some((vote, self.clock.monotonic()));
        }
    }

    /// Takes the second step of an exchange whose caller is gone.
    async fn finish(&self) {
        // The caller may only be slow.
        let _turn = self.turn.lock().await;
        if let Some(joint) = self.settled().filter(|now| is_joint(now.membership())) {
            tracing::info!(membership = %joint.membership(), "completing a membership change");
            // It adds nobody, and openraft goes on to the new voters.
            self.propose(&joint, ChangeMembers::AddVoterIds(BTreeSet::new())).await;
        }
    }

    /// A node that never became a voter would otherwise stay for ever. One that comes back joins again.
    async fn drop_silent_learners(&self, now: &StoredMembership) {
        let silent: BTreeSet<NodeId> =
            learners(now.membership()).filter(|learner| self.silence(*learner) >= SILENCE_MAX).collect();
        if !silent.is_empty() {
            let nodes: Vec<u64> = silent.iter().map(|id| slot_of(*id)).collect();
            tracing::info!(?nodes, "removing nodes that became unreachable while joining");
            self.make(now, ChangeMembers::RemoveNodes(silent)).await;
        }
    }
}

pub(crate) fn is_joint(membership: &Membership) -> bool {
    membership.get_joint_config().len() > 1
}

fn learners(membership: &Membership) -> impl Iterator<Item = NodeId> + '_ {
    let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
    membership.nodes().map(|(id, _)| *id).filter(move |id| !voters.contains(id))
}

/// Makes a voter of a learner, in the place of all other folders of its node.
pub(crate) fn exchange(membership: &Membership, learner: NodeId) -> Change {
    let is_other = |id: &NodeId| *id != learner && slot_of(*id) == slot_of(learner);
    ChangeMembers::Batch(vec![
        ChangeMembers::AddVoterIds(BTreeSet::from([learner])),
        ChangeMembers::RemoveVoters(membership.voter_ids().filter(is_other).collect()),
        ChangeMembers::RemoveNodes(learners(membership).filter(is_other).collect()),
    ])
}

/// Removes every folder of a node.
pub(crate) fn departure(membership: &Membership, slot: u64) -> Change {
    let is_its = |id: &NodeId| slot_of(*id) == slot;
    ChangeMembers::Batch(vec![
        ChangeMembers::RemoveVoters(membership.voter_ids().filter(is_its).collect()),
        ChangeMembers::RemoveNodes(learners(membership).filter(is_its).collect()),
    ])
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use openraft::entry::EntryPayload;
    use tempfile::TempDir;

    use super::*;
    use crate::testing::{self, SOON};
    use crate::types::joined_id;

    /// Whoever began it is gone.
    #[tokio::test]
    async fn a_leader_finishes_a_joint_configuration_that_it_finds() {
        let folder = TempDir::new().unwrap();
        let (node, _) = testing::start(folder.path()).await;
        let raft = node.raft();
        let before = Arc::clone(&raft.server_metrics().borrow_watched().membership_config);
        let nodes: BTreeMap<NodeId, Member> =
            before.membership().nodes().map(|(id, node)| (*id, node.clone())).collect();
        // Both halves are the same, so that one node can commit it.
        let halves = vec![BTreeSet::from([1]), BTreeSet::from([1])];
        let joint = Membership::new(halves, nodes).unwrap();
        let begun = raft.append_membership(joint, EntryPayload::Blank, []).await.unwrap().log_id;
        let mut changes = raft.server_metrics();
        let finished = async {
            loop {
                let now = Arc::clone(&changes.borrow_watched().committed_membership_config);
                if now.log_id().is_some_and(|id| id > begun) && !is_joint(now.membership()) {
                    break;
                }
                changes.changed().await.unwrap();
            }
        };
        tokio::time::timeout(SOON, finished).await.expect("it is finished");
        node.shutdown().await;
    }

    #[test]
    fn a_folder_takes_the_place_of_all_others_of_its_node() {
        let (earlier, new) = (joined_id(3, 1 << 30), joined_id(3, 2 << 30));
        let nodes: BTreeMap<NodeId, Member> = [1, 2, 3, earlier, new].map(|id| (id, Member::default())).into();
        let membership = Membership::new(vec![BTreeSet::from([1, 2, 3])], nodes).unwrap();
        let expected = ChangeMembers::Batch(vec![
            ChangeMembers::AddVoterIds(BTreeSet::from([new])),
            ChangeMembers::RemoveVoters(BTreeSet::from([3])),
            ChangeMembers::RemoveNodes(BTreeSet::from([earlier])),
        ]);
        assert_eq!(exchange(&membership, new), expected);
    }
}
