//! Assigns clients to nodes by rendezvous hashing.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use leasehold_consensus::{AdvertisedAddress, RedisAddresses};

/// Redis addresses by node number.
pub(super) type NodeAddresses = BTreeMap<u64, RedisAddresses>;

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
    pub(super) fn choose_master(&self, available: &NodeAddresses) -> Option<String> {
        let client = match self.peer_ip.to_canonical() {
            IpAddr::V4(address) => u128::from(address.to_bits()),
            IpAddr::V6(address) => address.to_bits(),
        };
        let client = splitmix64((client >> 64) as u64).wrapping_add(client as u64);
        let weight = |node: u64| splitmix64(splitmix64(client) ^ node);
        available.iter().max_by_key(|(node, _)| weight(**node)).map(|(_, node)| self.reachable_address(&node.data))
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

    fn node_addresses(numbers: &[u64]) -> NodeAddresses {
        numbers.iter().map(|number| (*number, test_addresses(*number))).collect()
    }

    fn sentinel_client(number: u8) -> SentinelClient {
        SentinelClient { peer_ip: IpAddr::from([10, 0, 0, number]), local_ip: IpAddr::from([10, 0, 1, 1]) }
    }

    #[test]
    fn clients_are_balanced_and_move_only_when_their_node_fails() {
        let (all, fewer) = (node_addresses(&[1, 2, 3]), node_addresses(&[1, 3]));
        let mut counts = BTreeMap::<String, usize>::new();
        for client in (0..=255).map(sentinel_client) {
            let node = client.choose_master(&all).unwrap();
            let next = client.choose_master(&fewer).unwrap();
            assert!(next == node || node == "node-2:7403", "{client:?}: from {node} to {next}");
            *counts.entry(node).or_default() += 1;
        }
        assert!(counts.len() == 3 && counts.values().all(|count| (60..=110).contains(count)), "{counts:?}");
        assert_eq!(sentinel_client(1).choose_master(&node_addresses(&[])), None);
    }

    /// Nodes running different builds must compute the same assignment.
    #[test]
    fn master_assignment_is_stable_across_builds() {
        let all = node_addresses(&[1, 2, 3, 4, 5]);
        let masters: Vec<String> = (1..=6).map(|number| sentinel_client(number).choose_master(&all).unwrap()).collect();
        assert_eq!(masters, [1, 2, 2, 1, 3, 4].map(|node| format!("node-{node}:7403")));
        let mapped = SentinelClient { peer_ip: "::ffff:10.0.0.1".parse().unwrap(), ..sentinel_client(1) };
        assert_eq!(mapped.choose_master(&all), sentinel_client(1).choose_master(&all));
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
