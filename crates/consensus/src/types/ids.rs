//! Raft ids, and the numbers that people give to nodes.
//!
//! A founding member has the number of its node as its Raft id. A folder that joins later takes an id that no folder
//! had before: 2^52, plus 42 bits of its incarnation, plus the number of the node. So it needs nobody's answer for it,
//! the id tells the number, and it fits a number of JSON.

use crate::types::RaftId;

/// The highest number of a node whose folder can join a formed cluster.
pub(crate) const NODE_NUMBER_MAX: u64 = (1 << NODE_NUMBER_BITS) - 1;

const JOINED_FLAG: u64 = 1 << 52;
const NODE_NUMBER_BITS: u32 = 10;
/// An incarnation has 64 bits, and this many of them fit between the number of the node and 2^52.
const INCARNATION_BITS: u32 = 42;

/// The Raft id of a folder that joins a formed cluster as this node.
pub(crate) fn joined_id(number: u64, incarnation: u64) -> RaftId {
    assert!((1..=NODE_NUMBER_MAX).contains(&number), "node {number} has no room in an id");
    JOINED_FLAG | (incarnation >> (u64::BITS - INCARNATION_BITS)) << NODE_NUMBER_BITS | number
}

/// Whether a folder took this id when it joined.
pub(crate) fn is_joined_id(id: RaftId) -> bool {
    (JOINED_FLAG..2 * JOINED_FLAG).contains(&id)
}

/// Whether this is the id that a folder with this incarnation takes when it joins.
pub(crate) fn matches_incarnation(id: RaftId, incarnation: u64) -> bool {
    is_joined_id(id) && node_number(id) > 0 && id == joined_id(node_number(id), incarnation)
}

/// The number of the node that has this Raft id.
pub(crate) fn node_number(id: RaftId) -> u64 {
    if is_joined_id(id) { id & NODE_NUMBER_MAX } else { id }
}

/// The numbers of nodes, for people.
pub(crate) fn format_numbers<'a>(nodes: impl IntoIterator<Item = &'a u64>) -> String {
    nodes.into_iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// The same in the middle of a sentence: "node 2, node 3".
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
