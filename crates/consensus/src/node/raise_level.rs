//! Checks whether the format level can be raised.

use leasehold_state_machine::Rejection;

use crate::node::status::NodeState;
use crate::types::{NodeNumber, ReadError, SubmitError, format_nodes};

/// The result of a successful request to raise the format level. The two levels are equal if nothing changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LevelChange {
    /// The current level.
    pub level: u32,
    pub previous_level: u32,
}

/// An error from raising the format level.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RaiseLevelError {
    /// Some voters did not respond, so they might not support the level.
    #[error("cannot verify that all nodes support this level: no response from {}: retry once all nodes are up; nothing was done", format_nodes(.unreachable))]
    Unreachable {
        /// The node numbers of the unreachable voters.
        unreachable: Vec<NodeNumber>,
    },
    /// Some members do not support the level.
    #[error("format level {level} is not supported by {}: upgrade or unset level-max, then retry; nothing was done", describe_max_levels(.members))]
    Unsupported {
        /// The requested level.
        level: u32,
        /// Each such member's node number and highest supported level.
        members: Vec<(NodeNumber, u32)>,
    },
    /// The requested level is below the current one. The level is never lowered.
    #[error("the format level cannot be lowered from {level} to {requested}; nothing was done")]
    Downgrade {
        requested: u32,
        /// The current level.
        level: u32,
    },
    /// The read barrier before the check failed.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The command could not be submitted, or its outcome is unknown.
    #[error(transparent)]
    Submit(#[from] SubmitError),
    /// The state machine rejected the command.
    #[error(transparent)]
    Rejected(#[from] Rejection),
}

fn describe_max_levels(members: &[(NodeNumber, u32)]) -> String {
    let describe = |(id, max): &(NodeNumber, u32)| format!("node {id} (up to {max})");
    members.iter().map(describe).collect::<Vec<_>>().join(", ")
}

/// Returns the level to raise to: the requested one, or by default the highest that all `members` support.
pub(crate) fn target_level(requested: Option<u32>, level: u32, members: &[NodeState]) -> Result<u32, RaiseLevelError> {
    // Ignore unreachable learners. A joining node that does not support the level is rejected later.
    let members = || members.iter().filter(|member| member.is_voter || member.is_up);
    let unreachable: Vec<NodeNumber> = members().filter(|member| !member.is_up).map(|member| member.id).collect();
    if !unreachable.is_empty() {
        return Err(RaiseLevelError::Unreachable { unreachable });
    }
    let highest = members().map(|member| member.level_max).min().unwrap_or(level);
    // A member that does not even support the current level has stopped, or is about to.
    let target = requested.unwrap_or(highest.max(level));
    if target < level {
        return Err(RaiseLevelError::Downgrade { requested: target, level });
    }
    let too_old = members().filter(|member| member.level_max < target);
    let unsupported: Vec<(NodeNumber, u32)> = too_old.map(|member| (member.id, member.level_max)).collect();
    if unsupported.is_empty() {
        Ok(target)
    } else {
        Err(RaiseLevelError::Unsupported { level: target, members: unsupported })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::status::test_node;

    fn member(id: u64, level_max: u32) -> NodeState {
        NodeState { level_max, ..test_node(id, level_max > 0) }
    }

    #[test]
    fn target_is_limited_by_lowest_member_level() {
        let members = [member(1, 5), member(2, 3), member(3, 4)];
        assert_eq!(target_level(None, 1, &members), Ok(3));
        assert_eq!(target_level(Some(2), 1, &members), Ok(2));
        assert_eq!(target_level(Some(3), 3, &members), Ok(3));
        let error = target_level(Some(4), 1, &members).unwrap_err();
        assert_eq!(error, RaiseLevelError::Unsupported { level: 4, members: vec![(2, 3)] });
        assert!(error.to_string().contains("level 4 is not supported by node 2 (up to 3)"), "{error}");
    }

    #[test]
    fn unreachable_member_or_downgrade_is_rejected() {
        let error = target_level(Some(2), 1, &[member(1, 2), member(2, 0), member(3, 0)]).unwrap_err();
        assert_eq!(error, RaiseLevelError::Unreachable { unreachable: vec![2, 3] });
        assert!(error.to_string().contains("node 2, node 3"), "{error}");
        assert_eq!(
            target_level(Some(1), 2, &[member(1, 2)]),
            Err(RaiseLevelError::Downgrade { requested: 1, level: 2 })
        );
    }
}
