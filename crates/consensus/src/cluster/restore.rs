//! Restores a lost cluster on a single node, which the other nodes then join (RULES.md, M84).
//!
//! The node queries its peers first. This prevents it from replacing a cluster that is still running, and ensures that
//! only one node restores if several were started with a restore. With `restore`, peers that do not respond are
//! ignored. With `bootstrap-from`, which all nodes may have, a restore has the conditions of a bootstrap.
//! `rehearse-from` works like `bootstrap-from`, but replaces nothing, so it does not look for the old cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use leasehold_proto::peer as pb;
use leasehold_state_machine::{ClusterId, StateMachine};

use crate::cluster::bootstrap::{Bootstrap, BootstrapStep, LOST_CLUSTER_ADVICE, PeerResponses};
use crate::options::RestoreOptions;
use crate::storage::backup::Backup;
use crate::storage::identity::IdentityFile;
use crate::types::{NodeNumber, StartError, StopReason};

/// What the log and the status of a rehearsal report.
pub(crate) const REHEARSAL_NOTICE: &str = "this cluster is a rehearsal: it has not replaced the cluster of its backup, so \
     both can grant the same lock. Keep applications away from it";

/// A running node that an operator must stop before the restore can proceed.
#[derive(Debug, thiserror::Error)]
pub(super) enum RestoreBlocker {
    #[error(
        "node {node} at {address} is still running as a member of the cluster that was backed up. If that cluster has \
         a quorum, there is nothing to restore. Otherwise stop that node, move its data directory aside, and restart \
         it so that it joins"
    )]
    StillRunning { node: NodeNumber, address: String },
    #[error(
        "node {node} belongs to cluster {cluster}, which was not restored from this backup. Start this node without \
         --restore to join that cluster. To restore anyway and lose the locks of cluster {cluster}, first stop its \
         nodes and move their data directories aside"
    )]
    OtherCluster { node: NodeNumber, cluster: String },
}

/// Rejects a restore into a data directory that belongs to another cluster. A directory that was already restored from
/// this backup is accepted, because a service manager restarts the node with the same command line.
pub(crate) fn check_data_dir(
    restore: &RestoreOptions,
    data_dir: &Path,
    identity: &IdentityFile,
    state: &StateMachine,
) -> Result<(), StartError> {
    let (Some(backup), Some(own)) = (&restore.backup, identity.get().cluster) else { return Ok(()) };
    let replaced =
        state.cluster().map(|_| state.replaced_clusters().iter().map(|lost| lost.cluster.to_string()).collect());
    check_lineage(backup, data_dir, own, replaced)
}

/// Like `check_data_dir`, for a directory of cluster `own`. `replaced` lists the clusters that `own` has replaced, and
/// is `None` if the directory has no state yet.
pub(super) fn check_lineage(
    backup: &Backup,
    data_dir: &Path,
    own: ClusterId,
    replaced: Option<Vec<String>>,
) -> Result<(), StartError> {
    // A directory without state is accepted unless it belongs to the backed-up cluster, because the node may have
    // crashed during a restore before it wrote any state.
    if replaced.map_or(own != backup.cluster, |replaced| replaced.contains(&backup.cluster.to_string())) {
        return Ok(());
    }
    Err(StartError::Identity(format!(
        "restore: data directory {} belongs to cluster {own}, which was not restored from this backup. Restore into a \
         new directory, or start this node without --restore to keep its current data",
        data_dir.display()
    )))
}

/// Removes the responses of nodes whose cluster has been replaced. Those nodes are notified separately and stop.
fn drop_replaced_nodes(responses: &mut PeerResponses) {
    let lost: BTreeSet<String> = responses.values().flat_map(|response| response.replaced.iter().cloned()).collect();
    responses.retain(|_, response| response.cluster_id.as_ref().is_none_or(|cluster| !lost.contains(cluster)));
}

/// Removes and returns the peers that are about to restore a cluster. Afterward, `responses` contains only peers that
/// are new or belong to a current cluster.
pub(super) fn take_restoring_nodes(responses: &mut PeerResponses) -> BTreeSet<NodeNumber> {
    drop_replaced_nodes(responses);
    let is_restoring = |response: &pb::IdentifyResponse| response.founds_anew && response.members.is_empty();
    let restoring_nodes: BTreeSet<NodeNumber> =
        responses.iter().filter(|(_, response)| is_restoring(response)).map(|(id, _)| *id).collect();
    responses.retain(|id, _| !restoring_nodes.contains(id));
    restoring_nodes
}

pub(super) fn is_in_backed_up_cluster(response: &pb::IdentifyResponse, backup: &Backup) -> bool {
    response.cluster_id == Some(backup.cluster.to_string())
}

/// Returns the id of the cluster that the peers have already restored, if any.
pub(super) fn find_restored_cluster<'a>(
    backup: Option<&Backup>,
    peers: &BTreeMap<NodeNumber, String>,
    responses: &'a PeerResponses,
) -> Result<Option<&'a str>, RestoreBlocker> {
    if let Some(backup) = backup
        && let Some((node, _)) = responses.iter().find(|(_, response)| is_in_backed_up_cluster(response, backup))
    {
        return Err(RestoreBlocker::StillRunning { node: *node, address: peers[node].clone() });
    }
    let member = responses.iter().find_map(|(node, response)| Some((*node, response.cluster_id.as_deref()?)));
    let Some((node, cluster)) = member else { return Ok(None) };
    let lost = backup.map(|backup| backup.cluster.to_string());
    if lost.is_none_or(|lost| responses.values().any(|response| response.replaced.contains(&lost))) {
        return Ok(Some(cluster));
    }
    Err(RestoreBlocker::OtherCluster { node, cluster: cluster.to_owned() })
}

impl Bootstrap {
    /// Restores the cluster with this node as its only member. Returns `None` if another node has already restored it,
    /// in which case this node joins normally.
    pub(super) async fn try_restore(
        &self,
        restore: &RestoreOptions,
        responses: &PeerResponses,
        restoring_nodes: &BTreeSet<NodeNumber>,
    ) -> Option<BootstrapStep> {
        let restored = find_restored_cluster(restore.backup.as_ref(), &self.options.peers, responses);
        if let Ok(Some(cluster)) = restored {
            tracing::info!(cluster, "the cluster has already been restored; this node will join it");
            self.identity.end_bootstrap();
            return None;
        }
        if let Some(backup) = &restore.backup
            && let Some(step) = self.check_old_cluster(backup, responses).await
        {
            return Some(step);
        }
        if let Err(blocker) = restored {
            return Some(BootstrapStep::Blocked(blocker.to_string()));
        }
        if let Some(first) = restoring_nodes.first().filter(|first| **first < self.options.node_id) {
            return Some(BootstrapStep::Waiting(format!(
                "node {first} is restoring the cluster; this node will join it"
            )));
        }
        Some(self.restore_alone(restore.backup.as_ref()).await)
    }

    /// Restores the cluster instead of bootstrapping it. This node has the lowest number, and all peers are new.
    pub(super) async fn bootstrap_from(&self, backup: &Result<Backup, String>) -> BootstrapStep {
        if self.identity.get().cluster.is_some_and(|cluster| !cluster.is_restored()) {
            return BootstrapStep::Blocked(format!(
                "this node began to form a cluster, but all other nodes in --peers are new, so {LOST_CLUSTER_ADVICE}"
            ));
        }
        let problem = match backup {
            Ok(backup) if backup.required_level() <= self.options.level_max => {
                return self.restore_alone(Some(backup)).await;
            }
            Ok(backup) => format!("the backup has format level {}: use a build that supports it", backup.level),
            Err(problem) => problem.clone(),
        };
        // The file is read at startup, so a service manager retries by restarting the node.
        BootstrapStep::Rejected(StopReason::Fatal(format!("{}: {problem}", self.options.backup_setting())))
    }

    async fn restore_alone(&self, backup: Option<&Backup>) -> BootstrapStep {
        if let Err(error) = self.check_clocks().await {
            return BootstrapStep::Blocked(error.to_string());
        }
        if self.identity.pending_cluster().is_none() {
            self.identity.begin_bootstrap();
        }
        if let Some(backup) = backup {
            let action = if self.identity.is_rehearsal() { "rehearsing a restore of" } else { "restoring" };
            tracing::info!("{action} cluster {} from the backup dated {}", backup.cluster, backup.format_created_at());
        }
        self.initialize(PeerResponses::new()).await
    }
}
