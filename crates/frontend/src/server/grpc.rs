//! The server of gRPC ports, with bounds where tonic has none by default.

use std::sync::Arc;
use std::time::Duration;

use leasehold_consensus::Readiness;
use leasehold_proto::{DAPR_FILE_DESCRIPTOR_SET, FILE_DESCRIPTOR_SET};
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::transport::server::Router;
use tonic_health::ServingStatus;
use tonic_health::pb::health_server::HealthServer;
use tonic_health::server::HealthReporter;

use super::FrontendError;
use super::grpc_health::HealthHandler;
use crate::accept::{call_limits, gate};
use crate::calls::{CallHandler, NodeHealth};
use crate::grpc;

/// Unread request bytes on their way to one call.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// Unread request bytes on their way to all calls of a connection. It is much more than for one call: a stream whose
/// client does not read its answers must not hold up the renewals of others.
const CONNECTION_WINDOW_BYTES: u32 = 64 << 20;
/// Calls that their clients gave up before the server began them. All calls of a connection may time out in one moment,
/// and the connection must not end for that, because its waits would end with it.
const PENDING_RESETS_MAX: usize = call_limits::CALLS_MAX as usize;
const LOCAL_RESETS_MAX: usize = 256;
const HEADER_BYTES_MAX: u32 = 16 * 1024;
pub(super) const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);
pub(super) const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// tonic ends a call so much after its own deadline has passed.
const CALL_TIMEOUT_MARGIN: Duration = Duration::from_secs(5);

/// The services that have a health status. "" is the node as a whole.
const HEALTH_SERVICES: [&str; 6] = [
    "",
    "leasehold.v1.LockService",
    "leasehold.v1.HoldService",
    "leasehold.v1.ClusterService",
    "leasehold.v1.AccessService",
    "dapr.proto.runtime.v1.Dapr",
];

/// The services of the client port. The caller adds that of Dapr.
pub(super) fn client_port_routes(
    calls: Arc<CallHandler>,
    health: &HealthReporter,
    stop: CancellationToken,
) -> Result<Routes, FrontendError> {
    let reflection = || reflection().register_encoded_file_descriptor_set(FILE_DESCRIPTOR_SET);
    Ok(grpc::routes(calls, stop)
        .add_service(health_service(health))
        .add_service(reflection().build_v1()?)
        .add_service(reflection().build_v1alpha()?))
}

/// The server of these services.
pub(super) fn build_server(routes: Routes, calls: &Arc<CallHandler>) -> Router {
    Server::builder()
        .timeout(calls.options().call_max + CALL_TIMEOUT_MARGIN)
        .max_concurrent_streams(call_limits::CALLS_MAX)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_max_pending_accept_reset_streams(Some(PENDING_RESETS_MAX))
        .http2_max_local_error_reset_streams(Some(LOCAL_RESETS_MAX))
        .http2_max_header_list_size(HEADER_BYTES_MAX)
        .http2_keepalive_interval(Some(KEEP_ALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEP_ALIVE_TIMEOUT))
        .add_routes(gate::with_gate(routes.into_axum_router(), calls).into())
}

pub(super) fn health_service(health: &HealthReporter) -> HealthServer<HealthHandler> {
    HealthServer::new(HealthHandler::new(health))
}

/// Reflection of the services that every gRPC port has.
pub(super) fn reflection() -> tonic_reflection::server::Builder<'static> {
    tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(DAPR_FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        // The types in the details of errors.
        .register_encoded_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET)
}

/// Tells the health service how the node is, until the node stops.
pub(super) async fn report_health(reporter: HealthReporter, mut health: NodeHealth) {
    loop {
        let status = match health.readiness() {
            Readiness::Ready => ServingStatus::Serving,
            Readiness::NotReady(_) | Readiness::Restricted(_) | Readiness::Closed(_) => ServingStatus::NotServing,
        };
        for service in HEALTH_SERVICES {
            reporter.set_service_status(service, status).await;
        }
        if !health.changed().await {
            return;
        }
    }
}
