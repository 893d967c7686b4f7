//! The listener for peer connections. It stays open when the node's Raft id changes; only the service behind it is
//! replaced.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use leasehold_platform::net::Listener;
use leasehold_proto::peer::peer_server::{self, PeerServer};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service, http};
use tonic::server::NamedService;
use tonic::transport::{self, Server};

use crate::node::peer_service::PeerService;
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
pub(crate) struct PeerListener(Arc<Mutex<Option<PeerServer<PeerService>>>>);

impl PeerListener {
    pub(crate) fn set_service(&self, service: PeerService) {
        let server = PeerServer::new(service).max_decoding_message_size(PEER_MESSAGE_BYTES_MAX);
        *self.0.lock() = Some(server.max_encoding_message_size(PEER_MESSAGE_BYTES_MAX));
    }

    /// Serves peers until `stop` is canceled, which also ends all open streams. Connections that are still open after
    /// `SHUTDOWN_TIMEOUT` are abandoned.
    pub(crate) async fn serve(self, listener: Listener, stop: CancellationToken) -> Result<(), transport::Error> {
        let server = Server::builder()
            .initial_stream_window_size(8 << 20)
            .initial_connection_window_size(16 << 20)
            .max_concurrent_streams(STREAMS_PER_PEER_MAX)
            .http2_max_pending_accept_reset_streams(Some(PENDING_RESETS_MAX))
            .http2_max_local_error_reset_streams(Some(LOCAL_RESETS_MAX))
            .http2_keepalive_interval(Some(KEEP_ALIVE_INTERVAL))
            .http2_keepalive_timeout(Some(KEEP_ALIVE_TIMEOUT))
            .add_service(self)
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

impl NamedService for PeerListener {
    const NAME: &'static str = peer_server::SERVICE_NAME;
}

impl Service<http::Request<Body>> for PeerListener {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        match &mut *self.0.lock() {
            Some(server) => server.call(request),
            None => Box::pin(async { Ok(Status::unavailable("this node is starting").into_http()) }),
        }
    }
}
