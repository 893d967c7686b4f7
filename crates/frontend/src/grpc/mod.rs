//! Leasehold's gRPC API. The services only decode requests and encode responses, and [`crate::calls`] does the rest.

mod access_service;
mod cluster_service;
mod connect;
mod hold_service;
mod lock_service;
mod unary;

use std::sync::Arc;

use leasehold_proto::v1::access_service_server::AccessServiceServer;
use leasehold_proto::v1::cluster_service_server::ClusterServiceServer;
use leasehold_proto::v1::hold_service_server::HoldServiceServer;
use leasehold_proto::v1::lock_service_server::LockServiceServer;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use self::access_service::AccessHandler;
use self::cluster_service::ClusterHandler;
use self::hold_service::HoldHandler;
use self::lock_service::LockHandler;
use crate::accept::call_limits::REQUEST_BYTES_MAX;
use crate::calls::CallHandler;

/// Maximum size of a stream message that is still decoded, so that its operations can be rejected individually. A
/// larger message ends the stream.
const STREAM_MESSAGE_BYTES_MAX: usize = 4 << 20;
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// Builds the gRPC services. Streams and long-polling status calls end when `stop` is canceled.
pub(crate) fn routes(calls: Arc<CallHandler>, stop: CancellationToken) -> Routes {
    let cluster = ClusterServiceServer::new(ClusterHandler { calls: Arc::clone(&calls), stop: stop.clone() });
    let access = AccessServiceServer::new(AccessHandler { calls: Arc::clone(&calls) });
    let holds = HoldServiceServer::new(HoldHandler { calls: Arc::clone(&calls) });
    let locks = LockServiceServer::new(LockHandler { calls, stop }).max_encoding_message_size(RESPONSE_BYTES_MAX);
    Routes::new(locks.max_decoding_message_size(STREAM_MESSAGE_BYTES_MAX))
        .add_service(holds.max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(cluster.max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(access.max_decoding_message_size(REQUEST_BYTES_MAX))
}
