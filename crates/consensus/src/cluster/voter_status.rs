//! What a data folder is to its cluster, as far as it knows itself.

use crate::storage::identity::Identity;
use crate::types::{Membership, is_joined_id};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VoterStatus {
    /// It takes part.
    Member,
    /// It joined, and its vote counts or has counted. Whether it still does, others have to say.
    ///
    /// Such a folder must not join again. It may have been replaced, by a folder that is only off at the moment.
    Unconfirmed,
    /// It never had a vote.
    NeverVoted,
}

impl VoterStatus {
    /// The place of a folder whose log has these memberships.
    ///
    /// The log alone does not tell whether the folder has had a vote: its leader may have sent it the very membership
    /// that lacks it.
    pub(crate) fn from_memberships(
        identity: Identity,
        has_voted: bool,
        committed: &Membership,
        latest: &Membership,
    ) -> Self {
        let id = identity.node_id;
        if !is_joined_id(id) {
            return if latest.nodes().next().is_some() { Self::Member } else { Self::NeverVoted };
        }
        // A folder that joined passes through old memberships first. While the folder before it still counts, the loss
        // of another node would leave no majority.
        let configs = committed.get_joint_config();
        if !configs.is_empty() && configs.iter().all(|voters| voters.contains(&id)) {
            Self::Member
        } else if has_voted || committed.voter_ids().chain(latest.voter_ids()).any(|voter| voter == id) {
            Self::Unconfirmed
        } else {
            Self::NeverVoted
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;
    use crate::types::{Member, RaftId, joined_id};

    fn identity(node_id: RaftId) -> Identity {
        Identity { node_id, incarnation: 0, cluster: None }
    }

    fn membership(configs: &[&[RaftId]], learner: RaftId) -> Membership {
        let configs: Vec<BTreeSet<RaftId>> = configs.iter().map(|voters| voters.iter().copied().collect()).collect();
        let ids = configs.iter().flatten().copied().chain([learner]);
        let nodes: BTreeMap<RaftId, Member> = ids.map(|id| (id, Member::default())).collect();
        Membership::new(configs, nodes).unwrap()
    }

    /// It was killed just after it had become a voter, and another folder took its place before it came back.
    #[test]
    fn joined_node_is_unconfirmed_until_promotion_commits() {
        let own = joined_id(3, 1 << 40);
        let before = membership(&[&[1, 2, 3]], own);
        let joint = membership(&[&[1, 2, 3], &[1, 2, own]], own);
        let after = membership(&[&[1, 2, own]], own);
        let cases = [(&before, &before), (&before, &joint), (&joint, &joint), (&joint, &after), (&after, &after)];
        let cases =
            cases.map(|(committed, latest)| VoterStatus::from_memberships(identity(own), false, committed, latest));
        assert_eq!(
            cases,
            [
                VoterStatus::NeverVoted,
                VoterStatus::Unconfirmed,
                VoterStatus::Unconfirmed,
                VoterStatus::Unconfirmed,
                VoterStatus::Member
            ]
        );
        // It was sent the membership that lacks it.
        assert_eq!(VoterStatus::from_memberships(identity(own), true, &before, &before), VoterStatus::Unconfirmed);
    }

    #[test]
    fn initial_node_is_member_once_log_has_membership() {
        let initial = membership(&[&[1, 2, 3]], 1);
        let none = Membership::default();
        assert_eq!(VoterStatus::from_memberships(identity(3), false, &none, &initial), VoterStatus::Member);
        assert_eq!(VoterStatus::from_memberships(identity(3), false, &none, &none), VoterStatus::NeverVoted);
    }
}
