//! `serve --restore FILE --check`: runs the checks in `cluster::restore` without restoring anything.

use std::sync::Arc;

use futures_util::future::join_all;
use leasehold_state_machine::ClusterId;

use super::old_cluster::{OldMembers, read_sighting};
use super::restore::{RestoreBlocker, check_lineage, find_restored_cluster, take_restoring_nodes};
use crate::cluster::bootstrap::PeerResponses;
use crate::leader::bootstrap_command::BootstrapCommand;
use crate::options::NodeOptions;
use crate::storage::backup::Backup;
use crate::storage::data_dir::DataDir;
use crate::storage::debug::{DumpError, backup_from_data_dir};
use crate::storage::identity::IdentityFile;
use crate::storage::stop_marker::{self, StopMarker};
use crate::transport::Transport;
use crate::transport::address_book::AddressBook;
use crate::types::timing::AdaptiveTiming;
use crate::types::{RaftId, StartError};

/// Checks a restore from the backup in `options` without performing it. Returns an error if startup would reject the
/// backup, and otherwise a warning for each reason why startup would wait. Queries the peers and the members in the
/// backup. Does not create the data directory.
pub async fn check_restore(options: &NodeOptions) -> Result<Vec<String>, StartError> {
    let Some(backup) = options.restore.as_ref().and_then(|restore| restore.backup.as_ref()) else {
        return Ok(Vec::new());
    };
    let book = AddressBook::new(options.peer_address.clone(), options.peers.clone(), Vec::new());
    let identity = Arc::new(IdentityFile::in_memory(options.node_id));
    let transport =
        Transport::new(identity, options.dialer.clone(), book, AdaptiveTiming::unmeasured(), options.clock.clone());
    // Skip the checks of the data directory after a log conflict, because startup would move its data aside first.
    if options.data_dir.is_dir() && stop_marker::read(&options.data_dir, StopMarker::LogConflict)?.is_none() {
        stop_marker::check(&options.data_dir)?;
        if let Some(own) = IdentityFile::read(&options.data_dir, options.node_id)?.and_then(|own| own.cluster) {
            // A directory of the backed-up cluster is rejected regardless of its contents, so there is no need to open
            // it.
            let replaced =
                if own == backup.cluster { None } else { load_replaced_clusters(own, options, &transport).await? };
            let is_restored = replaced.is_some();
            check_lineage(backup, &options.data_dir, own, replaced)?;
            if is_restored {
                return Ok(Vec::new());
            }
        }
    }
    let mut reasons = describe_blockers(backup, options, &transport).await;
    reasons.extend(read_sighting(&options.data_dir)?);
    Ok(reasons.into_iter().map(|reason| format!("restore: a start would wait: {reason}")).collect())
}

/// Returns the clusters that the data directory's cluster has replaced, or `None` if the directory has no state yet. If
/// a running node has locked the directory, queries that node instead.
async fn load_replaced_clusters(
    own: ClusterId,
    options: &NodeOptions,
    transport: &Transport,
) -> Result<Option<Vec<String>>, StartError> {
    if let Err(locked) = DataDir::lock(&options.data_dir).map(drop) {
        let running = transport.identify(&options.peer_address).await.ok();
        let running = running.filter(|running| running.cluster_id == Some(own.to_string())).ok_or(locked)?;
        return Ok((!running.members.is_empty()).then_some(running.replaced));
    }
    match backup_from_data_dir(&options.data_dir) {
        Ok(stored) => Ok(Some(stored.replaced_clusters.iter().map(|lost| lost.cluster.to_string()).collect())),
        Err(DumpError::BadDataDir(_)) => Ok(None),
        Err(error) => Err(StartError::Data(error.to_string())),
    }
}

async fn describe_blockers(backup: &Backup, options: &NodeOptions, transport: &Transport) -> Vec<String> {
    let peers = options.peers.iter().filter(|(node, _)| **node != options.node_id);
    let requests = peers.map(|(node, address)| async move {
        let response = transport.identify(address).await.ok()?;
        (RaftId(response.node_id).number() == *node).then_some((*node, response))
    });
    let mut responses: PeerResponses = join_all(requests).await.into_iter().flatten().collect();
    let clocks = &transport.peer_clocks;
    // Record each clock twice. If a peer's first reading is ahead of this node's clock, it invalidates the readings
    // that were recorded before it.
    for (node, response) in responses.iter().chain(&responses) {
        clocks.record(RaftId(*node), response.unix_ms);
    }
    take_restoring_nodes(&mut responses);
    let blocker = match find_restored_cluster(Some(backup), &options.peers, &responses) {
        Ok(Some(_)) => return Vec::new(),
        Ok(None) => OldMembers::find(backup, transport).await.blocker(),
        Err(blocker) => Some(blocker),
    };
    let blocker = blocker.map(|blocker| match blocker {
        // Operators use this check to verify the daily backup of a healthy cluster, so the message must not advise
        // stopping a node.
        RestoreBlocker::StillRunning { node, address } => format!(
            "the cluster that was backed up is still running (node {node} at {address}). This is expected if you are \
             only verifying the backup"
        ),
        other @ RestoreBlocker::OtherCluster { .. } => other.to_string(),
    });
    let bootstrap_command = BootstrapCommand::new(options);
    let clock_error = bootstrap_command.initial_counter(clocks.median_time()).err();
    blocker.into_iter().chain(clock_error.map(|clock_error| clock_error.to_string())).collect()
}
