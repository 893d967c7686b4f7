//! Determines from local state whether this node is, or ever was, a voter with its current data directory.

use crate::storage::identity::Identity;
use crate::types::Membership;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VoterStatus {
    /// The node is an active member.
    Member,
    /// The node joined the cluster, and is or was a voter. Only the other nodes can confirm whether it still is.
    ///
    /// It must not rejoin, because it may have been replaced by a member that is only temporarily down.
    Unconfirmed,
    NeverVoter,
}

impl VoterStatus {
    /// Derives the status from the committed and the latest membership in the log.
    ///
    /// `has_been_voter` comes from the identity file. The log alone does not show whether the node was ever a voter,
    /// because its latest membership may already be the one that removes the node.
    pub(crate) fn from_memberships(
        identity: Identity,
        has_been_voter: bool,
        committed: &Membership,
        latest: &Membership,
    ) -> Self {
        let id = identity.node_id;
        if !id.is_joined() {
            return if latest.nodes().next().is_some() { Self::Member } else { Self::NeverVoter };
        }
        // A joining node replays old memberships first. It counts as a member only once it is in every voter set. Until
        // then the member that it replaces is still a voter, so losing another node would leave no quorum.
        let configs = committed.get_joint_config();
        if !configs.is_empty() && configs.iter().all(|voters| voters.contains(&id)) {
            Self::Member
        } else if has_been_voter || committed.voter_ids().chain(latest.voter_ids()).any(|voter| voter == id) {
            Self::Unconfirmed
        } else {
            Self::NeverVoter
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;
    use crate::types::Member;
    use crate::types::RaftId;

    fn identity(node_id: RaftId) -> Identity {
        Identity { node_id, incarnation: 0, cluster: None }
    }

    fn membership(configs: &[&[RaftId]], learner: RaftId) -> Membership {
        let configs: Vec<BTreeSet<RaftId>> = configs.iter().map(|voters| voters.iter().copied().collect()).collect();
        let ids = configs.iter().flatten().copied().chain([learner]);
        let nodes: BTreeMap<RaftId, Member> = ids.map(|id| (id, Member::default())).collect();
        Membership::new(configs, nodes).unwrap()
    }

    /// The node was killed just after its promotion, and another directory replaced it before it restarted.
    #[test]
    fn joined_node_is_unconfirmed_until_promotion_commits() {
        let own = RaftId::for_joining_node(3, 1 << 40);
        let before = membership(&[&[RaftId(1), RaftId(2), RaftId(3)]], own);
        let joint = membership(&[&[RaftId(1), RaftId(2), RaftId(3)], &[RaftId(1), RaftId(2), own]], own);
        let after = membership(&[&[RaftId(1), RaftId(2), own]], own);
        let cases = [(&before, &before), (&before, &joint), (&joint, &joint), (&joint, &after), (&after, &after)];
        let cases =
            cases.map(|(committed, latest)| VoterStatus::from_memberships(identity(own), false, committed, latest));
        assert_eq!(
            cases,
            [
                VoterStatus::NeverVoter,
                VoterStatus::Unconfirmed,
                VoterStatus::Unconfirmed,
                VoterStatus::Unconfirmed,
                VoterStatus::Member
            ]
        );
        // The node has received the membership that removes it.
        assert_eq!(VoterStatus::from_memberships(identity(own), true, &before, &before), VoterStatus::Unconfirmed);
    }

    #[test]
    fn initial_node_is_member_once_log_has_membership() {
        let initial = membership(&[&[RaftId(1), RaftId(2), RaftId(3)]], RaftId(1));
        let none = Membership::default();
        assert_eq!(VoterStatus::from_memberships(identity(RaftId(3)), false, &none, &initial), VoterStatus::Member);
        assert_eq!(VoterStatus::from_memberships(identity(RaftId(3)), false, &none, &none), VoterStatus::NeverVoter);
    }
}
