//! What a data folder is to its cluster, as far as it knows itself.

use crate::storage::identity::Identity;
use crate::types::{Membership, is_joined};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    /// It takes part.
    Member,
    /// It joined, and its vote counts or has counted. Whether it still does, others have to say.
    ///
    /// Such a folder must not join again. It may have been replaced, by a folder that is only off at the moment.
    Voted,
    /// It never had a vote.
    Outside,
}

impl Place {
    /// The place of a folder whose log has these memberships.
    ///
    /// The log alone does not tell whether the folder has had a vote: its leader may have sent it the very membership
    /// that lacks it.
    pub(crate) fn of(folder: Identity, has_voted: bool, committed: &Membership, newest: &Membership) -> Self {
        let id = folder.node_id;
        if !is_joined(id) {
            return if newest.nodes().next().is_some() { Self::Member } else { Self::Outside };
        }
        // A folder that joined passes through old memberships first. While the folder before it still counts, the loss
        // of another node would leave no majority.
        let configs = committed.get_joint_config();
        if !configs.is_empty() && configs.iter().all(|voters| voters.contains(&id)) {
            Self::Member
        } else if has_voted || committed.voter_ids().chain(newest.voter_ids()).any(|voter| voter == id) {
            Self::Voted
        } else {
            Self::Outside
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;
    use crate::types::{Member, NodeId, joined_id};

    fn folder(node_id: NodeId) -> Identity {
        Identity { node_id, incarnation: 0, cluster: None }
    }

    fn membership(configs: &[&[NodeId]], learner: NodeId) -> Membership {
        let configs: Vec<BTreeSet<NodeId>> = configs.iter().map(|voters| voters.iter().copied().collect()).collect();
        let ids = configs.iter().flatten().copied().chain([learner]);
        let nodes: BTreeMap<NodeId, Member> = ids.map(|id| (id, Member::default())).collect();
        Membership::new(configs, nodes).unwrap()
    }

    /// It was killed just after it had become a voter, and another folder took its place before it came back.
    #[test]
    fn a_folder_that_has_voted_does_not_join_again() {
        let own = joined_id(3, 1 << 40);
        let before = membership(&[&[1, 2, 3]], own);
        let joint = membership(&[&[1, 2, 3], &[1, 2, own]], own);
        let after = membership(&[&[1, 2, own]], own);
        let places = [(&before, &before), (&before, &joint), (&joint, &joint), (&joint, &after), (&after, &after)];
        let places = places.map(|(committed, newest)| Place::of(folder(own), false, committed, newest));
        assert_eq!(places, [Place::Outside, Place::Voted, Place::Voted, Place::Voted, Place::Member]);
        // It was sent the membership that lacks it.
        assert_eq!(Place::of(folder(own), true, &before, &before), Place::Voted);
    }

    #[test]
    fn a_founder_takes_part_as_soon_as_it_has_a_membership() {
        let founding = membership(&[&[1, 2, 3]], 1);
        let none = Membership::default();
        assert_eq!(Place::of(folder(3), false, &none, &founding), Place::Member);
        assert_eq!(Place::of(folder(3), false, &none, &none), Place::Outside);
    }
}
