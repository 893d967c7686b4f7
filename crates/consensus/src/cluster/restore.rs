//! How one node founds a cluster in the place of a lost one (RULES.md, M84). The others join it.
//!
//! It asks first who else is there. So a lost cluster that is not lost stays, and of several nodes that were told to
//! found the cluster anew, one does it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use futures_util::future::join_all;
use leasehold_proto::peer as pb;
use leasehold_state_machine::{ClusterId, StateMachine};

use crate::cluster::bootstrap::{Answers, Formation, Step};
use crate::options::Anew;
use crate::storage::backup::Backup;
use crate::storage::identity::IdentityFile;
use crate::transport::Transport;
use crate::types::{StartError, slot_of};

/// A running node that a restore waits for an operator to stop.
#[derive(Debug, thiserror::Error)]
pub(super) enum Obstacle {
    #[error(
        "node {node} at {address} is still running as a member of the cluster that was backed up. If that cluster has \
         a quorum, there is nothing to restore. Otherwise stop that node, move its data directory aside, and restart \
         it so that it joins"
    )]
    StillRunning { node: u64, address: String },
    #[error(
        "node {node} belongs to cluster {cluster}, which was not restored from this backup. Start this node without \
         --restore to join that cluster. To restore anyway and lose the locks of cluster {cluster}, first stop its \
         nodes and move their data directories aside"
    )]
    OtherCluster { node: u64, cluster: String },
}

/// Refuses to restore into the data of another cluster. The folder that was restored into is no such one: a service
/// starts its node with the same command line each time.
pub(crate) fn check_folder(
    anew: &Anew,
    data_dir: &Path,
    identity: &IdentityFile,
    state: &StateMachine,
) -> Result<(), StartError> {
    let (Some(backup), Some(own)) = (&anew.backup, identity.get().cluster) else { return Ok(()) };
    let replaced = state.cluster().map(|_| state.replaced().iter().map(|lost| lost.cluster.to_string()).collect());
    check_lineage(backup, data_dir, own, replaced)
}

/// The same for a directory of cluster `own`, which has `replaced` those clusters. None: it has no state yet.
pub(super) fn check_lineage(
    backup: &Backup,
    data_dir: &Path,
    own: ClusterId,
    replaced: Option<Vec<String>>,
) -> Result<(), StartError> {
    // A crash may have come before the tables were written.
    if replaced.map_or(own != backup.cluster, |replaced| replaced.contains(&backup.cluster.to_string())) {
        return Ok(());
    }
    Err(StartError::Identity(format!(
        "restore: data directory {} belongs to cluster {own}, which was not restored from this backup. Restore into a \
         new directory, or start this node without --restore to keep its current data",
        data_dir.display()
    )))
}

/// Takes out those that belong to a lost cluster whose place another one took. They are told so, and stop.
fn forget_lost(answers: &mut Answers) {
    let lost: BTreeSet<String> = answers.values().flat_map(|answer| answer.replaced.iter().cloned()).collect();
    answers.retain(|_, answer| answer.cluster_id.as_ref().is_none_or(|cluster| !lost.contains(cluster)));
}

/// Leaves the peers that are new or belong to a current cluster. Returns those that are about to restore one.
pub(super) fn take_founders(answers: &mut Answers) -> BTreeSet<u64> {
    forget_lost(answers);
    let founds_anew = |answer: &pb::IdentifyResponse| answer.founds_anew && answer.members.is_empty();
    let founders: BTreeSet<u64> = answers.iter().filter(|(_, answer)| founds_anew(answer)).map(|(id, _)| *id).collect();
    answers.retain(|id, _| !founders.contains(id));
    founders
}

/// The cluster that the peers have already restored, if any.
pub(super) fn find_restored<'a>(
    backup: Option<&Backup>,
    peers: &BTreeMap<u64, String>,
    answers: &'a Answers,
) -> Result<Option<&'a str>, Obstacle> {
    let lost = backup.map(|backup| backup.cluster.to_string());
    if let Some((node, _)) = answers.iter().find(|(_, answer)| lost.is_some() && answer.cluster_id == lost) {
        return Err(Obstacle::StillRunning { node: *node, address: peers[node].clone() });
    }
    let member = answers.iter().find_map(|(node, answer)| Some((*node, answer.cluster_id.as_deref()?)));
    let Some((node, cluster)) = member else { return Ok(None) };
    if lost.is_none_or(|lost| answers.values().any(|answer| answer.replaced.contains(&lost))) {
        return Ok(Some(cluster));
    }
    Err(Obstacle::OtherCluster { node, cluster: cluster.to_owned() })
}

/// Looks for a running member of the backed-up cluster at those of its addresses that are not in `peers`.
pub(super) async fn find_lost(
    backup: &Backup,
    peers: &BTreeMap<u64, String>,
    transport: &Transport,
) -> Option<Obstacle> {
    let lost = backup.cluster.to_string();
    let elsewhere = backup.addresses().filter(|address| !peers.values().any(|peer| peer == *address));
    let asked = elsewhere.map(|address| async move { (address, transport.identify(address).await) });
    join_all(asked).await.into_iter().find_map(|(address, answer)| {
        let answer = answer.ok().filter(|answer| answer.cluster_id.as_ref() == Some(&lost))?;
        Some(Obstacle::StillRunning { node: slot_of(answer.node_id), address: address.clone() })
    })
}

impl Formation {
    /// Founds the cluster alone, unless somebody else has done it. None: this node joins like any other.
    pub(super) async fn found_anew(&self, anew: &Anew, answers: &Answers, founders: &BTreeSet<u64>) -> Option<Step> {
        match find_restored(anew.backup.as_ref(), &self.options.peers, answers) {
            Ok(None) => {}
            Ok(Some(cluster)) => {
                tracing::info!(cluster, "the cluster has already been restored; this node will join it");
                self.identity.intend_nothing();
                return None;
            }
            Err(obstacle) => return Some(Step::Hindered(obstacle.to_string())),
        }
        if let Some(first) = founders.first().filter(|first| **first < self.options.node_id) {
            return Some(Step::Wait(format!("node {first} is restoring the cluster; this node will join it")));
        }
        if let Some(backup) = &anew.backup
            && let Some(obstacle) = find_lost(backup, &self.options.peers, &self.transport).await
        {
            return Some(Step::Hindered(obstacle.to_string()));
        }
        Some(match self.check_clocks().await {
            Ok(()) => self.initialize(Answers::new()).await,
            Err(behind) => Step::Hindered(behind.to_string()),
        })
    }
}
