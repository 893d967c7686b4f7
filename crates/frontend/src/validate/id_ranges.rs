//! Reserved client id ranges. A request id is a client id plus a counter. Nodes use these ranges when they generate a
//! request id: for `Hold` requests, and for requests that arrive without one.
//!
//! A client that used a reserved id could raise its low-water mark (`lowest_unanswered`), and the node's requests with
//! lower counters would then be rejected. Clients pick their ids at random and may hit these ranges by chance, so such
//! an id is remapped instead of rejected.

/// The 48-bit prefix of the client ids that all `Hold` requests share. If each hold had its own client id, the state
/// would retain every one of them for a minute.
const HOLD_RANGE_BASE: u64 = 0x6c68_6f6c_6473_0000;
/// The upper 32 bits of a node-generated client id, before they are XORed with the node's id.
const NODE_RANGE_BASE: u64 = 0x1ea5_e401_0000_0000;
/// Number of node id bits that the reserved range covers. A node with a larger id relies on the random lower 32 bits of
/// its client id to avoid collisions.
const NODE_ID_BITS: u32 = 10;

pub(crate) fn hold_client_id(hash: u16) -> u64 {
    HOLD_RANGE_BASE | u64::from(hash)
}

/// Returns the client id that `node` uses for the request ids that it generates. `random` distinguishes one run of the
/// node from the next.
pub(crate) fn node_client_id(node: u64, random: u32) -> u64 {
    (NODE_RANGE_BASE ^ (node << 32)) | u64::from(random)
}

/// Returns whether `node` generated this client id, in this run or an earlier one.
pub(crate) fn is_generated_by_node(client: u64, node: u64) -> bool {
    client >> 32 == node_client_id(node, 0) >> 32
}

/// Returns the client id to use in the log for a client-supplied one.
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
