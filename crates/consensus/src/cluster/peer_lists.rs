//! Compares the `--peers` of the nodes that are about to form a cluster (RULES.md, M58).
//!
//! The node with the lowest number forms the cluster from its own list. If the lists differ, that cluster can lack a
//! node that the operator expects in it, and the remaining nodes can form a second one.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use leasehold_proto::peer as pb;

use crate::cluster::peer_survey::PeerResponses;
use crate::options::NodeOptions;
use crate::types::{NodeNumber, format_node_numbers};

/// Fails if a peer that has responded has another list than this node.
pub(super) fn check_same_peers(options: &NodeOptions, responses: &PeerResponses) -> Result<(), String> {
    let Some((node, response)) = responses.iter().find(|(_, response)| !has_same_peers(&options.peers, response))
    else {
        return Ok(());
    };
    let other_list = if response.listed_addresses.is_empty() {
        format!("the nodes {}", format_node_numbers(&response.listed))
    } else {
        format_peers(response.listed.iter().zip(&response.listed_addresses))
    };
    Err(format!(
        "the nodes have different peers: node {} has {}, but node {node} has {other_list}. Set the same list on every \
         node, and restart those that you change",
        options.node_id,
        format_peers(options.peers.iter())
    ))
}

/// Builds up to 0.7.0 report only the numbers, and the comparison of the addresses then has no pairs.
fn has_same_peers(own: &BTreeMap<NodeNumber, String>, response: &pb::IdentifyResponse) -> bool {
    let mut addresses = own.values().zip(&response.listed_addresses);
    own.keys().eq(&response.listed) && addresses.all(|(own, other)| normalize(own) == normalize(other))
}

/// Returns the same text for all spellings of `HOST:PORT`. Names are not resolved, because their addresses can change.
fn normalize(address: &str) -> String {
    match address.parse::<SocketAddr>() {
        Ok(address) => address.to_string(),
        Err(_) => address.to_ascii_lowercase().replace(".:", ":"),
    }
}

fn format_peers<'a>(peers: impl Iterator<Item = (&'a NodeNumber, &'a String)>) -> String {
    let entries: Vec<String> = peers.map(|(node, address)| format!("{node}={address}")).collect();
    entries.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_the_same_in_any_spelling() {
        let own = BTreeMap::from([(1, "a.example:7401".to_owned()), (2, "[fd00::b]:7401".to_owned())]);
        for (listed, addresses, expected) in [
            (&[1, 2][..], &["a.example:7401", "[fd00::b]:7401"][..], true),
            (&[1, 2], &["A.Example.:7401", "[FD00:0::000B]:7401"], true),
            (&[1, 2], &["a.example:7411", "[fd00::b]:7401"], false),
            (&[1, 2], &["a.example:7401", "[fd00::c]:7401"], false),
            (&[1, 3], &["a.example:7401", "[fd00::b]:7401"], false),
            (&[1], &["a.example:7401"], false),
            (&[1, 2], &[], true),
            (&[1, 2, 3], &[], false),
        ] {
            let listed_addresses = addresses.iter().map(ToString::to_string).collect();
            let response = pb::IdentifyResponse { listed: listed.to_vec(), listed_addresses, ..Default::default() };
            assert_eq!(has_same_peers(&own, &response), expected, "{listed:?} at {addresses:?}");
        }
    }
}
