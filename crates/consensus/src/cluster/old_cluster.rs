//! Looks for the cluster that a restore would replace, at the addresses in its backup (RULES.md, M84).
//!
//! A restored cluster shuts the old one down, so restoring beside a cluster that still serves is an outage. That is an
//! easy mistake: an operator tries last night's backup in a second installation, which can reach production.
//!
//! Waiting until the old cluster stops responding is not enough, because a pause or a network fault looks the same as
//! a loss. So a node that has once seen it serve *elsewhere* records that in its data directory, and restores nothing
//! while the record exists. Two sightings are not recorded, because they are part of a real loss:
//!
//! - A leader at an address in this node's own `peers`. The node is then one of that cluster's machines, and the
//!   setting may have been left there on purpose, for a later loss.
//! - A node without a leader, which is a survivor that has yet to be stopped.

use futures_util::future::join_all;
use leasehold_proto::peer as pb;

use crate::cluster::bootstrap::{Bootstrap, BootstrapStep, PeerResponses};
use crate::cluster::restore::{RestoreBlocker, is_in_backed_up_cluster};
use crate::storage::backup::Backup;
use crate::storage::seen_serving;
use crate::transport::Transport;
use crate::types::{RaftId, StartError, StopReason};

/// The nodes of the backed-up cluster that respond at addresses outside this node's `peers`.
pub(super) struct OldMembers(Vec<(String, pb::IdentifyResponse)>);

impl OldMembers {
    pub(super) async fn find(backup: &Backup, transport: &Transport) -> Self {
        let other_addresses = backup.addresses().filter(|address| !transport.address_book.is_configured(address));
        let requests = other_addresses.map(|address| async move {
            let response = transport.identify(address).await.ok()?;
            is_in_backed_up_cluster(&response, backup).then(|| (address.clone(), response))
        });
        Self(join_all(requests).await.into_iter().flatten().collect())
    }

    pub(super) fn blocker(&self) -> Option<RestoreBlocker> {
        let (address, response) = self.0.first()?;
        Some(RestoreBlocker::StillRunning { node: RaftId(response.node_id).number(), address: address.clone() })
    }
}

/// Returns the peer address of the leader that the responding node is in contact with.
fn leader_address(response: &pb::IdentifyResponse) -> Option<&str> {
    let leader = response.members.iter().find(|member| Some(member.node_id) == response.leader)?;
    Some(&leader.peer_address)
}

/// Returns why nothing may be restored into `data_dir`, if a node has recorded a sighting there.
pub(super) fn read_sighting(data_dir: &std::path::Path) -> Result<Option<String>, StartError> {
    let path = seen_serving::path(data_dir);
    Ok(seen_serving::read(data_dir)?.map(|sighting| {
        format!(
            "{sighting}, and a restore would shut it down. To rehearse a restore, set rehearse-from instead. If that \
             cluster is lost for good, delete {} (on Kubernetes, delete this pod with its volume claim)",
            path.display()
        )
    }))
}

impl Bootstrap {
    /// Returns the step to take instead of restoring `backup`, if its cluster is running or was seen serving elsewhere.
    pub(super) async fn check_old_cluster(&self, backup: &Backup, peers: &PeerResponses) -> Option<BootstrapStep> {
        match self.try_check_old_cluster(backup, peers).await {
            Ok(None) => None,
            Ok(Some(reason)) => Some(BootstrapStep::Blocked(reason)),
            Err(error) => Some(BootstrapStep::Rejected(StopReason::Fatal(error))),
        }
    }

    async fn try_check_old_cluster(&self, backup: &Backup, peers: &PeerResponses) -> Result<Option<String>, String> {
        let data_dir = &self.options.data_dir;
        // This is read in every round, so that deleting the file needs no restart.
        let recorded = || read_sighting(data_dir).map_err(|error| error.to_string());
        if let Some(reason) = recorded()? {
            return Ok(Some(reason));
        }
        let old = OldMembers::find(backup, &self.transport).await;
        let old_peers = peers.values().filter(|response| is_in_backed_up_cluster(response, backup));
        let mut leaders = old.0.iter().map(|(_, response)| response).chain(old_peers).filter_map(leader_address);
        let Some(address) = leaders.find(|address| !self.transport.address_book.is_configured(address)) else {
            return Ok(old.blocker().map(|blocker| blocker.to_string()));
        };
        let sighting = format!("the backup's cluster {} was seen serving at {address}", backup.cluster);
        seen_serving::write(data_dir, &sighting)
            .map_err(|error| format!("{sighting}, but that cannot be recorded: {error}"))?;
        recorded()
    }
}
