//! `cluster init`: decides to form or restore a cluster from nodes that are all empty (RULES.md, M58 and M84).
//!
//! Only the node with the lowest number in `--peers` decides, and the others forward the request to it. Concurrent
//! requests therefore meet at one `InitRecord`, which accepts the first. Nothing is written before that decision, and
//! `cluster::bootstrap` carries it out, so a request may be canceled at any point.

use std::time::Duration;

use leasehold_proto::peer as pb;
use leasehold_state_machine::{ClusterId, LEVEL_SERVING_MIN};
use tonic::Code;

use crate::cluster::bootstrap::Bootstrap;
use crate::cluster::old_nodes::OldNodeSurvey;
use crate::cluster::peer_lists::check_same_peers;
use crate::cluster::peer_survey::{PeerResponses, PeerSurvey};
use crate::leader::bootstrap_command::initial_counter;
use crate::leader::probe;
use crate::storage::backup::parse_cluster_id;
use crate::storage::init_record::InitOutcome;
use crate::storage::restore_options::{RestoreChecksum, RestoreOptions};
use crate::transport::ConnectionPurpose;
use crate::types::{Member, NodeNumber, RaftId};

/// How long a node that lists only itself must have run before it forms a cluster, in case an existing cluster still
/// has it as a member. That cluster's leader would send several heartbeats within this time.
const SINGLE_NODE_DELAY: Duration = Duration::from_secs(2);

/// How long a restored node may take to apply the first entry, before the response suggests that there is none.
const FIRST_ENTRY_TIMEOUT: Duration = Duration::from_secs(2);

/// Why `cluster init` did not succeed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InitError {
    /// A node is unreachable or still starting. The cluster may have been formed, and the request can be repeated.
    #[error("{0}")]
    Unavailable(String),
    /// An operator must intervene. Nothing was changed.
    #[error("{0}")]
    Rejected(String),
}

/// A responding node that belongs to a cluster.
struct ClusterMember {
    cluster: ClusterId,
    node: NodeNumber,
    address: String,
}

impl ClusterMember {
    fn from_response(address: &str, response: &pb::IdentifyResponse) -> Option<Self> {
        let cluster = parse_cluster_id(response.cluster_id.as_ref()?).ok()?;
        Some(Self { cluster, node: RaftId(response.node_id).number(), address: address.to_owned() })
    }

    /// Returns the result of an init that has found this member.
    fn into_outcome(self, restore: Option<&RestoreOptions>) -> Result<InitOutcome, InitError> {
        let Self { cluster, node, address } = self;
        let Some(restore) = restore.filter(|restore| !RestoreChecksum::of(&restore.to_text()).is_in(cluster)) else {
            return Ok(InitOutcome { cluster, is_changed: false });
        };
        Err(InitError::Rejected(if restore.backup.as_ref().is_some_and(|backup| backup.cluster == cluster) {
            format!(
                "node {node} at {address} is still running as a member of the cluster that was backed up. If that \
                 cluster has a quorum, there is nothing to restore: to try a backup, use rehearse-from. Otherwise stop \
                 that node, and move its data directory aside"
            )
        } else {
            format!(
                "node {node} at {address} already belongs to cluster {cluster}. To restore anyway and lose the locks \
                 of that cluster, stop its nodes, move their data directories aside, and start them again"
            )
        }))
    }
}

impl Bootstrap {
    /// Forms a cluster, and returns once its first entry is applied. The caller must limit the time.
    pub(crate) async fn init(&self, restore: Option<&RestoreOptions>) -> Result<InitOutcome, InitError> {
        let outcome = self.find_or_decide(restore).await?;
        let mut applied = self.published.watch_applied_index();
        // This cannot fail: the sender lives as long as `published`.
        let first_entry = applied.wait_for(|_| self.published.state.read().cluster().is_some());
        if self.init_record.pending().is_some() {
            drop(first_entry.await);
        } else if self.identity.get().cluster.is_some_and(ClusterId::is_restored)
            && tokio::time::timeout(FIRST_ENTRY_TIMEOUT, first_entry).await.is_err()
        {
            // Either the record of the restore is lost, or this node is only catching up, so a retry may succeed.
            return Err(InitError::Unavailable(format!(
                "node {} belongs to the restored cluster {}, but has none of its data. If that persists, the restore \
                 cannot finish: move that node's data directory aside, restart it, and repeat the restore",
                self.options.node_id, outcome.cluster
            )));
        }
        Ok(outcome)
    }

    async fn find_or_decide(&self, restore: Option<&RestoreOptions>) -> Result<InitOutcome, InitError> {
        if let Some(cluster) = self.identity.get().cluster {
            return self.as_member_of(cluster).into_outcome(restore);
        }
        let survey = PeerSurvey::run(&self.options, &self.transport).await.map_err(InitError::Rejected)?;
        let peers = &self.options.peers;
        for (node, response) in &survey.responses {
            let Some(member) = ClusterMember::from_response(&peers[node], response) else { continue };
            let outcome = member.into_outcome(restore)?;
            // The same restore has begun there. Only that node can report whether it has finished.
            return if restore.is_some() { self.forward_init(*node, response, restore).await } else { Ok(outcome) };
        }
        // Before forwarding, because the lowest node compares only the nodes in its own list, which may omit this one.
        check_same_peers(&self.options, &survey.responses).map_err(InitError::Rejected)?;
        let lowest = survey.responses.first_key_value().filter(|(node, _)| **node < self.options.node_id);
        if let Some((node, response)) = lowest {
            return self.forward_init(*node, response, restore).await;
        }
        // A rehearsal replaces nothing, and never contacts the cluster of its backup.
        let backup = restore.and_then(|restore| restore.backup.as_ref()).filter(|_| !self.identity.is_rehearsal());
        let mut old_nodes = OldNodeSurvey::default();
        if let Some(backup) = backup {
            old_nodes = OldNodeSurvey::run(backup, &self.transport).await;
            let responses = old_nodes.responses.iter();
            let mut members =
                responses.filter_map(|(address, response)| ClusterMember::from_response(address, response));
            if let Some(member) = members.find(|member| member.cluster == backup.cluster) {
                return member.into_outcome(restore);
            }
            old_nodes.check_no_successor(backup).map_err(InitError::Rejected)?;
        }
        if let Some(reason) = survey.describe_missing_peers() {
            return Err(InitError::Unavailable(reason));
        }
        // Only now, because a peer that is still starting cannot be identified either, and may be in the backup under
        // another name.
        old_nodes.check_all_identified().map_err(InitError::Rejected)?;
        self.decide(restore, &survey.responses).await
    }

    fn as_member_of(&self, cluster: ClusterId) -> ClusterMember {
        ClusterMember { cluster, node: self.options.node_id, address: self.options.peer_address.clone() }
    }

    /// There is no cycle: a request goes to a lower number, or to a member, which never forwards it.
    async fn forward_init(
        &self,
        node: NodeNumber,
        identity: &pb::IdentifyResponse,
        restore: Option<&RestoreOptions>,
    ) -> Result<InitOutcome, InitError> {
        let address = &self.options.peers[&node];
        let member = Member { incarnation: identity.incarnation, ..Member::default() };
        let request = pb::InitRequest { restore: restore.map(RestoreOptions::to_text) };
        let request = self.transport.request_to(RaftId(identity.node_id), &member, request);
        let call = async { self.transport.client(address, ConnectionPurpose::Control)?.init(request).await };
        let response = call.await.map(tonic::Response::into_inner).map_err(|status| match status.code() {
            Code::FailedPrecondition => InitError::Rejected(status.message().to_owned()),
            _ => InitError::Unavailable(format!("node {node} at {address}: {}", status.message())),
        })?;
        let cluster = parse_cluster_id(&response.cluster_id).map_err(InitError::Unavailable)?;
        Ok(InitOutcome { cluster, is_changed: response.changed })
    }

    /// Commits this node to forming the cluster. It must have the lowest number, and all `peers` must be new.
    pub(super) async fn decide(
        &self,
        requested: Option<&RestoreOptions>,
        peers: &PeerResponses,
    ) -> Result<InitOutcome, InitError> {
        let rehearsal =
            if requested.is_none() { self.configured_rehearsal().map_err(InitError::Rejected)? } else { None };
        let restore = requested.or(rehearsal.as_ref());
        self.check_single_node()?;
        self.check_levels(restore, peers).map_err(InitError::Rejected)?;
        // The first leader derives the token and lease counters from the clocks.
        probe::read_clocks(&self.raft, &self.published, &self.transport).await;
        self.transport.peer_clocks.wait_for_readings().await;
        let now = self.transport.peer_clocks.median_time();
        initial_counter(restore, now).map_err(|error| InitError::Rejected(error.to_string()))?;
        self.bootstrap_command.check_size(restore, now, self.options.level_max).map_err(InitError::Rejected)?;
        match self.init_record.commit(restore) {
            Ok(InitOutcome { cluster, is_changed: false }) => self.as_member_of(cluster).into_outcome(requested),
            Ok(outcome) => Ok(outcome),
            Err(error) => Err(InitError::Unavailable(format!("cannot record the new cluster: {error}"))),
        }
    }

    /// Returns the restore that `rehearse-from` describes.
    pub(super) fn configured_rehearsal(&self) -> Result<Option<RestoreOptions>, String> {
        let backup = self.options.rehearse_from.clone().transpose();
        let mut backup = backup.map_err(|problem| format!("rehearse-from: {problem}"))?;
        if let Some(backup) = &mut backup {
            backup.remove_admins(&[])?;
        }
        Ok(backup.map(|backup| RestoreOptions { backup: Some(backup), grace_period: None }))
    }

    /// A node that lists only itself has no peer to report that the cluster has grown since.
    fn check_single_node(&self) -> Result<(), InitError> {
        if self.options.peers.len() > 1 {
            return Ok(());
        }
        if let Some(reason) = self.describe_join_hint() {
            return Err(InitError::Rejected(reason));
        }
        let waited = self.options.clock.monotonic().saturating_sub(self.started_at);
        // A cluster on other machines cannot have this node as a member under a loopback address.
        if waited < SINGLE_NODE_DELAY && !leasehold_platform::net::is_loopback(&self.options.peer_address) {
            return Err(InitError::Unavailable(
                "checking whether an existing cluster has this node as a member".into(),
            ));
        }
        Ok(())
    }

    fn check_levels(&self, restore: Option<&RestoreOptions>, peers: &PeerResponses) -> Result<(), String> {
        let too_old =
            |node, level| format!("node {node} is too old: the cluster needs format level {level}. Upgrade it");
        let backup = restore.and_then(|restore| restore.backup.as_ref());
        if let Some(backup) = backup.filter(|backup| backup.level > self.options.level_max) {
            return Err(too_old(self.options.node_id, backup.level));
        }
        // A restored cluster starts on this node alone, at its highest level. An older peer could never join.
        let level = if restore.is_some() { self.options.level_max } else { LEVEL_SERVING_MIN };
        peers.iter().find(|(_, peer)| peer.level_max < level).map_or(Ok(()), |(node, _)| Err(too_old(*node, level)))
    }
}
