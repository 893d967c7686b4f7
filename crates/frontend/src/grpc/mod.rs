//! Leasehold's gRPC API. The services only decode requests and encode responses, and [`crate::calls`] does the rest.

mod access_service;
mod cluster_service;
mod connect;
mod hold_service;
mod lock_service;
mod mutex_service;
mod unary;

use std::sync::Arc;

use leasehold_proto::v1::access_service_server::AccessServiceServer;
use leasehold_proto::v1::cluster_service_server::ClusterServiceServer;
use leasehold_proto::v1::hold_service_server::HoldServiceServer;
use leasehold_proto::v1::lock_service_server::LockServiceServer;
use leasehold_proto::v1::mutex_service_server::MutexServiceServer;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use crate::accept::call_limits::REQUEST_BYTES_MAX;
use crate::calls::Calls;

/// Maximum size of a stream message that is still decoded, so that its operations can be rejected individually. A
/// larger message ends the stream.
const STREAM_MESSAGE_BYTES_MAX: usize = 4 << 20;
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// Implements all gRPC services.
struct GrpcHandler {
    calls: Arc<Calls>,
    stop: CancellationToken,
}

/// Adds the gRPC services. Streams and long-polling status calls end when `stop` is canceled.
pub(crate) fn add_services(routes: Routes, calls: Arc<Calls>, stop: CancellationToken) -> Routes {
    let handler = Arc::new(GrpcHandler { calls, stop });
    let locks = LockServiceServer::from_arc(Arc::clone(&handler)).max_encoding_message_size(RESPONSE_BYTES_MAX);
    routes
        .add_service(locks.max_decoding_message_size(STREAM_MESSAGE_BYTES_MAX))
        .add_service(MutexServiceServer::from_arc(Arc::clone(&handler)))
        .add_service(HoldServiceServer::from_arc(Arc::clone(&handler)))
        .add_service(ClusterServiceServer::from_arc(Arc::clone(&handler)))
        .add_service(AccessServiceServer::from_arc(handler))
}

/// Returns the maximum size of a request message for a method of any service.
pub(crate) fn message_bytes_max(path: &str) -> usize {
    if path.starts_with("/leasehold.v1.LockService/") { STREAM_MESSAGE_BYTES_MAX } else { REQUEST_BYTES_MAX }
}

/// Returns whether the method is a release, which is executed even after its client has disconnected (M56).
pub(crate) fn is_release(path: &str) -> bool {
    matches!(
        path,
        "/leasehold.v1.MutexService/Unlock" | "/leasehold.v1.LockService/Release" | "/leasehold.v1.HoldService/EndHold"
    )
}
