//! The network layer for openraft: pipelined appends, votes and chunked snapshots.
//!
//! Every follower receives an entry at once, so that one slow sync does not delay the commit.

use std::future::Future;
use std::io::Read;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use leasehold_failpoints::failpoint;
use leasehold_proto::peer as pb;
use leasehold_state_machine::storage::{SnapshotError, SnapshotFile};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption, RaftNetworkFactory,
};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;
use rustix::io::Errno;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

use crate::apply::commit_notices::CommitNotices;
use crate::apply::snapshots::SnapshotStore;
use crate::raft::acknowledgements::{PeerAck, PeerAcks};
use crate::raft::append_tracker::{AppendTracker, PERSIST_TIMEOUT};
use crate::raft::compat::lost_vote::disown_lost_vote;
use crate::raft::heartbeats::HeartbeatStream;
use crate::raft::memory::MemoryStatus;
use crate::raft::peer_stats::{PeerStats, PeerStatsMap};
use crate::raft::stance::PublishedStance;
use crate::raft::vote_pacing::VotePacing;
use crate::transport::{Client, ConnectionPurpose, HEARTBEATS_HEADER, Transport, convert};
use crate::types::runtime::spawn_blocking;
use crate::types::{Member, RaftId, TypeConfig, Vote};

/// The timeout for an outstanding append. It is extended while the peer still responds to heartbeats, because a busy
/// follower may need longer to write the entries to disk.
pub(crate) const APPEND_TIMEOUT: Duration = Duration::from_secs(1);
const BACKOFF_INITIAL: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(160);
const VOTE_TIMEOUT_MIN: Duration = Duration::from_millis(100);
/// The timeout for sending one snapshot chunk.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);
/// Small enough that the recipient sees a transfer advance within its stall limit, even at 1 Mbit/s.
const CHUNK_BYTES: usize = 64 << 10;
const CHUNKS_IN_FLIGHT: usize = 16;
/// Minimum number of responses on an append stream before it may be aborted to send a snapshot to a lagging peer. This
/// guarantees that the peer makes some progress, even if the log is no longer retained for it.
const RESPONSES_BEFORE_ABORT_MIN: u64 = 1_000;

pub(crate) type RaftResult<T> = Result<T, RPCError<TypeConfig>>;
pub(crate) type AppendRpcResult = RaftResult<AppendResult<TypeConfig>>;
type VoteRpcResult = RaftResult<VoteResponse<TypeConfig>>;

/// Creates the links that openraft requests, and holds the state that they share.
pub(crate) struct Network {
    pub(crate) transport: Arc<Transport>,
    pub(crate) snapshots: Arc<SnapshotStore>,
    pub(crate) peer_stats: PeerStatsMap,
    pub(crate) memory_status: MemoryStatus,
    pub(crate) acks: PeerAcks,
    pub(crate) stance: PublishedStance,
    /// Whether an operator requested the current leadership transfer. Sent with the transfer request.
    pub(crate) is_manual_transfer: AtomicBool,
    pub(crate) vote_pacing: VotePacing,
    commit_notices: CommitNotices,
}

impl Network {
    pub(crate) fn new(
        transport: Arc<Transport>,
        snapshots: Arc<SnapshotStore>,
        commit_notices: CommitNotices,
    ) -> Arc<Self> {
        let (peer_stats, memory_status, acks, is_manual_transfer) = Default::default();
        Arc::new(Self {
            transport,
            snapshots,
            peer_stats,
            memory_status,
            acks,
            stance: PublishedStance::default(),
            is_manual_transfer,
            vote_pacing: VotePacing::default(),
            commit_notices,
        })
    }

    pub(crate) fn new_link(self: &Arc<Self>, target: RaftId, member: &Member, purpose: ConnectionPurpose) -> PeerLink {
        let (network, member) = (Arc::clone(self), member.clone());
        PeerLink { network, target, member, purpose, heartbeats: None }
    }
}

impl RaftNetworkFactory<TypeConfig> for Arc<Network> {
    type Network = PeerLink;

    async fn new_client(&mut self, target: RaftId, node: &Member) -> PeerLink {
        self.new_link(target, node, ConnectionPurpose::Append)
    }

    async fn new_heartbeat_client(&mut self, target: RaftId, node: &Member) -> PeerLink {
        self.new_link(target, node, ConnectionPurpose::Control)
    }

    async fn new_snapshot_client(&mut self, target: RaftId, node: &Member) -> PeerLink {
        self.new_link(target, node, ConnectionPurpose::Snapshot)
    }
}

/// A link to one peer for one purpose.
pub(crate) struct PeerLink {
    pub(super) network: Arc<Network>,
    target: RaftId,
    member: Member,
    purpose: ConnectionPurpose,
    heartbeats: Option<HeartbeatStream>,
}

pub(crate) fn unreachable_error(status: &Status) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(status))
}

pub(crate) fn network_error(text: impl ToString) -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::from_string(text))
}

impl PeerLink {
    pub(crate) fn stats(&self) -> Arc<PeerStats> {
        self.network.peer_stats.for_peer(self.target)
    }

    /// Verifies the local copy of a snapshot that a peer reported as corrupt, and triggers a new snapshot if the copy
    /// is corrupt too. Without this, every transfer would fail until the next regular snapshot.
    async fn rebuild_snapshot_if_corrupt(&self, path: PathBuf) {
        let opened = spawn_blocking(move || SnapshotFile::open(&path)).await;
        let Ok(Err(error)) = opened else { return };
        let is_corrupt = match &error {
            SnapshotError::Corrupt { .. } => true,
            SnapshotError::Io { source, .. } => Errno::from_io_error(source) == Some(Errno::IO),
            _ => false,
        };
        if is_corrupt {
            tracing::error!(%error, "cannot send the local snapshot because it is corrupt: writing a new one");
            self.network.snapshots.build_request.notify_one();
        }
    }

    fn client(&self) -> RaftResult<Client> {
        let client = self.network.transport.member_client(self.target, &self.member, self.purpose);
        client.map_err(|status| unreachable_error(&status))
    }

    /// Drops a connection that has stopped responding.
    fn drop_connection(&self) {
        self.network.transport.drop_member_connection(self.target, &self.member, self.purpose);
    }

    fn handle_rpc_error(&self, status: &Status) -> RPCError<TypeConfig> {
        self.network.transport.handle_rpc_error(self.target, &self.member, self.purpose);
        unreachable_error(status)
    }

    pub(crate) async fn open_append_stream<S>(&self, requests: S) -> RaftResult<tonic::Streaming<pb::AppendResponse>>
    where
        S: Stream<Item = pb::AppendRequest> + Send + 'static,
    {
        let mut client = self.client()?;
        let mut request = self.network.transport.request_to(self.target, &self.member, requests);
        if self.purpose == ConnectionPurpose::Control {
            request.metadata_mut().insert(HEARTBEATS_HEADER, MetadataValue::from_static("1"));
        }
        let timeout = self.network.transport.timing.call_timeout(APPEND_TIMEOUT);
        match tokio::time::timeout(timeout, client.append(request)).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(self.handle_rpc_error(&status)),
            Err(_) => {
                self.drop_connection();
                Err(network_error(format!("node {} did not open an append stream in time", self.target.number())))
            }
        }
    }

    /// Sends the heartbeats from `input`. Keeps the heartbeat stream open unless one fails or is rejected.
    async fn send_heartbeats<S>(&mut self, mut input: S) -> RaftResult<Vec<AppendRpcResult>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
    {
        let mut results = Vec::with_capacity(1);
        while let Some(heartbeat) = input.next().await {
            let (mut heartbeats, sent) = match self.heartbeats.take() {
                Some(mut open) => {
                    let sent = open.send(heartbeat).await;
                    (open, sent)
                }
                None => (HeartbeatStream::open(self, heartbeat).await?, Ok(())),
            };
            let result = match sent {
                Ok(()) => heartbeats.next_response().await,
                Err(error) => Err(error),
            };
            if matches!(result, Err(RPCError::Network(_))) {
                self.drop_connection();
            }
            let should_continue = matches!(result, Ok(Ok(_)));
            results.push(result);
            if !should_continue {
                break;
            }
            self.heartbeats = Some(heartbeats);
        }
        Ok(results)
    }

    fn vote_timeout(&self, option: &RPCOption) -> Duration {
        self.network.transport.timing.call_timeout(option.soft_ttl().max(VOTE_TIMEOUT_MIN))
    }

    async fn send_vote(&self, request: VoteRequest<TypeConfig>, pre_vote: bool, option: RPCOption) -> VoteRpcResult {
        let mut client = self.client()?;
        let message = convert::vote_request_to_pb(&request, pre_vote);
        let message = self.network.transport.request_to(self.target, &self.member, message);
        let timeout = self.vote_timeout(&option) + self.network.vote_pacing.disk_time();
        failpoint!("peer_vote::send::before", pass);
        match tokio::time::timeout(timeout, client.vote(message)).await {
            Ok(Ok(response)) => {
                failpoint!("peer_vote::answer::after", pass);
                let response = response.into_inner();
                self.network.transport.peer_clocks.record(self.target, response.unix_ms);
                if response.granted && pre_vote {
                    // openraft chooses the new term as soon as it has this response, and the term embeds a time that is
                    // estimated from the peers' clocks.
                    self.network.transport.peer_clocks.wait_for_readings().await;
                }
                if response.granted && !pre_vote {
                    let ack = PeerAck { leader_id: request.vote.leader_id, last_log_id: None };
                    self.network.acks.record(self.target, ack);
                }
                let mut response = convert::vote_response_from_pb(response).map_err(network_error)?;
                response.vote = disown_lost_vote(response.vote, request.vote.leader_id);
                Ok(response)
            }
            Ok(Err(status)) => Err(self.handle_rpc_error(&status)),
            Err(_) => {
                self.drop_connection();
                Err(network_error(format!("node {} did not respond to a vote request in time", self.target.number())))
            }
        }
    }
}

impl NetStreamAppend<TypeConfig> for PeerLink {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _: RPCOption,
    ) -> BoxFuture<'s, RaftResult<BoxStream<'s, AppendRpcResult>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + openraft::OptionalSend + Unpin + 'static,
    {
        if self.purpose == ConnectionPurpose::Control {
            return Box::pin(async move { Ok(stream::iter(self.send_heartbeats(input).await?).boxed()) });
        }
        Box::pin(async move {
            let input = Arc::clone(&self.network.transport.timing).scope_stream(input);
            let requests = self.network.commit_notices.coalesce(input, self.stats().watch_without_subscribers());
            let tracker = AppendTracker::new(requests, self.stats(), PERSIST_TIMEOUT);
            let responses = self.open_append_stream(tracker.requests(Arc::clone(&self.network))).await?;
            let this: &'s Self = self;
            let results = stream::unfold(Some((responses, tracker, 0)), move |open| async move {
                let (mut responses, tracker, response_count) = open?;
                let mut result = tracker.next_response(&mut responses).await?;
                if matches!(result, Err(RPCError::Network(_))) {
                    this.drop_connection();
                }
                if let Ok(Ok(Some(matching))) = &result {
                    if let Some(leader_id) = tracker.leader() {
                        this.network.acks.record(this.target, PeerAck { leader_id, last_log_id: Some(*matching) });
                    }
                    let transfers = &this.network.snapshots.transfers;
                    transfers.record_match_index(this.target, matching.index);
                    let may_abort = response_count >= RESPONSES_BEFORE_ABORT_MIN;
                    if may_abort && transfers.needs_snapshot(this.target, matching.index) {
                        let node = this.target.number();
                        let text = format!("node {node} cannot keep up with the log: it needs a snapshot");
                        result = Err(network_error(text));
                    }
                }
                let should_continue = matches!(result, Ok(Ok(_)));
                Some((result, should_continue.then_some((responses, tracker, response_count + 1))))
            });
            Ok(results.boxed())
        })
    }
}

impl NetVote<TypeConfig> for PeerLink {
    async fn vote(&mut self, rpc: VoteRequest<TypeConfig>, option: RPCOption) -> VoteRpcResult {
        self.network.vote_pacing.record_vote();
        self.send_vote(rpc, false, option).await
    }

    async fn pre_vote(&mut self, rpc: VoteRequest<TypeConfig>, option: RPCOption) -> VoteRpcResult {
        if self.network.stance.get().is_campaign_delayed {
            return Err(network_error("this node has a hung disk, or is in contact with its leader"));
        }
        if self.network.vote_pacing.is_election_running() {
            return Err(network_error("the previous election is still waiting for the disks"));
        }
        self.send_vote(rpc, true, option).await
    }
}

impl NetBackoff<TypeConfig> for PeerLink {
    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::successors(Some(BACKOFF_INITIAL), |delay| Some((*delay * 2).min(BACKOFF_MAX)))))
    }
}

impl NetTransferLeader<TypeConfig> for PeerLink {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> RaftResult<TransferLeaderResponse<TypeConfig>> {
        let mut client = self.client()?;
        let message = pb::TransferLeaderRequest {
            from: Some(convert::vote_to_pb(*request.from_leader())),
            to: request.to_node_id().0,
            last: request.last_log_id().copied().map(convert::log_id_to_pb),
            automatic: !self.network.is_manual_transfer.load(Ordering::Acquire),
        };
        let message = self.network.transport.request_to(self.target, &self.member, message);
        let node = self.target.number();
        match tokio::time::timeout(self.vote_timeout(&option), client.transfer_leader(message)).await {
            Ok(Ok(_)) => Ok(Ok(())),
            Ok(Err(status)) => Err(self.handle_rpc_error(&status)),
            Err(_) => Err(network_error(format!("leadership transfer request to node {node} timed out"))),
        }
    }
}

impl NetSnapshot<TypeConfig> for PeerLink {
    type SnapshotData = SnapshotFile;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + openraft::OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let mut client = self.client()?;
        let file = snapshot.snapshot;
        let path = file.path.clone();
        let last = file.header.last_entry.map_or(0, |id| id.index);
        failpoint!("peer_snapshot::send::before", pass);
        let header = pb::SnapshotHead { vote: Some(convert::vote_to_pb(vote)) };
        let (sender, receiver) = mpsc::channel(CHUNKS_IN_FLIGHT);
        let request = self.network.transport.request_to(self.target, &self.member, ReceiverStream::new(receiver));
        let install = async {
            let sending = send_chunks(file, header, sender);
            let (sent, rpc_result) = tokio::join!(sending, client.install_snapshot(request));
            if rpc_result.as_ref().is_err_and(|status| status.code() == Code::DataLoss) {
                self.rebuild_snapshot_if_corrupt(path).await;
            }
            let response = rpc_result.map_err(|status| self.handle_rpc_error(&status))?.into_inner();
            sent?;
            failpoint!("peer_snapshot::answer::after", pass);
            let peer_vote = convert::vote_from_pb(response.vote).map_err(network_error)?;
            Ok(SnapshotResponse::new(disown_lost_vote(peer_vote, vote.leader_id)))
        };
        let transfer = self.network.snapshots.transfers.begin();
        let cancel = pin!(cancel);
        let result = tokio::select! {
            result = tokio::time::timeout(option.hard_ttl(), install) => match result {
                Ok(result) => result.map_err(|error: RPCError<TypeConfig>| error.into()),
                Err(_) => Err(network_error("the snapshot was not installed in time").into()),
            },
            closed = cancel => Err(StreamingError::Closed(closed)),
        };
        if result.is_ok() {
            transfer.complete(self.target, last);
        }
        result
    }
}

type ChunkSender = mpsc::Sender<pb::SnapshotChunk>;

/// Sends the file in chunks. Reads only a few chunks ahead, so the whole file is never in memory.
async fn send_chunks(file: SnapshotFile, header: pb::SnapshotHead, sender: ChunkSender) -> RaftResult<()> {
    let part = |part| pb::SnapshotChunk { part: Some(part) };
    let closed = |_| network_error("the peer closed the snapshot stream");
    sender.send(part(pb::snapshot_chunk::Part::Head(header))).await.map_err(closed)?;
    let mut source = spawn_blocking(move || file.open_reader()).await.map_err(network_error)?.map_err(network_error)?;
    loop {
        let read = spawn_blocking(move || {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES);
            let read = source.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut chunk);
            read.map(|_| (source, chunk))
        });
        let (rest, chunk) = read.await.map_err(network_error)?.map_err(network_error)?;
        source = rest;
        if chunk.is_empty() {
            return Ok(());
        }
        failpoint!("peer_snapshot::chunk::before", pass);
        let sending = sender.send(part(pb::snapshot_chunk::Part::Data(Bytes::from(chunk))));
        tokio::time::timeout(CHUNK_TIMEOUT, sending).await.map_err(network_error)?.map_err(closed)?;
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tempfile::TempDir;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::testing::follower::{Follower, log_id, vote};
    use crate::testing::{self, TEST_TIMEOUT};
    use crate::types::runtime::spawn;

    #[tokio::test]
    async fn snapshot_rejected_by_wrong_node_is_retried_on_new_connection() {
        let dir = TempDir::new().unwrap();
        let (wrong_node, wrong_member) = testing::start_node(dir.path()).await;
        let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let member = Member { peer_address: proxy.local_addr().unwrap().to_string(), ..Member::default() };
        let (accepted, connections) = mpsc::unbounded_channel();
        spawn(async move {
            while let Ok((mut from, _)) = proxy.accept().await {
                accepted.send(()).unwrap();
                let mut to = TcpStream::connect(&wrong_member.peer_address).await.unwrap();
                spawn(async move { tokio::io::copy_bidirectional(&mut from, &mut to).await });
            }
        });
        let sender = Follower::start().await;
        let mut link = sender.network.new_link(RaftId(2), &member, ConnectionPurpose::Snapshot);
        for attempt in 1..=2 {
            let snapshot = sender.snapshot_at(log_id(1, 10));
            let result = link.full_snapshot(vote(1), snapshot, pending(), RPCOption::new(TEST_TIMEOUT)).await;
            assert!(result.unwrap_err().to_string().contains("the message is for node 2"));
            assert_eq!(connections.len(), attempt);
        }
        wrong_node.shutdown().await;
    }
}
