//! `serve --check` with `--restore` or `bootstrap-from`: runs the checks in `cluster::restore` without restoring
//! anything.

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
use crate::storage::identity::{IdentityFile, belongs_to_cluster};
use crate::storage::stop_marker::{self, StopMarker};
use crate::transport::Transport;
use crate::transport::address_book::AddressBook;
use crate::types::timing::AdaptiveTiming;
use crate::types::{RaftId, StartError};

/// Checks a restore from the backup in `options` without performing it. Returns an error if startup would reject the
/// backup, and otherwise a warning for each reason why startup would wait. Queries the peers and the members in the
/// backup. Does not create the data directory.
pub async fn check_restore(options: &NodeOptions) -> Result<Vec<String>, StartError> {
    match (options.restore.as_ref().and_then(|restore| restore.backup.as_ref()), &options.bootstrap_from) {
        (Some(backup), _) => check_restore_flag(backup, options).await,
        // A rehearsal replaces nothing, so it does not wait for the old cluster.
        (None, Some(Ok(backup))) if !options.is_rehearsal => Ok(check_bootstrap_from(backup, options).await),
        _ => Ok(Vec::new()),
    }
}

async fn check_restore_flag(backup: &Backup, options: &NodeOptions) -> Result<Vec<String>, StartError> {
    let transport = new_transport(options);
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
    let mut responses = query_peers(options, &transport).await;
    take_restoring_nodes(&mut responses);
    let blocker = match find_restored_cluster(Some(backup), &options.peers, &responses) {
        Ok(Some(_)) => return Ok(Vec::new()),
        Ok(None) => OldMembers::find(backup, &transport).await.blocker(),
        Err(blocker) => Some(blocker),
    };
    Ok(describe_waits("restore", blocker, read_sighting(&options.data_dir)?, options, &transport))
}

/// Unlike `--restore`, `bootstrap-from` may stay in the config file of a healthy cluster. It has no effect on a node
/// that has a cluster or can join one, and it never causes a data directory to be rejected.
async fn check_bootstrap_from(backup: &Backup, options: &NodeOptions) -> Vec<String> {
    if belongs_to_cluster(&options.data_dir) {
        return Vec::new();
    }
    let transport = new_transport(options);
    let mut responses = query_peers(options, &transport).await;
    take_restoring_nodes(&mut responses);
    if responses.values().any(|response| response.cluster_id.is_some()) {
        return Vec::new();
    }
    // Every node waits while the old cluster runs, but only the record of the node that forms the cluster counts.
    let blocker = OldMembers::find(backup, &transport).await.blocker();
    let is_lowest = options.peers.keys().next() == Some(&options.node_id);
    let sighting = if is_lowest { read_sighting(&options.data_dir) } else { Ok(None) };
    let setting = options.backup_setting();
    // Only a warning, because the user who runs the check may not be allowed to read the data directory.
    let read_error = sighting.as_ref().err().map(|error| format!("{setting}: {error}"));
    let mut warnings = describe_waits(setting, blocker, sighting.unwrap_or_default(), options, &transport);
    warnings.extend(read_error);
    warnings
}

fn new_transport(options: &NodeOptions) -> Arc<Transport> {
    let book = AddressBook::new(options.peer_address.clone(), options.peers.clone(), Vec::new());
    let identity = Arc::new(IdentityFile::in_memory(options.node_id));
    Transport::new(identity, options.dialer.clone(), book, AdaptiveTiming::unmeasured(), options.clock.clone())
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

/// Returns the responses of the other nodes in `peers`, and records their clocks in `transport`.
async fn query_peers(options: &NodeOptions, transport: &Transport) -> PeerResponses {
    let peers = options.peers.iter().filter(|(node, _)| **node != options.node_id);
    let requests = peers.map(|(node, address)| async move {
        let response = transport.identify(address).await.ok()?;
        (RaftId(response.node_id).number() == *node).then_some((*node, response))
    });
    let responses: PeerResponses = join_all(requests).await.into_iter().flatten().collect();
    // Record each clock twice. If a peer's first reading is ahead of this node's clock, it invalidates the readings
    // that were recorded before it.
    for (node, response) in responses.iter().chain(&responses) {
        transport.peer_clocks.record(RaftId(*node), response.unix_ms);
    }
    responses
}

/// Returns a warning for each reason why a start would wait. `transport` must have been passed to `query_peers`.
fn describe_waits(
    setting: &str,
    blocker: Option<RestoreBlocker>,
    sighting: Option<String>,
    options: &NodeOptions,
    transport: &Transport,
) -> Vec<String> {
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
    let clock_error = bootstrap_command.initial_counter(transport.peer_clocks.median_time()).err();
    let reasons = blocker.into_iter().chain(clock_error.map(|clock_error| clock_error.to_string())).chain(sighting);
    reasons.map(|reason| format!("{setting}: a start would wait: {reason}")).collect()
}
