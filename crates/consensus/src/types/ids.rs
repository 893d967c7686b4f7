//! Raft ids, and the numbers that people give to nodes.
//!
//! A founding member has the number of its node as its Raft id. A folder that joins later takes an id that no folder
//! had before: 2^52, plus 42 bits of its incarnation, plus the number of the node. So it needs nobody's answer for it,
//! the id tells the number, and it fits a number of JSON.

use crate::types::NodeId;

/// The highest number of a node whose folder can join a formed cluster.
pub(crate) const SLOT_MAX: u64 = (1 << SLOT_BITS) - 1;

const JOINED: u64 = 1 << 52;
const SLOT_BITS: u32 = 10;
/// An incarnation has 64 bits, and this many of them fit between the number of the node and 2^52.
const INCARNATION_BITS: u32 = 42;

/// The Raft id of a folder that joins a formed cluster as this node.
pub(crate) fn joined_id(slot: u64, incarnation: u64) -> NodeId {
    assert!((1..=SLOT_MAX).contains(&slot), "node {slot} has no room in an id");
    JOINED | (incarnation >> (u64::BITS - INCARNATION_BITS)) << SLOT_BITS | slot
}

/// Whether a folder took this id when it joined.
pub(crate) fn is_joined(id: NodeId) -> bool {
    (JOINED..2 * JOINED).contains(&id)
}

/// Whether this is the id that a folder with this incarnation takes when it joins.
pub(crate) fn is_id_of(id: NodeId, incarnation: u64) -> bool {
    is_joined(id) && slot_of(id) > 0 && id == joined_id(slot_of(id), incarnation)
}

/// The number of the node that has this Raft id.
pub(crate) fn slot_of(id: NodeId) -> u64 {
    if is_joined(id) { id & SLOT_MAX } else { id }
}

/// The numbers of nodes, for people.
pub(crate) fn list<'a>(nodes: impl IntoIterator<Item = &'a u64>) -> String {
    nodes.into_iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// The same in the middle of a sentence: "node 2, node 3".
pub(crate) fn named(nodes: &[u64]) -> String {
    nodes.iter().map(|node| format!("node {node}")).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_tells_its_node_and_fits_json() {
        for slot in [1, 3, SLOT_MAX] {
            for incarnation in [0, 1 << 22, 0x1234_5678_9abc_def0, u64::MAX] {
                let id = joined_id(slot, incarnation);
                assert!(is_joined(id) && slot_of(id) == slot && id < 1 << 53, "{id}");
                assert!(is_id_of(id, incarnation) && !is_id_of(id, incarnation ^ 1 << 40));
            }
            assert_eq!((slot_of(slot), is_joined(slot)), (slot, false));
            assert!(!is_id_of(slot, 0) && !is_id_of(JOINED, 0));
        }
    }

    #[test]
    fn another_folder_of_a_node_has_another_id() {
        assert_ne!(joined_id(3, 1 << 22), joined_id(3, 2 << 22));
        assert_ne!(joined_id(3, 1 << 22), 3);
    }
}
