//! Raft ids, and the node numbers that operators assign.
//!
//! An initial member uses its node number as its Raft id. A data directory that joins later gets a new id, composed of
//! a flag bit (2^52), 42 bits of its incarnation, and the node number. Such an id needs no coordination, encodes the
//! node number, and is exactly representable as a JSON number.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The number that the operator gives a node. It stays the same when the node's data directory is replaced.
pub type NodeNumber = u64;

/// Identifies one data directory in the Raft membership, and is never reused for another.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RaftId(pub u64);

/// The highest node number that can join an existing cluster.
pub(crate) const NODE_NUMBER_MAX: u64 = (1 << NODE_NUMBER_BITS) - 1;

const JOINED_FLAG: u64 = 1 << 52;
const NODE_NUMBER_BITS: u32 = 10;
/// How many of the incarnation's 64 bits fit between the node number and bit 52.
const INCARNATION_BITS: u32 = 42;

impl RaftId {
    /// Returns the Raft id of a data directory that joins an existing cluster under this node number.
    pub(crate) fn for_joining_node(number: NodeNumber, incarnation: u64) -> Self {
        assert!((1..=NODE_NUMBER_MAX).contains(&number), "node number {number} does not fit in a Raft id");
        Self(JOINED_FLAG | (incarnation >> (u64::BITS - INCARNATION_BITS)) << NODE_NUMBER_BITS | number)
    }

    /// Returns whether this id belongs to a node that joined after the bootstrap.
    pub(crate) fn is_joined(self) -> bool {
        (JOINED_FLAG..2 * JOINED_FLAG).contains(&self.0)
    }

    /// Returns whether this is the id that a data directory with this incarnation gets when it joins.
    pub(crate) fn matches_incarnation(self, incarnation: u64) -> bool {
        self.is_joined() && self.number() > 0 && self == Self::for_joining_node(self.number(), incarnation)
    }

    #[must_use]
    pub fn number(self) -> NodeNumber {
        if self.is_joined() { self.0 & NODE_NUMBER_MAX } else { self.0 }
    }
}

impl fmt::Display for RaftId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// openraft's messages include ids in this form.
impl fmt::Debug for RaftId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Required by openraft's storage test suite.
#[cfg(test)]
impl From<u64> for RaftId {
    fn from(id: u64) -> Self {
        Self(id)
    }
}

/// Formats node numbers as "2, 3".
pub(crate) fn format_node_numbers<'a>(nodes: impl IntoIterator<Item = &'a NodeNumber>) -> String {
    nodes.into_iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// Formats node numbers as "node 2, node 3".
pub(crate) fn format_nodes(nodes: &[NodeNumber]) -> String {
    nodes.iter().map(|node| format!("node {node}")).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joined_id_encodes_node_number_and_fits_json_number() {
        for number in [1, 3, NODE_NUMBER_MAX] {
            for incarnation in [0, 1 << 22, 0x1234_5678_9abc_def0, u64::MAX] {
                let id = RaftId::for_joining_node(number, incarnation);
                assert!(id.is_joined() && id.number() == number && id.0 < 1 << 53, "{id}");
                assert!(id.matches_incarnation(incarnation) && !id.matches_incarnation(incarnation ^ 1 << 40));
            }
            assert_eq!((RaftId(number).number(), RaftId(number).is_joined()), (number, false));
            assert!(!RaftId(number).matches_incarnation(0) && !RaftId(JOINED_FLAG).matches_incarnation(0));
        }
    }

    #[test]
    fn different_incarnations_get_different_ids() {
        assert_ne!(RaftId::for_joining_node(3, 1 << 22), RaftId::for_joining_node(3, 2 << 22));
        assert_ne!(RaftId::for_joining_node(3, 1 << 22), RaftId(3));
    }
}
