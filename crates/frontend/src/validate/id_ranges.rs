//! The client numbers of request ids that nodes derive: those of holds, and those of requests without an id.
//!
//! A client that could use such a number could raise its low-water mark, and so have all those requests refused. Clients
//! draw their numbers at random and may hit these ranges by chance, so such a number is moved, not refused.

/// All holds share the numbers that begin with these 48 bits. A number for each hold would be remembered for a minute.
const HOLD_RANGE_BASE: u64 = 0x6c68_6f6c_6473_0000;
/// The upper half of the numbers that a node generates, before the node's id is mixed in.
const NODE_RANGE_BASE: u64 = 0x1ea5_e401_0000_0000;
/// Node ids of so many bits have a range of their own. Greater ones are protected only by the random lower half.
const NODE_ID_BITS: u32 = 10;

/// The client number of a hold.
pub(crate) fn hold_client_id(hash: u16) -> u64 {
    HOLD_RANGE_BASE | u64::from(hash)
}

/// The client number of one process of a node.
pub(crate) fn node_client_id(node: u64, random: u32) -> u64 {
    (NODE_RANGE_BASE ^ (node << 32)) | u64::from(random)
}

/// Whether this node generated a client number, in this process or an earlier one.
pub(crate) fn is_generated_by_node(client: u64, node: u64) -> bool {
    client >> 32 == node_client_id(node, 0) >> 32
}

/// The number under which the log knows a client that chose this one.
pub(crate) fn remap_if_reserved(client_id: u64) -> u64 {
    let is_reserved =
        client_id >> 16 == HOLD_RANGE_BASE >> 16 || (client_id ^ NODE_RANGE_BASE) >> (32 + NODE_ID_BITS) == 0;
    if is_reserved { client_id | 1 << 63 } else { client_id }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reserved_client_ids_are_remapped() {
        let reserved = [
            hold_client_id(0),
            hold_client_id(u16::MAX),
            node_client_id(1, 0),
            node_client_id(3, 7),
            node_client_id(1_023, u32::MAX),
        ];
        for number in reserved {
            let remapped = remap_if_reserved(number);
            assert!(remapped != number && remap_if_reserved(remapped) == remapped, "{number:x} became {remapped:x}");
        }
        for number in [0, 1, HOLD_RANGE_BASE - 1, HOLD_RANGE_BASE + (1 << 16), node_client_id(1_024, 0), u64::MAX] {
            assert_eq!(remap_if_reserved(number), number);
        }
    }
}
