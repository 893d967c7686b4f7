//! The listener for peer connections. It stays open when the node's Raft id changes; only the service behind it is
//! replaced.

use std::sync::Arc;
use std::time::Duration;

use leasehold_platform::net::Listener;
use leasehold_proto::peer as pb;
use leasehold_proto::peer::peer_server::{Peer, PeerServer};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tonic::transport::Server;
use tonic::{Request, Response, Status, Streaming};

use crate::node::peer_service::{PeerService, ResponseStream};
use crate::transport::PEER_MESSAGE_BYTES_MAX;

/// How long a new connection may take to send its first byte. The client listeners use the same limit.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for connections to close after their streams have ended. Any that remain are abandoned.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
const STREAMS_PER_PEER_MAX: u32 = 256;
const PENDING_RESETS_MAX: usize = 64;
const LOCAL_RESETS_MAX: usize = 256;
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);

/// Delegates each RPC to the current service. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct PeerListener(Arc<Mutex<Option<PeerService>>>);

impl PeerListener {
    pub(crate) fn set_service(&self, service: PeerService) {
        *self.0.lock() = Some(service);
    }

    fn service(&self) -> Result<PeerService, Status> {
        self.0.lock().clone().ok_or_else(|| Status::unavailable("this node is starting"))
    }

    /// Serves peers until `stop` is canceled, which also ends all open streams. Connections that are still open after
    /// `SHUTDOWN_TIMEOUT` are abandoned.
    pub(crate) async fn serve(
        self,
        listener: Listener,
        stop: CancellationToken,
    ) -> Result<(), tonic::transport::Error> {
        let peers = PeerServer::new(self)
            .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(PEER_MESSAGE_BYTES_MAX);
        let server = Server::builder()
            .initial_stream_window_size(8 << 20)
            .initial_connection_window_size(16 << 20)
            .max_concurrent_streams(STREAMS_PER_PEER_MAX)
            .http2_max_pending_accept_reset_streams(Some(PENDING_RESETS_MAX))
            .http2_max_local_error_reset_streams(Some(LOCAL_RESETS_MAX))
            .http2_keepalive_interval(Some(KEEP_ALIVE_INTERVAL))
            .http2_keepalive_timeout(Some(KEEP_ALIVE_TIMEOUT))
            .add_service(peers)
            .serve_with_incoming_shutdown(listener.incoming(FIRST_BYTE_TIMEOUT), stop.clone().cancelled_owned());
        let shutdown_timeout = async {
            stop.cancelled().await;
            tokio::time::sleep(SHUTDOWN_TIMEOUT).await;
        };
        tokio::select! {
            result = server => result,
            () = shutdown_timeout => Ok(()),
        }
    }
}

type RpcResult<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl Peer for PeerListener {
    type AppendStream = ResponseStream<pb::AppendResponse>;
    type ForwardStream = ResponseStream<pb::ForwardResponse>;
    type JoinStream = ResponseStream<pb::JoinProgress>;

    async fn identify(&self, request: Request<pb::IdentifyRequest>) -> RpcResult<pb::IdentifyResponse> {
        self.service()?.identify(request).await
    }

    async fn append(&self, request: Request<Streaming<pb::AppendRequest>>) -> RpcResult<Self::AppendStream> {
        self.service()?.append(request).await
    }

    async fn vote(&self, request: Request<pb::VoteRequest>) -> RpcResult<pb::VoteResponse> {
        self.service()?.vote(request).await
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<pb::SnapshotChunk>>,
    ) -> RpcResult<pb::InstallSnapshotResponse> {
        self.service()?.install_snapshot(request).await
    }

    async fn transfer_leader(
        &self,
        request: Request<pb::TransferLeaderRequest>,
    ) -> RpcResult<pb::TransferLeaderResponse> {
        self.service()?.transfer_leader(request).await
    }

    async fn forward(&self, request: Request<Streaming<pb::ForwardRequest>>) -> RpcResult<Self::ForwardStream> {
        self.service()?.forward(request).await
    }

    async fn state_hashes(&self, request: Request<pb::StateHashesRequest>) -> RpcResult<pb::StateHashesResponse> {
        self.service()?.state_hashes(request).await
    }

    async fn hand_over(&self, request: Request<pb::HandOverRequest>) -> RpcResult<pb::HandOverResponse> {
        self.service()?.hand_over(request).await
    }

    async fn read_index(&self, request: Request<pb::ReadIndexRequest>) -> RpcResult<pb::ReadIndexResponse> {
        self.service()?.read_index(request).await
    }

    async fn remove(&self, request: Request<pb::RemoveRequest>) -> RpcResult<pb::RemoveResponse> {
        self.service()?.remove(request).await
    }

    async fn retire(&self, request: Request<pb::RetireRequest>) -> RpcResult<pb::RetireResponse> {
        self.service()?.retire(request).await
    }

    async fn join(&self, request: Request<pb::JoinRequest>) -> RpcResult<Self::JoinStream> {
        self.service()?.join(request).await
    }
}
