//! The I/O around [`IntegrityState::step`]: gathers the facts for each event, and executes the resulting actions.

pub(crate) mod hashes;
mod peer_requests;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::SetOnce;
use tonic::Status;

use super::foreign_cluster::PeerScan;
use super::rollback::AckReports;
use super::{Action, Event, IntegrityState, Query};
use crate::apply::published::PublishedState;
use crate::leader::leadership::Leadership;
use crate::raft::acknowledgements::PeerAck;
use crate::raft::{Raft, membership};
use crate::storage::identity::IdentityFile;
use crate::storage::log::LogStore;
use crate::storage::past_addresses::{self, PeerLocations};
use crate::storage::stop_marker::StopMarker;
use crate::transport::Transport;
use crate::transport::convert::log_id_from_pb;
use crate::types::runtime::spawn_blocking;
use crate::types::{Member, RaftId};

/// How often to scan for nodes of other clusters. A scan queries every known address at which no member of this cluster
/// responds.
const SCAN_INTERVAL: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) struct Integrity {
    raft: Raft,
    published: Arc<PublishedState>,
    log: LogStore,
    transport: Arc<Transport>,
    state: Mutex<IntegrityState>,
    /// Set once the node must write this marker and stop with this message.
    pub(crate) stop_cause: SetOnce<(StopMarker, String)>,
}

impl Integrity {
    pub(crate) fn new(raft: Raft, published: Arc<PublishedState>, log: LogStore, transport: Arc<Transport>) -> Self {
        let state = Mutex::new(IntegrityState::new(*raft.node_id()));
        Self { raft, published, log, transport, state, stop_cause: SetOnce::new() }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, IntegrityState> {
        self.state.lock()
    }

    /// Passes an event to the state and executes the resulting actions, except for two that the caller must handle: a
    /// rejection is returned as the error, and a query as `Some`.
    fn handle(&self, event: Event<'_>) -> Result<Option<Query>, Status> {
        let (actions, mut result) = (self.state().step(event), Ok(None));
        for action in actions {
            match action {
                Action::Reject(message) => result = Err(Status::failed_precondition(message)),
                Action::Query(query) => result = Ok(Some(query)),
                Action::AllowCampaign(is_allowed) => self.raft.runtime_config().elect(is_allowed),
                Action::Stop(marker, message) => assert!(self.stop_cause.set((marker, message)).is_ok(), "second stop"),
            }
        }
        result
    }

    /// Queries the other members until this node may vote and campaign like any other, or openraft stops.
    pub(crate) async fn check_rollback(&self, leadership: &Leadership) {
        self.raft.runtime_config().elect(false);
        while let Some(reports) = self.query_acks(leadership).await
            && let Ok(Some(Query::Acks)) = self.handle(Event::AcksReported(reports))
        {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    async fn query_acks(&self, leadership: &Leadership) -> Option<AckReports> {
        let own_id = *self.raft.node_id();
        // Read the Raft state directly: right after startup, openraft's metrics do not reflect the log yet.
        let members = self.raft.with_raft_state(move |state| {
            let nodes = state.membership_state.effective().membership().nodes();
            nodes.filter(|(id, _)| **id != own_id).map(|(id, member)| (*id, member.clone())).collect()
        });
        let members: Vec<(RaftId, Member)> = members.await.ok()?;
        let requests = members.iter().map(|(id, member)| async move {
            let response = self.transport.identify(&self.transport.address_book.address(*id, member)).await.ok()?;
            let response = Some(response).filter(|response| RaftId(response.node_id).number() == id.number())?;
            // Record the peer's clock now: terms are derived from it, and the first election after startup may precede
            // the next periodic probe.
            self.transport.peer_clocks.record(*id, response.unix_ms);
            Some(response)
        });
        let responses: Vec<_> = join_all(requests).await.into_iter().flatten().collect();
        Some(AckReports {
            latest_ack: responses.iter().filter_map(|response| PeerAck::from_pb(response.promise?).ok()).max(),
            peers_last_log_id: responses.iter().filter_map(|response| log_id_from_pb(response.last?).ok()).max(),
            responders: responses.iter().map(|response| RaftId(response.node_id)).collect(),
            all_responded: responses.len() == members.len(),
            own_vote_and_last_id: self.log.vote_and_last_id(),
            has_leader: leadership.known_leader().borrow().is_some(),
            now: self.published.clock.monotonic(),
            head_start: leadership.limits().head_start_of_newest_log(),
        })
    }

    /// Scans for nodes of other clusters until the future is dropped. Also persists the known addresses, so that they
    /// are still scanned after a restart.
    pub(crate) async fn scan_peers(&self, identity: &IdentityFile, data_dir: &Path) {
        let (book, mut saved) = (&self.transport.address_book, past_addresses::read(data_dir));
        loop {
            let Some(own_cluster) = &identity.get().cluster.map(|cluster| cluster.to_string()) else {
                tokio::time::sleep(RETRY_INTERVAL).await;
                continue;
            };
            self.save_addresses(data_dir, &mut saved).await;
            let addresses = book.non_member_addresses(&membership::members(&self.raft));
            let requests = addresses.into_iter().map(|address| async move {
                let response = self.transport.identify(&address).await.ok()?;
                Some((Some(address).filter(|address| book.is_configured(address)), response))
            });
            let responses = &Vec::from_iter(join_all(requests).await.into_iter().flatten());
            let replaced_clusters = &self.published.replaced_cluster_ids();
            let _ = self.handle(Event::PeersScanned(PeerScan { own_cluster, replaced_clusters, responses }));
            tokio::time::sleep(SCAN_INTERVAL).await;
        }
    }

    /// Persists the known node addresses if they have changed.
    async fn save_addresses(&self, data_dir: &Path, saved: &mut PeerLocations) {
        let known = PeerLocations {
            addresses: self.transport.address_book.past_addresses(),
            hosts: self.transport.known_hosts(),
        };
        if known == *saved {
            return;
        }
        let (data_dir, before, current) = (data_dir.to_owned(), saved.clone(), known.clone());
        match spawn_blocking(move || past_addresses::write(&data_dir, &before, &current)).await {
            Ok(Ok(())) => *saved = known,
            Ok(Err(error)) => tracing::warn!(%error, "failed to save the node addresses"),
            Err(error) => tracing::warn!(%error, "failed to save the node addresses"),
        }
    }
}
