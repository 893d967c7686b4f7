//! Detects nodes of other clusters at the addresses where this node expects its peers.
//!
//! Nodes that were each bootstrapped alone remain separate clusters, even if they are later given the same `--peers`.
//! Each would grant every lock, and none can determine which cluster should survive. A node therefore grants no new
//! locks while it finds a foreign node, unless its own cluster includes a majority of its `--peers`. Renewals and
//! releases continue to work. In a healthy cluster with one stray node, only the stray node is restricted.
//!
//! The same scan detects a restored cluster that has replaced this one, wherever it runs.

use std::collections::BTreeSet;

use leasehold_proto::peer as pb;

use super::Action;
use crate::storage::stop_marker::StopMarker;
use crate::types::{NodeNumber, RaftId};

#[derive(Debug, Default)]
pub(crate) struct ForeignClusterCheck {
    /// The nodes in `--peers` that belong to other clusters, with their addresses. `None` until the first scan.
    foreign_nodes: Option<BTreeSet<(NodeNumber, String)>>,
}

#[derive(Debug)]
pub(super) struct PeerScan<'a> {
    pub(super) own_cluster: &'a str,
    /// The clusters that this node's cluster has replaced. Their nodes are not foreign, because they stop themselves.
    pub(super) replaced_clusters: &'a [String],
    /// The responses, each with the address that was queried, or `None` if that address is not in `--peers`.
    pub(super) responses: &'a [(Option<String>, pb::IdentifyResponse)],
}

impl ForeignClusterCheck {
    /// Describes the foreign nodes for use in messages. Returns `None` if there are none, or before the first scan.
    pub(crate) fn describe(&self) -> Option<String> {
        let descriptions: Vec<String> =
            self.foreign_nodes.iter().flatten().map(|(node, address)| format!("node {node} at {address}")).collect();
        match &*descriptions {
            [] => None,
            [one] => Some(format!("{one} belongs to another cluster")),
            _ => Some(format!("{} belong to other clusters", descriptions.join(" and "))),
        }
    }

    /// Returns the reason why this node must not grant new locks, if any. `voters` are the node numbers of its
    /// cluster's voters, and `listed` those in its `--peers`.
    pub(crate) fn restriction_reason(&self, voters: &BTreeSet<NodeNumber>, listed: &[NodeNumber]) -> Option<String> {
        // At most one cluster can include a majority of the same list.
        if 2 * listed.iter().filter(|node| voters.contains(node)).count() > listed.len() {
            return None;
        }
        if self.foreign_nodes.is_none() {
            return Some("checking whether the other nodes in --peers belong to another cluster".to_owned());
        }
        self.describe().map(|description| {
            format!(
                "{description}, so this node grants no new locks. Run `leasehold ls` against each node to find out which \
                 node has the locks that clients are using, and keep that node's data directory. Start the others with \
                 empty directories and --join: see \"Nodes of different clusters\" in docs/runbook.md"
            )
        })
    }

    pub(super) fn on_scan(&mut self, scan: &PeerScan<'_>) -> Vec<Action> {
        let foreign_nodes = scan.responses.iter().filter_map(|(address, response)| {
            let cluster = response.cluster_id.as_ref().filter(|_| !response.members.is_empty())?;
            let is_foreign = cluster != scan.own_cluster && !scan.replaced_clusters.contains(cluster);
            Some((RaftId(response.node_id).number(), address.clone().filter(|_| is_foreign)?))
        });
        let foreign_nodes: BTreeSet<_> = foreign_nodes.collect();
        if self.foreign_nodes.replace(foreign_nodes.clone()).unwrap_or_default() != foreign_nodes {
            match self.describe() {
                Some(nodes) => tracing::warn!("{nodes}: see \"Nodes of different clusters\" in docs/runbook.md"),
                None => tracing::info!("no reachable node in --peers belongs to another cluster anymore"),
            }
        }
        let replaced = find_replaced_reason(scan.own_cluster, scan.responses.iter().map(|(_, response)| response));
        Vec::from_iter(replaced.map(|message| Action::Stop(StopMarker::Retired, message)))
    }
}

/// Returns the reason to stop if any response reports that cluster `own` has been replaced.
pub(crate) fn find_replaced_reason<'a>(
    own: &str,
    responses: impl IntoIterator<Item = &'a pb::IdentifyResponse>,
) -> Option<String> {
    let successor = responses.into_iter().find(|response| response.replaced.iter().any(|lost| lost == own))?;
    Some(replaced_message(own, successor.cluster_id.as_deref()?))
}

/// Builds the message with which a node of a replaced cluster stops.
pub(super) fn replaced_message(lost: &str, successor: &str) -> String {
    format!(
        "this data directory belongs to cluster {lost}, which was replaced by cluster {successor}. Move the directory \
         aside so that this node can join the new cluster, or keep the node stopped"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn foreign_nodes(found: &[u64]) -> ForeignClusterCheck {
        ForeignClusterCheck {
            foreign_nodes: Some(found.iter().map(|node| (*node, format!("10.0.0.{node}:7401"))).collect()),
        }
    }

    #[test]
    fn foreign_node_restricts_only_cluster_with_minority_of_peers() {
        let restriction = |found: &[u64], voters: &[u64]| {
            foreign_nodes(found).restriction_reason(&voters.iter().copied().collect(), &[1, 2, 3]).unwrap_or_default()
        };
        assert_eq!(restriction(&[3], &[1, 2, 3]), "");
        assert_eq!(restriction(&[3], &[1, 2]), "");
        assert!(
            restriction(&[1, 2], &[3])
                .starts_with("node 1 at 10.0.0.1:7401 and node 2 at 10.0.0.2:7401 belong to other")
        );
        assert!(restriction(&[2], &[1]).contains("belongs to another cluster, so this node grants no new locks"));
    }

    #[test]
    fn single_node_is_unrestricted_once_scan_finds_no_foreign_node() {
        let (alone, listed) = (BTreeSet::from([1]), [1, 2, 3]);
        assert_eq!(foreign_nodes(&[]).restriction_reason(&alone, &listed), None);
        assert_eq!(ForeignClusterCheck::default().restriction_reason(&alone, &[1]), None, "there are no other nodes");
        assert!(ForeignClusterCheck::default().restriction_reason(&alone, &listed).is_some(), "no scan has run yet");
    }
}
