//! `serve --restore FILE --check`: applies the rules of `founding_anew` without restoring anything.

use std::sync::Arc;

use futures_util::future::join_all;
use leasehold_state_machine::ClusterId;

use super::restore::{Obstacle, check_lineage, find_lost, find_restored, take_founders};
use crate::cluster::bootstrap::Answers;
use crate::leader::bootstrap_command::Founding;
use crate::options::NodeOptions;
use crate::storage::backup::Backup;
use crate::storage::data_dir::DataDir;
use crate::storage::debug::{DumpError, backup_of};
use crate::storage::identity::IdentityFile;
use crate::storage::marker;
use crate::storage::marker::Mark;
use crate::transport::Transport;
use crate::transport::address_book::AddressBook;
use crate::types::timing::Timing;
use crate::types::{StartError, slot_of};

/// Returns the error with which a start would reject the backup in `options`, or else warnings about why it would
/// wait. Queries the peers and the members in the backup, and creates no data directory.
pub async fn check_restore(options: &NodeOptions) -> Result<Vec<String>, StartError> {
    let Some(backup) = options.anew.as_ref().and_then(|anew| anew.backup.as_ref()) else { return Ok(Vec::new()) };
    let book = AddressBook::new(options.peer_address.clone(), options.peers.clone(), Vec::new());
    let timing = Timing::unmeasured();
    let transport = Transport::new(
        Arc::new(IdentityFile::detached(options.node_id)),
        options.dialer.clone(),
        book,
        timing,
        options.clock.clone(),
    );
    // With this mark, a start begins by setting the data aside.
    if options.data_dir.is_dir() && marker::read(&options.data_dir, Mark::Outrun)?.is_none() {
        marker::check(&options.data_dir)?;
        if let Some(own) = IdentityFile::read(&options.data_dir, options.node_id)?.and_then(|own| own.cluster) {
            // The lost cluster's own directory is rejected whatever it contains, so it is not opened.
            let replaced = if own == backup.cluster { None } else { replaced_by(own, options, &transport).await? };
            let is_restored = replaced.is_some();
            check_lineage(backup, &options.data_dir, own, replaced)?;
            if is_restored {
                return Ok(Vec::new());
            }
        }
    }
    let reasons = reasons_to_wait(backup, options, &transport).await;
    Ok(reasons.into_iter().map(|reason| format!("restore: a start would wait: {reason}")).collect())
}

/// The clusters that the data directory's cluster has replaced. None if the directory has no state yet. If its
/// node is running, that node reports them.
async fn replaced_by(
    own: ClusterId,
    options: &NodeOptions,
    transport: &Transport,
) -> Result<Option<Vec<String>>, StartError> {
    if let Err(locked) = DataDir::lock(&options.data_dir).map(drop) {
        let running = transport.identify(&options.peer_address).await.ok();
        let running = running.filter(|running| running.cluster_id == Some(own.to_string())).ok_or(locked)?;
        return Ok((!running.members.is_empty()).then_some(running.replaced));
    }
    match backup_of(&options.data_dir) {
        Ok(stored) => Ok(Some(stored.replaced.iter().map(|lost| lost.cluster.to_string()).collect())),
        Err(DumpError::Folder(_)) => Ok(None),
        Err(error) => Err(StartError::Data(error.to_string())),
    }
}

async fn reasons_to_wait(backup: &Backup, options: &NodeOptions, transport: &Transport) -> Vec<String> {
    let peers = options.peers.iter().filter(|(node, _)| **node != options.node_id);
    let requests = peers.map(|(node, address)| async move {
        let response = transport.identify(address).await.ok().filter(|response| slot_of(response.node_id) == *node)?;
        Some((*node, response))
    });
    let mut answers: Answers = join_all(requests).await.into_iter().flatten().collect();
    let clocks = &transport.clocks;
    // A first reading that is ahead invalidates the others.
    for (node, response) in answers.iter().chain(&answers) {
        clocks.record(*node, response.unix_ms);
    }
    take_founders(&mut answers);
    let obstacle = match find_restored(Some(backup), &options.peers, &answers) {
        Ok(Some(_)) => return Vec::new(),
        Ok(None) => find_lost(backup, &options.peers, transport).await,
        Err(obstacle) => Some(obstacle),
    };
    let obstacle = obstacle.map(|obstacle| match obstacle {
        // Operators verify the daily backup of a healthy cluster this way, and must not be told to stop a node.
        Obstacle::StillRunning { node, address } => format!(
            "the cluster that was backed up is still running (node {node} at {address}). This is expected if you are \
             only verifying the backup"
        ),
        other @ Obstacle::OtherCluster { .. } => other.to_string(),
    });
    let founding = Founding::new(options.anew.clone(), options.tuning.drift_max_ppm);
    let behind = founding.counter_start(clocks.median_or_own()).err();
    obstacle.into_iter().chain(behind.map(|behind| behind.to_string())).collect()
}
