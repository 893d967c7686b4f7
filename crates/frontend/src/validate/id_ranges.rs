//! The client numbers of request ids that nodes derive: those of holds, and those of requests without an id.
//!
//! A client that could use such a number could raise its low-water mark, and so have all those requests refused. Clients
//! draw their numbers at random and may hit these ranges by chance, so such a number is moved, not refused.

/// All holds share the numbers that begin with these 48 bits. A number for each hold would be remembered for a minute.
const HOLDS: u64 = 0x6c68_6f6c_6473_0000;
/// The upper half of the numbers that a node generates, before the node's id is mixed in.
const NODES: u64 = 0x1ea5_e401_0000_0000;
/// Node ids of so many bits have a range of their own. Greater ones are protected only by the random lower half.
const NODE_BITS: u32 = 10;

/// The client number of a hold.
pub(crate) fn of_hold(hash: u16) -> u64 {
    HOLDS | u64::from(hash)
}

/// The client number of one process of a node.
pub(crate) fn of_node(node: u64, random: u32) -> u64 {
    (NODES ^ (node << 32)) | u64::from(random)
}

/// Whether this node generated a client number, in this process or an earlier one.
pub(crate) fn is_of_node(client: u64, node: u64) -> bool {
    client >> 32 == of_node(node, 0) >> 32
}

/// The number under which the log knows a client that chose this one.
pub(crate) fn of_client(chosen: u64) -> u64 {
    let is_derived = chosen >> 16 == HOLDS >> 16 || (chosen ^ NODES) >> (32 + NODE_BITS) == 0;
    if is_derived { chosen | 1 << 63 } else { chosen }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_cannot_reach_derived_numbers_and_keep_all_others() {
        let derived = [of_hold(0), of_hold(u16::MAX), of_node(1, 0), of_node(3, 7), of_node(1_023, u32::MAX)];
        for number in derived {
            let moved = of_client(number);
            assert!(moved != number && of_client(moved) == moved, "{number:x} became {moved:x}");
        }
        for number in [0, 1, HOLDS - 1, HOLDS + (1 << 16), of_node(1_024, 0), u64::MAX] {
            assert_eq!(of_client(number), number);
        }
    }
}
