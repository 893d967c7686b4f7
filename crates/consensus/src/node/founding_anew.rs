//! How one node founds a cluster in the place of a lost one (RULES.md, M84). The others join it.
//!
//! It asks first who else is there. So a lost cluster that is not lost stays, and of several nodes that were told to
//! found the cluster anew, one does it.

use std::collections::BTreeSet;
use std::path::Path;

use futures_util::future::join_all;
use leasehold_proto::peer as pb;
use leasehold_state_machine::StateMachine;

use super::formation::{Answers, Formation, Step};
use crate::membership::slot::slot_of;
use crate::node::identity::IdentityFile;
use crate::{Anew, Backup, StartError};

/// Refuses to restore into the data of another cluster. The folder that was restored into is no such one: a service
/// starts its node with the same command line each time.
pub(super) fn check_folder(
    anew: &Anew,
    data_dir: &Path,
    identity: &IdentityFile,
    state: &StateMachine,
) -> Result<(), StartError> {
    let (Some(backup), Some(own)) = (&anew.backup, identity.get().cluster) else { return Ok(()) };
    let is_successor = state.replaced().iter().any(|lost| lost.cluster == backup.cluster);
    // A crash may have come before the tables were written.
    let is_under_way = state.cluster().is_none() && own != backup.cluster;
    if is_successor || is_under_way {
        return Ok(());
    }
    Err(StartError::Identity(format!(
        "restore: data directory {} belongs to cluster {own}, which was not restored from this backup. Restore into a \
         new directory, or start this node without --restore to keep its current data",
        data_dir.display()
    )))
}

/// Whether a peer is about to found a cluster alone.
pub(super) fn founds_anew(answer: &pb::IdentifyResponse) -> bool {
    answer.founds_anew && answer.members.is_empty()
}

/// Takes out those that belong to a lost cluster whose place another one took. They are told so, and stop.
pub(super) fn forget_lost(answers: &mut Answers) {
    let lost: BTreeSet<String> = answers.values().flat_map(|answer| answer.replaced.iter().cloned()).collect();
    answers.retain(|_, answer| answer.cluster_id.as_ref().is_none_or(|cluster| !lost.contains(cluster)));
}

impl Formation {
    /// Founds the cluster alone, unless somebody else has done it. None: this node joins like any other.
    pub(super) async fn found_anew(&self, anew: &Anew, answers: &Answers, founders: &BTreeSet<u64>) -> Option<Step> {
        let lost = anew.backup.as_ref().map(|backup| backup.cluster.to_string());
        let belongs = |answer: &pb::IdentifyResponse| answer.cluster_id.clone();
        if let Some((node, _)) = answers.iter().find(|(_, answer)| lost.is_some() && belongs(answer) == lost) {
            return Some(Step::Hindered(still_there(*node, &self.options.peers[node])));
        }
        if let Some((node, theirs)) = answers.iter().find_map(|(node, answer)| Some((node, belongs(answer)?))) {
            let is_successor = |lost: &String| answers.values().any(|answer| answer.replaced.contains(lost));
            if lost.as_ref().is_none_or(is_successor) {
                tracing::info!(cluster = theirs, "the cluster has already been restored; this node will join it");
                self.identity.intend_nothing();
                return None;
            }
            return Some(Step::Hindered(format!(
                "node {node} belongs to cluster {theirs}, which was not restored from this backup. Start this node \
                 without --restore to join that cluster. To restore anyway and lose the locks of cluster {theirs}, \
                 first stop its nodes and move their data directories aside"
            )));
        }
        if let Some(first) = founders.first().filter(|first| **first < self.options.node_id) {
            return Some(Step::Wait(format!("node {first} is restoring the cluster; this node will join it")));
        }
        if let Some(backup) = &anew.backup
            && let Some(why) = self.find_lost(backup).await
        {
            return Some(Step::Hindered(why));
        }
        Some(match self.check_clocks().await {
            Ok(()) => self.initialize(Answers::new()).await,
            Err(behind) => Step::Hindered(behind.to_string()),
        })
    }

    /// Asks where the members of the lost cluster were. One that answers has not been given up.
    async fn find_lost(&self, backup: &Backup) -> Option<String> {
        let lost = backup.cluster.to_string();
        // The peers were asked already.
        let elsewhere = backup.addresses().filter(|address| !self.options.peers.values().any(|peer| peer == *address));
        let transport = &self.transport;
        let asked = elsewhere.map(|address| async move { (address, transport.identify(address).await) });
        let asked = join_all(asked).await;
        let found = asked.into_iter().find_map(|(address, answer)| {
            let answer = answer.ok().filter(|answer| answer.cluster_id.as_ref() == Some(&lost))?;
            Some((slot_of(answer.node_id), address))
        });
        found.map(|(node, address)| still_there(node, address))
    }
}

fn still_there(node: u64, address: &str) -> String {
    format!(
        "node {node} at {address} is still running as a member of the cluster that was backed up. If that cluster has \
         a quorum, there is nothing to restore. Otherwise stop that node, move its data directory aside, and restart \
         it so that it joins"
    )
}
