//! Assigns clients to nodes by rendezvous hashing, and keeps them there while their node is available.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use leasehold_consensus::{AdvertisedAddress, RedisAddresses};

use super::assignment_table::{Assignment, AssignmentTable};

/// Redis addresses by node number.
pub(super) type NodeAddresses = BTreeMap<u64, RedisAddresses>;

/// The cluster as one node sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Topology {
    pub(super) available_nodes: NodeAddresses,
    /// Whether this node has a leader. If not, it may be the one that is partitioned.
    pub(super) has_leader: bool,
    pub(super) quorum: usize,
}

/// The endpoints of a Sentinel client's connection.
#[derive(Debug, Clone, Copy)]
pub(in crate::redis) struct SentinelClient {
    pub(in crate::redis) peer_ip: IpAddr,
    /// The local address that the client connected to.
    pub(in crate::redis) local_ip: IpAddr,
}

impl SentinelClient {
    /// Returns the address of the client's assigned node among those available. All nodes must choose the same one,
    /// regardless of build. When a node fails, only its own clients are reassigned.
    pub(super) fn assign_master(&self, topology: &Topology, table: &mut AssignmentTable) -> Option<String> {
        let available = &topology.available_nodes;
        let group = self.group();
        let current = table.groups.get(&group).copied();
        let version = current.map_or(0, |current| current.version);
        // Each version has its own order. Otherwise, two nodes that cannot reach each other could take a client from
        // each other forever.
        let seed = splitmix64(splitmix64(group).wrapping_add(version));
        let node = match current {
            Some(Assignment { node, .. }) if available.contains_key(&node) => node,
            _ => *available.keys().max_by_key(|node| splitmix64(seed ^ **node))?,
        };
        // The choice of a partitioned node must not move clients once the partition heals.
        if available.len() >= topology.quorum && current.is_none_or(|current| current.node != node) {
            table.groups.insert(group, Assignment { version: version.saturating_add(1), node });
        }
        Some(self.reachable_address(&available[&node].data))
    }

    /// Returns the client's key in the [`AssignmentTable`].
    pub(super) fn group(&self) -> u64 {
        splitmix64(self.folded_ip()) % AssignmentTable::GROUP_COUNT
    }

    fn folded_ip(&self) -> u64 {
        let bits = match self.peer_ip.to_canonical() {
            IpAddr::V4(address) => u128::from(address.to_bits()),
            IpAddr::V6(address) => address.to_bits(),
        };
        splitmix64((bits >> 64) as u64).wrapping_add(bits as u64)
    }

    /// Returns the address at which the client can reach a node. A wildcard address is replaced by the local address
    /// that the client connected to. So is a loopback address for a remote client, unless the operator configured it:
    /// behind a forwarded port, a local client appears to be remote.
    pub(super) fn reachable_address(&self, AdvertisedAddress { address, is_configured }: &AdvertisedAddress) -> String {
        let can_use_loopback = *is_configured || self.peer_ip.to_canonical().is_loopback();
        match address.parse::<SocketAddr>() {
            Ok(parsed) if parsed.ip().is_unspecified() || (parsed.ip().is_loopback() && !can_use_loopback) => {
                SocketAddr::new(self.local_ip.to_canonical(), parsed.port()).to_string()
            }
            _ => address.clone(),
        }
    }
}

/// The `SplitMix64` finalizer, which spreads small input differences over all bits.
fn splitmix64(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::redis::sentinel) fn test_addresses(node: u64) -> RedisAddresses {
        let data = AdvertisedAddress { address: format!("node-{node}:7403"), is_configured: false };
        RedisAddresses { data, sentinel: None }
    }

    fn topology(numbers: &[u64]) -> Topology {
        let available_nodes = numbers.iter().map(|number| (*number, test_addresses(*number))).collect();
        Topology { available_nodes, quorum: 2, ..Topology::default() }
    }

    fn sentinel_client(number: u8) -> SentinelClient {
        SentinelClient { peer_ip: IpAddr::from([10, 0, 0, number]), local_ip: IpAddr::from([10, 0, 1, 1]) }
    }

    #[test]
    fn clients_are_balanced_and_move_only_when_their_node_fails() {
        let (all, fewer) = (topology(&[1, 2, 3]), topology(&[1, 3]));
        let mut counts = BTreeMap::<String, usize>::new();
        for client in (0..=255).map(sentinel_client) {
            let table = &mut AssignmentTable::default();
            let [node, next, last] = [&all, &fewer, &all].map(|nodes| client.assign_master(nodes, table).unwrap());
            assert_eq!(next == node, node != "node-2:7403", "{client:?}: from {node} to {next}");
            assert_eq!(last, next, "{client:?} stays when node 2 returns");
            *counts.entry(node).or_default() += 1;
        }
        assert!(counts.len() == 3 && counts.values().all(|count| (60..=110).contains(count)), "{counts:?}");
        assert_eq!(sentinel_client(1).assign_master(&topology(&[]), &mut AssignmentTable::default()), None);
    }

    #[test]
    fn partitioned_node_records_no_assignment() {
        let mut table = AssignmentTable::default();
        assert!(sentinel_client(1).assign_master(&topology(&[3]), &mut table).is_some());
        assert!(table.groups.is_empty());
    }

    #[test]
    fn nodes_that_cannot_reach_each_other_agree_on_the_third() {
        for client in (0..=255).map(sentinel_client) {
            let table = &mut AssignmentTable::default();
            let mut masters = || [[1, 2], [1, 3]].map(|view| client.assign_master(&topology(&view), table).unwrap());
            assert!((0..20).any(|_| masters() == ["node-1:7403"; 2]), "{client:?}");
        }
    }

    /// Nodes running different builds must compute the same assignment.
    #[test]
    fn master_assignment_is_stable_across_builds() {
        let master = |client: SentinelClient| {
            client.assign_master(&topology(&[1, 2, 3, 4, 5]), &mut AssignmentTable::default()).unwrap()
        };
        let masters: Vec<String> = (1..=6).map(sentinel_client).map(master).collect();
        assert_eq!(masters, [2, 3, 1, 4, 5, 5].map(|node| format!("node-{node}:7403")));
        let mapped = SentinelClient { peer_ip: "::ffff:10.0.0.1".parse().unwrap(), ..sentinel_client(1) };
        assert_eq!(master(mapped), master(sentinel_client(1)));
    }

    #[test]
    fn configured_loopback_address_is_announced_unchanged() {
        let address = AdvertisedAddress { address: "127.0.0.1:17403".into(), is_configured: true };
        assert_eq!(sentinel_client(1).reachable_address(&address), "127.0.0.1:17403");
    }

    #[test]
    fn loopback_and_wildcard_addresses_are_replaced_with_local_ip() {
        let local = SentinelClient { peer_ip: IpAddr::from([127, 0, 0, 1]), local_ip: IpAddr::from([127, 0, 0, 1]) };
        let remote = sentinel_client(1);
        for (address, for_local, for_remote) in [
            ("127.0.0.1:7403", "127.0.0.1:7403", "10.0.1.1:7403"),
            ("0.0.0.0:7403", "127.0.0.1:7403", "10.0.1.1:7403"),
            ("10.0.0.9:7403", "10.0.0.9:7403", "10.0.0.9:7403"),
            ("locks-1:7403", "locks-1:7403", "locks-1:7403"),
        ] {
            let address = &AdvertisedAddress { address: address.into(), is_configured: false };
            assert_eq!(
                (&*local.reachable_address(address), &*remote.reachable_address(address)),
                (for_local, for_remote)
            );
        }
    }
}
