//! Detects nodes of other clusters at the addresses where this node expects its peers.
//!
//! Nodes that were each bootstrapped alone remain separate clusters, even if they are later given the same `--peers`.
//! Each would grant every lock, and none can determine which cluster should survive. A node therefore grants no new
//! locks while it finds a foreign node, unless its own cluster includes a majority of its `--peers`. Renewals and
//! releases continue to work. In a healthy cluster with one stray node, only the stray node is restricted.
//!
//! The same scan detects a restored cluster that has replaced this one, wherever it runs.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_proto::peer as pb;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::apply::published::PublishedState;
use crate::integrity::retirement::{self, find_replaced_reason};
use crate::raft::{Raft, membership};
use crate::storage::identity::IdentityFile;
use crate::storage::past_addresses::{self, PeerLocations};
use crate::transport::Transport;
use crate::types::node_number;
use crate::types::runtime::spawn_blocking;

/// How often to query the addresses at which no member of this cluster responds.
const SCAN_INTERVAL: Duration = Duration::from_secs(3);
/// The polling interval while this node does not belong to a cluster yet.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The nodes in `--peers` that belong to other clusters. `None` until the first scan.
#[derive(Debug, Default)]
pub(crate) struct ForeignNodes(Mutex<Option<BTreeSet<(u64, String)>>>);

impl ForeignNodes {
    /// Describes the foreign nodes for use in messages. Returns `None` if there are none, or before the first scan.
    pub(crate) fn describe(&self) -> Option<String> {
        let foreign_nodes = self.0.lock();
        let descriptions: Vec<String> =
            foreign_nodes.iter().flatten().map(|(node, address)| format!("node {node} at {address}")).collect();
        match &*descriptions {
            [] => None,
            [one] => Some(format!("{one} belongs to another cluster")),
            _ => Some(format!("{} belong to other clusters", descriptions.join(" and "))),
        }
    }

    /// Returns the reason why this node must not grant new locks, if any. `voters` are the node numbers of its
    /// cluster's voters, and `listed` those in its `--peers`.
    pub(crate) fn restriction_reason(&self, voters: &BTreeSet<u64>, listed: &[u64]) -> Option<String> {
        // At most one cluster can include a majority of the same list.
        if 2 * listed.iter().filter(|node| voters.contains(node)).count() > listed.len() {
            return None;
        }
        if self.0.lock().is_none() {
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
}

pub(crate) struct ForeignClusterDetector {
    pub(crate) raft: Raft,
    pub(crate) published: Arc<PublishedState>,
    pub(crate) identity: Arc<IdentityFile>,
    pub(crate) transport: Arc<Transport>,
    pub(crate) data_dir: PathBuf,
    pub(crate) foreign_nodes: Arc<ForeignNodes>,
    /// Set to the reason once another cluster has replaced this one.
    pub(crate) replaced_reason: watch::Sender<Option<String>>,
}

impl ForeignClusterDetector {
    /// Scans periodically until the future is dropped.
    pub(crate) async fn run(self) {
        let mut saved = past_addresses::read(&self.data_dir);
        loop {
            let Some(cluster) = self.identity.get().cluster else {
                tokio::time::sleep(RETRY_INTERVAL).await;
                continue;
            };
            self.save_addresses(&mut saved).await;
            self.scan(&cluster.to_string()).await;
            tokio::time::sleep(SCAN_INTERVAL).await;
        }
    }

    async fn scan(&self, own_cluster: &str) {
        let members = membership::members(&self.raft);
        let book = &self.transport.address_book;
        let requests = book.unreached_addresses(&members).into_iter().map(|address| async move {
            let response = self.transport.identify(&address).await.ok()?;
            Some((address, response))
        });
        let responses: Vec<(String, pb::IdentifyResponse)> = join_all(requests).await.into_iter().flatten().collect();
        if let Some(reason) = find_replaced_reason(own_cluster, responses.iter().map(|(_, response)| response)) {
            retirement::set_replaced_reason(&self.replaced_reason, reason);
        }
        let replaced: Vec<String> =
            self.published.state.read().replaced_clusters().iter().map(|lost| lost.cluster.to_string()).collect();
        let is_foreign_node = |response: &pb::IdentifyResponse| {
            let is_foreign = |cluster: &String| cluster != own_cluster && !replaced.contains(cluster);
            !response.members.is_empty() && response.cluster_id.as_ref().is_some_and(is_foreign)
        };
        let found =
            responses.iter().filter(|(address, response)| book.is_configured(address) && is_foreign_node(response));
        self.record(found.map(|(address, response)| (node_number(response.node_id), address.clone())).collect());
    }

    fn record(&self, found: BTreeSet<(u64, String)>) {
        let before = self.foreign_nodes.0.lock().replace(found.clone()).unwrap_or_default();
        if before == found {
            return;
        }
        match self.foreign_nodes.describe() {
            Some(description) => {
                tracing::warn!("{description}: see \"Nodes of different clusters\" in docs/runbook.md")
            }
            None => tracing::info!("no reachable node in --peers belongs to another cluster anymore"),
        }
    }

    /// Persists the known node addresses if they have changed.
    async fn save_addresses(&self, saved: &mut PeerLocations) {
        let known = PeerLocations {
            addresses: self.transport.address_book.past_addresses(),
            hosts: self.transport.known_hosts(),
        };
        if known == *saved {
            return;
        }
        let (data_dir, before, current) = (self.data_dir.clone(), saved.clone(), known.clone());
        match spawn_blocking(move || past_addresses::write(&data_dir, &before, &current)).await {
            Ok(Ok(())) => *saved = known,
            Ok(Err(error)) => tracing::warn!(%error, "failed to save the node addresses"),
            Err(error) => tracing::warn!(%error, "failed to save the node addresses"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn foreign_nodes(found: &[u64]) -> ForeignNodes {
        ForeignNodes(Mutex::new(Some(found.iter().map(|node| (*node, format!("10.0.0.{node}:7401"))).collect())))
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
        assert_eq!(ForeignNodes::default().restriction_reason(&alone, &[1]), None, "there is nobody to ask");
        assert!(ForeignNodes::default().restriction_reason(&alone, &listed).is_some(), "it has not asked yet");
    }
}
