//! Raft ids, and the node numbers that operators assign.
//!
//! An initial member uses its node number as its Raft id. A data directory that joins later gets a new id, composed of
//! a flag bit (2^52), 42 bits of its incarnation, and the node number. Such an id needs no coordination, encodes the
//! node number, and is exactly representable as a JSON number.

use crate::types::RaftId;

/// The highest node number that can join an existing cluster.
pub(crate) const NODE_NUMBER_MAX: u64 = (1 << NODE_NUMBER_BITS) - 1;

const JOINED_FLAG: u64 = 1 << 52;
const NODE_NUMBER_BITS: u32 = 10;
/// How many of the incarnation's 64 bits fit between the node number and bit 52.
const INCARNATION_BITS: u32 = 42;

/// Returns the Raft id of a data directory that joins an existing cluster under this node number.
pub(crate) fn joined_id(number: u64, incarnation: u64) -> RaftId {
    assert!((1..=NODE_NUMBER_MAX).contains(&number), "node {number} has no room in an id");
    JOINED_FLAG | (incarnation >> (u64::BITS - INCARNATION_BITS)) << NODE_NUMBER_BITS | number
}

/// Returns whether `id` belongs to a node that joined after the bootstrap.
pub(crate) fn is_joined_id(id: RaftId) -> bool {
    (JOINED_FLAG..2 * JOINED_FLAG).contains(&id)
}

/// Returns whether `id` is the id that a data directory with this incarnation gets when it joins.
pub(crate) fn matches_incarnation(id: RaftId, incarnation: u64) -> bool {
    is_joined_id(id) && node_number(id) > 0 && id == joined_id(node_number(id), incarnation)
}

pub(crate) fn node_number(id: RaftId) -> u64 {
    if is_joined_id(id) { id & NODE_NUMBER_MAX } else { id }
}

/// Formats node numbers as "2, 3".
pub(crate) fn format_numbers<'a>(nodes: impl IntoIterator<Item = &'a u64>) -> String {
    nodes.into_iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// Formats node numbers as "node 2, node 3".
pub(crate) fn format_nodes(nodes: &[u64]) -> String {
    nodes.iter().map(|node| format!("node {node}")).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joined_id_encodes_node_number_and_fits_json_number() {
        for number in [1, 3, NODE_NUMBER_MAX] {
            for incarnation in [0, 1 << 22, 0x1234_5678_9abc_def0, u64::MAX] {
                let id = joined_id(number, incarnation);
                assert!(is_joined_id(id) && node_number(id) == number && id < 1 << 53, "{id}");
                assert!(matches_incarnation(id, incarnation) && !matches_incarnation(id, incarnation ^ 1 << 40));
            }
            assert_eq!((node_number(number), is_joined_id(number)), (number, false));
            assert!(!matches_incarnation(number, 0) && !matches_incarnation(JOINED_FLAG, 0));
        }
    }

    #[test]
    fn different_incarnations_get_different_ids() {
        assert_ne!(joined_id(3, 1 << 22), joined_id(3, 2 << 22));
        assert_ne!(joined_id(3, 1 << 22), 3);
    }
}
