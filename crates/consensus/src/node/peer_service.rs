//! The handlers for peer RPCs.

mod snapshot;

use std::pin::Pin;
use std::sync::Arc;

use futures_util::{Stream, StreamExt};
use leasehold_failpoints::failpoint;
use leasehold_proto::peer::peer_server::Peer;
use leasehold_proto::peer::{self as pb, InstallSnapshotResponse, SnapshotChunk};
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::TransferLeaderRequest;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming};

use crate::apply::published::PublishedState;
use crate::apply::snapshots::SnapshotStore;
use crate::cluster::admission::Admission;
use crate::cluster::bootstrap::Bootstrap;
use crate::cluster::grace_period;
use crate::cluster::init::InitError;
use crate::cluster::remove::{NodeRemover, RemoveOutcome};
use crate::cluster::waiting_nodes::WaitingNodes;
use crate::integrity::driver::{Integrity, hashes};
use crate::leader::failover::driver::FailoverDriver;
use crate::leader::failover::echo;
use crate::leader::failover::limits::SAMPLE_INTERVAL;
use crate::leader::failover::monitor::StallMonitor;
use crate::leader::leadership::Leadership;
use crate::leader::queue::ProposerHandle;
use crate::leader::transfer::{TransferInitiator, transfer_leadership};
use crate::leader::{forward, read_index};
use crate::node::peer_queries::QueryHandler;
use crate::raft::Raft;
use crate::raft::compat::commit_bound::CommitBound;
use crate::raft::compat::heartbeat_sync;
use crate::raft::network::Network;
use crate::raft::stance::StuckReason;
use crate::storage::identity::{Identity, IdentityFile};
use crate::storage::log::LogStore;
use crate::storage::restore_options::RestoreOptions;
use crate::transport::convert::{self, MalformedMessage};
use crate::transport::{
    ADDRESS_HEADER, FROM_HEADER, HEARTBEATS_HEADER, PeerId, TO_HEADER, Transport, parse_cluster_header,
    parse_peer_header, peer_clocks, rehearsal,
};
use crate::types::runtime::spawn;
use crate::types::{LogId, RaftId, histogram};

const OUTCOMES_PER_MESSAGE_MAX: usize = 1_024;

/// The peer gRPC service for one Raft id.
pub(crate) struct PeerService {
    pub(crate) raft: Raft,
    pub(crate) published: Arc<PublishedState>,
    pub(crate) identity: Arc<IdentityFile>,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) failover: Arc<FailoverDriver>,
    pub(crate) stalls: Arc<StallMonitor>,
    pub(crate) proposer: ProposerHandle,
    pub(crate) admission: Admission,
    pub(crate) remover: NodeRemover,
    pub(crate) waiting_nodes: WaitingNodes,
    pub(crate) transport: Arc<Transport>,
    pub(crate) network: Arc<Network>,
    pub(crate) snapshots: Arc<SnapshotStore>,
    /// Ensures that only one snapshot is received at a time.
    pub(crate) snapshot_lock: Arc<tokio::sync::Mutex<()>>,
    pub(crate) query_handler: QueryHandler,
    pub(crate) log: LogStore,
    pub(crate) integrity: Arc<Integrity>,
    pub(crate) client_address: String,
    pub(crate) leader_priority: u32,
    pub(crate) bootstrap: Arc<Bootstrap>,
    pub(crate) stop: CancellationToken,
}

impl PeerService {
    /// Runs a handler, and aborts it when this node stops. Otherwise the RPC would keep its connection open, and the
    /// peer would wait for a response that never arrives. A leader would wait for the full snapshot timeout, which is
    /// sized for the largest snapshot.
    async fn run_until_stopped<T>(&self, call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
        let stopping = || Err(Status::unavailable("this node is stopping"));
        self.stop.run_until_cancelled(call).await.unwrap_or_else(stopping)
    }

    /// Rejects a message that is addressed to a different data directory or comes from a different cluster. Also
    /// rejects it if the sender's data directory is not the one recorded in the membership.
    fn check_sender(&self, metadata: &MetadataMap) -> Result<(), Status> {
        let own = self.identity.get();
        let (from, to) = (parse_peer_header(metadata, FROM_HEADER)?, parse_peer_header(metadata, TO_HEADER)?);
        if to.node != own.node_id || to.incarnation != own.incarnation {
            self.record_join_hint(own, from, to, metadata);
            return Err(Status::failed_precondition(format!(
                "the message is for node {} (data directory ID {:016x}), but this is node {} (data directory ID \
                 {:016x}): the directory was wiped or swapped",
                to.node.number(),
                to.incarnation,
                own.node_id.number(),
                own.incarnation
            )));
        }
        if let Some(known) = self.member_incarnation(from.node)
            && known != from.incarnation
        {
            return Err(Status::failed_precondition(format!(
                "node {} is registered with data directory ID {known:016x}, but the sender has ID {:016x}",
                from.node.number(),
                from.incarnation
            )));
        }
        let Some(cluster) = parse_cluster_header(metadata)? else {
            return Err(Status::failed_precondition("the sender does not belong to a cluster yet"));
        };
        let own_cluster = match own.cluster {
            Some(own_cluster) => own_cluster,
            None => self.identity.record_cluster(cluster).map_err(|error| Status::internal(error.to_string()))?,
        };
        if own_cluster != cluster {
            return Err(Status::failed_precondition(format!(
                "the message is from cluster {cluster}, but this node belongs to cluster {own_cluster}"
            )));
        }
        self.record_sender_address(metadata);
        Ok(())
    }

    /// Records the sender's address if this node has no data and the message is addressed to one of its earlier data
    /// directories. This keeps the node from bootstrapping a second cluster by itself.
    fn record_join_hint(&self, own: Identity, from: PeerId, to: PeerId, metadata: &MetadataMap) {
        let address = metadata.get(ADDRESS_HEADER).and_then(|address| address.to_str().ok());
        if let Some(address) = address
            && own.cluster.is_none()
            && to.node.number() == own.node_id.number()
        {
            self.transport.address_book.record_join_hint(from.node.number(), address);
        }
    }

    /// Records the address that a member advertises in its request.
    fn record_sender_address(&self, metadata: &MetadataMap) {
        if let Ok(from) = parse_peer_header(metadata, FROM_HEADER)
            && self.member_incarnation(from.node) == Some(from.incarnation)
        {
            let address = metadata.get(ADDRESS_HEADER).and_then(|address| address.to_str().ok());
            self.transport.address_book.set_advertised_address(from.node, address);
        }
    }

    /// Returns the members that have replicated an entry from this leader's term, and therefore all earlier entries
    /// too. Empty if this node is not the leader.
    fn synced_followers(&self) -> Vec<RaftId> {
        let metrics = self.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        let (clock, own) = (&self.published.log_clock, *self.raft.node_id());
        let is_own_entry =
            |last: &LogId| clock.is_leader_in_term(last.leader_id.term.0) && last.leader_id.node_id == own;
        let progress = metrics.replication.iter().flatten();
        progress.filter(|(_, last)| last.as_ref().is_some_and(is_own_entry)).map(|(id, _)| *id).collect()
    }

    fn member_incarnation(&self, node: RaftId) -> Option<u64> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().get_node(&node).map(|member| member.incarnation)
    }
}

fn malformed_status(error: MalformedMessage) -> Status {
    Status::invalid_argument(error.to_string())
}

fn fatal_status(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("raft has stopped: {error}"))
}

type RpcResult<T> = Result<Response<T>, Status>;
type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl Peer for PeerService {
    type AppendStream = ResponseStream<pb::AppendResponse>;
    type ForwardStream = ResponseStream<pb::ForwardResponse>;
    type JoinStream = ResponseStream<pb::JoinProgress>;

    async fn identify(&self, request: Request<pb::IdentifyRequest>) -> RpcResult<pb::IdentifyResponse> {
        rehearsal::check_request(&self.identity, request.metadata())?;
        self.record_sender_address(request.metadata());
        if let Some(report) = &request.get_ref().waiting {
            self.waiting_nodes.record(report);
        }
        let requester = parse_peer_header(request.metadata(), FROM_HEADER).map(|from| from.node);
        let promise = requester.ok().and_then(|requester| self.network.acks.get(requester));
        let own = self.identity.get();
        // Call these before borrowing the metrics. Borrowing them twice in one task can deadlock with a waiting writer.
        let role = self.leadership.role();
        let suspends_priorities = self.leadership.suspends_priorities();
        let progress = Some(self.stalls.progress().into());
        let measurements = self.transport.links.stats();
        let leader = self.leadership.known_leader().borrow().map(|id| id.0);
        let in_grace_period = self.published.state.read().grace_period_left_ms().is_some();
        let replaced = self.published.replaced_cluster_ids();
        let book = &self.transport.address_book;
        let awaited = if in_grace_period { grace_period::missing_voters(&self.raft, book) } else { Vec::new() };
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let committed = &metrics.committed_membership_config;
        let members = metrics.membership_config.membership().nodes().map(|(id, member)| pb::Member {
            node_id: id.0,
            incarnation: member.incarnation,
            peer_address: if *id == own.node_id { book.own_address.clone() } else { book.address(*id, member) },
        });
        let redis = book.redis_addresses().unwrap_or_default();
        let sentinel = redis.sentinel.unwrap_or_default();
        Ok(Response::new(pb::IdentifyResponse {
            node_id: own.node_id.0,
            incarnation: own.incarnation,
            cluster_id: own.cluster.map(|cluster| cluster.to_string()),
            members: members.collect(),
            address: self.client_address.clone(),
            applied: self.published.applied_index(),
            role: convert::role_to_pb(role).into(),
            level_max: self.published.level_guard.level_max(),
            version: crate::types::build_id::full_version(),
            leader,
            membership_at: committed.log_id().map(|id| id.index),
            voters: committed.membership().voter_ids().map(|id| id.0).collect(),
            listed: book.configured_nodes(),
            listed_addresses: book.configured_addresses().values().cloned().collect(),
            awaited,
            replaced,
            encryption: self.transport.tls_mode().to_owned(),
            secrets: self.transport.secret_names(),
            certificate_expires_secs: self.transport.certificate_expires_in().map(|left| left.as_secs()),
            redis_address: redis.data.address,
            is_redis_address_configured: redis.data.is_configured,
            sentinel_address: sentinel.address,
            is_sentinel_address_configured: sentinel.is_configured,
            promise,
            last: self.log.vote_and_last_id().1.map(convert::log_id_to_pb),
            followers: self.synced_followers().iter().map(|id| id.0).collect(),
            unix_ms: peer_clocks::unix_ms(&self.published.clock),
            round_trips: measurements.round_trips_to_pb(),
            clock_skew_ms: measurements.clock_skew_ms,
            leader_priority: self.leader_priority,
            suspends_priorities,
            progress,
            cluster_size: *self.admission.cluster_size.lock(),
            waiting: self.waiting_nodes.current(),
            is_rehearsal: self.identity.is_rehearsal(),
        }))
    }

    async fn init(&self, request: Request<pb::InitRequest>) -> RpcResult<pb::InitResponse> {
        let (own, to) = (self.identity.get(), parse_peer_header(request.metadata(), TO_HEADER)?);
        if (to.node, to.incarnation) != (own.node_id, own.incarnation) {
            return Err(Status::unavailable("the request is for another node or data directory"));
        }
        let restore = request.get_ref().restore.as_deref().map(RestoreOptions::parse).transpose();
        let restore = restore.map_err(Status::failed_precondition)?;
        self.run_until_stopped(async {
            let outcome = self.bootstrap.init(restore.as_ref()).await.map_err(|error| match error {
                InitError::Unavailable(reason) => Status::unavailable(reason),
                InitError::Rejected(reason) => Status::failed_precondition(reason),
            })?;
            Ok(Response::new(pb::InitResponse { cluster_id: outcome.cluster.to_string(), changed: outcome.is_changed }))
        })
        .await
    }

    async fn echo(&self, request: Request<pb::EchoRequest>) -> RpcResult<pb::EchoResponse> {
        let (own, to) = (self.identity.get(), parse_peer_header(request.metadata(), TO_HEADER)?);
        if (to.node, to.incarnation) != (own.node_id, own.incarnation) {
            return Err(Status::failed_precondition("the echo is for another node or data directory"));
        }
        let progress = Some(self.stalls.progress().into());
        Ok(Response::new(pb::EchoResponse { padding: echo::PADDING.as_slice().into(), progress }))
    }

    async fn append(&self, request: Request<Streaming<pb::AppendRequest>>) -> RpcResult<Self::AppendStream> {
        self.check_sender(request.metadata())?;
        self.integrity.check_stream(parse_peer_header(request.metadata(), FROM_HEADER)?.node).await?;
        let integrity = Arc::clone(&self.integrity);
        let (leadership, failover) = (Arc::clone(&self.leadership), Arc::clone(&self.failover));
        let (network, response_network) = (Arc::clone(&self.network), Arc::clone(&self.network));
        let are_heartbeats = request.metadata().contains_key(HEARTBEATS_HEADER);
        let requests = request.into_inner().scan((), move |(), message| {
            let stuck = message.as_ref().ok().and_then(StuckReason::from_append);
            if let Ok(message) = &message
                && stuck != Some(StuckReason::NoQuorum)
            {
                leadership.record_leader_contact();
                network.memory_status.set_out_of_memory_voter(message.voter_without_memory);
            }
            // The first bad message ends the stream.
            std::future::ready(match message {
                Ok(message) if integrity.check_append(&message).is_err() => None,
                Ok(message) => convert::append_from_pb(message)
                    .inspect(|append| leadership.record_append(append, stuck))
                    .inspect_err(|error| tracing::error!(%error, "rejected an append"))
                    .ok(),
                Err(status) => {
                    tracing::debug!(%status, "append stream failed");
                    failover.notify_stream_broken();
                    None
                }
            })
        });
        let (log, mut bound) = (self.log.clone(), CommitBound::default());
        let requests = requests.map(move |mut message| {
            bound.clamp_commit(&mut message, log.vote_and_last_id());
            message
        });
        let responses = if are_heartbeats {
            heartbeat_sync::handle_heartbeats(self.raft.clone(), requests).left_stream()
        } else {
            self.raft.stream_append(requests).right_stream()
        };
        let (stalls, mut report_at) = (Arc::clone(&self.stalls), histogram::now());
        let observer = Arc::clone(&self.published.observer);
        let responses = responses.take_until(self.stop.clone().cancelled_owned()).map(move |result| {
            let result = result.map_err(fatal_status)?;
            failpoint!("peer_append::answer::before", pass);
            let without_memory = response_network.memory_status.is_full();
            let without_subscribers = !observer.has_subscribers();
            // Reads send heartbeats too, thousands per second.
            let progress = (are_heartbeats && histogram::now() >= report_at).then(|| {
                report_at = histogram::now() + SAMPLE_INTERVAL / 2;
                stalls.progress().into()
            });
            Ok(pb::AppendResponse {
                without_memory,
                without_subscribers,
                progress,
                ..convert::append_result_to_pb(result)
            })
        });
        Ok(Response::new(Box::pin(responses)))
    }

    async fn vote(&self, request: Request<pb::VoteRequest>) -> RpcResult<pb::VoteResponse> {
        self.check_sender(request.metadata())?;
        let message = request.into_inner();
        let pre_vote = message.pre_vote;
        let own_vote = self.leadership.vote();
        let vote = convert::vote_request_from_pb(message, own_vote).map_err(malformed_status)?;
        self.integrity.check_vote(&vote)?;
        let response = async {
            self.failover.revoke_void_lease().await;
            if !pre_vote {
                return self.raft.vote(vote).await.map_err(fatal_status);
            }
            self.failover.handle_pre_vote(vote).await.map_err(fatal_status)
        };
        let response = self.run_until_stopped(response).await?;
        if response.vote_granted && !pre_vote {
            self.network.vote_pacing.record_vote();
        }
        failpoint!("peer_vote::answer::before", pass);
        let unix_ms = peer_clocks::unix_ms(&self.published.clock);
        Ok(Response::new(pb::VoteResponse { unix_ms, ..convert::vote_response_to_pb(&response) }))
    }

    async fn install_snapshot(&self, request: Request<Streaming<SnapshotChunk>>) -> RpcResult<InstallSnapshotResponse> {
        self.check_sender(request.metadata())?;
        self.integrity.check_stream(parse_peer_header(request.metadata(), FROM_HEADER)?.node).await?;
        let result = self.run_until_stopped(self.receive_snapshot(request.into_inner())).await;
        if let Err(status) = &result {
            tracing::warn!(%status, "failed to install a snapshot");
        }
        result.map(Response::new)
    }

    async fn transfer_leader(
        &self,
        request: Request<pb::TransferLeaderRequest>,
    ) -> RpcResult<pb::TransferLeaderResponse> {
        self.check_sender(request.metadata())?;
        let message = request.into_inner();
        let from = convert::vote_from_pb(message.from).map_err(malformed_status)?;
        let last = message.last.map(convert::log_id_from_pb).transpose().map_err(malformed_status)?;
        if !message.automatic && RaftId(message.to) == *self.raft.node_id() {
            self.leadership.record_manual_transfer(from);
        }
        let transfer = TransferLeaderRequest::new(from, RaftId(message.to), last);
        // Terms are derived from the clocks, and the successor chooses its term immediately, without a pre-vote. The
        // clock readings must therefore be up to date first.
        self.transport.peer_clocks.wait_for_readings().await;
        let response = self.raft.handle_transfer_leader(transfer).await.map_err(fatal_status)?;
        response.map_err(|error| Status::failed_precondition(error.to_string()))?;
        Ok(Response::new(pb::TransferLeaderResponse {}))
    }

    async fn forward(&self, request: Request<Streaming<pb::ForwardRequest>>) -> RpcResult<Self::ForwardStream> {
        self.check_sender(request.metadata())?;
        let mut commands = request.into_inner();
        let (to, mut results) = mpsc::unbounded_channel();
        let (proposer, published) = (self.proposer.clone(), Arc::clone(&self.published));
        // This task ends with the stream. Commands that were already proposed continue, and their outcomes are dropped.
        spawn(async move {
            while let Ok(Some(message)) = commands.message().await {
                if message.awaited_index > 0 {
                    let applied = published.applied_index();
                    published.urgent_commit.raise_to(message.awaited_index.min(applied));
                }
                if let Err(bytes) = forward::propose_forwarded(message, || published.current_level(), &proposer, &to) {
                    tracing::error!(bytes, "a forwarded command is malformed or too large");
                    return;
                }
            }
        });
        let applied = self.published.watch_applied_index();
        let responses = async_stream::stream! {
            let mut settled = Vec::new();
            while results.recv_many(&mut settled, OUTCOMES_PER_MESSAGE_MAX).await > 0 {
                failpoint!("peer_forward::answer::before", pass);
                let applied_index = *applied.borrow();
                for message in forward::pack_results(&mut settled) {
                    yield Ok(pb::ForwardResponse { applied_index, ..message });
                }
            }
        };
        Ok(Response::new(Box::pin(responses.take_until(self.stop.clone().cancelled_owned()))))
    }

    async fn state_hashes(&self, request: Request<pb::StateHashesRequest>) -> RpcResult<pb::StateHashesResponse> {
        self.check_sender(request.metadata())?;
        Ok(Response::new(hashes::build_response(&self.published, request.into_inner().after)))
    }

    async fn query(&self, request: Request<pb::QueryRequest>) -> RpcResult<pb::QueryResponse> {
        self.check_sender(request.metadata())?;
        self.query_handler.handle(request.get_ref()).map(Response::new)
    }

    async fn hand_over(&self, request: Request<pb::HandOverRequest>) -> RpcResult<pb::HandOverResponse> {
        self.check_sender(request.metadata())?;
        let successor = Some(RaftId(request.into_inner().to));
        let leader = transfer_leadership(&self.leadership, successor, TransferInitiator::Operator).await.map(|id| id.0);
        Ok(Response::new(pb::HandOverResponse { leader }))
    }

    async fn read_index(&self, request: Request<pb::ReadIndexRequest>) -> RpcResult<pb::ReadIndexResponse> {
        self.check_sender(request.metadata())?;
        let confirm = async { Ok(read_index::confirm_as_leader(&self.leadership).await) };
        let point = self.run_until_stopped(confirm).await?;
        if let Some(point) = point {
            self.published.urgent_commit.raise_to(point.index);
        }
        failpoint!("peer_read_index::answer::before", pass);
        let clock_ms = point.and_then(|point| point.log_time).map(|clock| clock.0);
        Ok(Response::new(pb::ReadIndexResponse { index: point.map(|point| point.index), clock_ms }))
    }

    async fn remove(&self, request: Request<pb::RemoveRequest>) -> RpcResult<pb::RemoveResponse> {
        use pb::remove_response::Outcome as Wire;
        self.check_sender(request.metadata())?;
        let pb::RemoveRequest { node, force } = request.into_inner();
        let removing = async { Ok(Box::pin(self.remover.remove(node, force)).await) };
        let (outcome, why) = match self.run_until_stopped(removing).await? {
            RemoveOutcome::Removed => (Wire::Removed, String::new()),
            RemoveOutcome::NotLeader => (Wire::NotLeading, String::new()),
            RemoveOutcome::UnknownNode(why) => (Wire::Unknown, why),
            RemoveOutcome::Rejected(why) => (Wire::Refused, why),
        };
        Ok(Response::new(pb::RemoveResponse { outcome: outcome.into(), why }))
    }

    async fn retire(&self, request: Request<pb::RetireRequest>) -> RpcResult<pb::RetireResponse> {
        if let Some(own_cluster) = self.identity.get().cluster {
            self.integrity.handle_retire(&own_cluster.to_string(), request.get_ref());
        }
        Ok(Response::new(pb::RetireResponse {}))
    }

    async fn join(&self, request: Request<pb::JoinRequest>) -> RpcResult<Self::JoinStream> {
        let progress = self.admission.clone().admit(request.into_inner().into());
        let progress = progress.map(Ok).take_until(self.stop.clone().cancelled_owned());
        Ok(Response::new(Box::pin(progress)))
    }
}
