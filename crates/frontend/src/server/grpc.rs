//! The gRPC server, with limits that tonic does not set by default.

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
use tonic_health::server::{HealthReporter, HealthService};

use super::grpc_health::HealthHandler;
use super::{FrontendError, overflow};
use crate::accept::silence::PING_INTERVAL;
use crate::accept::{call_limits, call_timeout, gzip, request_throttle};
use crate::calls::Calls;
use crate::calls::context::{CallContext, NodeHealth};
use crate::grpc;

/// HTTP/2 flow-control window of one call.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// HTTP/2 flow-control window of a connection. It is much larger than that of one call, so that a stream whose client
/// does not read its responses cannot block renewals on other streams.
const CONNECTION_WINDOW_BYTES: u32 = 64 << 20;
/// Maximum number of calls that the client has reset before the server accepted them. All calls on a connection may
/// time out at the same time. That must not close the connection, because its waits would end too.
const PENDING_RESETS_MAX: usize = call_limits::CALLS_MAX as usize;
const LOCAL_RESETS_MAX: usize = 256;
const HEADER_BYTES_MAX: u32 = 16 * 1024;
/// How long after `call_max` a call without a response is aborted.
const CALL_TIMEOUT_MARGIN: Duration = Duration::from_secs(5);

const MUTEX_SERVICE: &str = "leasehold.v1.MutexService";
/// The services that have a health status. "" is the node as a whole.
const HEALTH_SERVICES: [&str; 7] = [
    "",
    MUTEX_SERVICE,
    "leasehold.v1.LockService",
    "leasehold.v1.HoldService",
    "leasehold.v1.ClusterService",
    "leasehold.v1.AccessService",
    "dapr.proto.runtime.v1.Dapr",
];

/// Returns the services of the client port, except for the Dapr service, which the caller adds.
pub(super) fn client_port_routes(
    calls: Arc<Calls>,
    health: &HealthReporter,
    stop: CancellationToken,
) -> Result<Routes, FrontendError> {
    let reflection = || reflection_builder().register_encoded_file_descriptor_set(FILE_DESCRIPTOR_SET);
    Ok(grpc::routes(calls, stop)
        .add_service(health_service(health))
        .add_service(reflection().build_v1()?)
        .add_service(reflection().build_v1alpha()?))
}

pub(super) fn build_server(routes: Routes, context: &Arc<CallContext>) -> Router {
    let routes = gzip::with_decompression(routes.into_axum_router());
    let routes = request_throttle::with_throttling(routes, context, grpc::is_release);
    let routes = call_timeout::with_timeout(routes, context.options().call_max + CALL_TIMEOUT_MARGIN);
    let routes = overflow::with_grpc_rejections(routes);
    Server::builder()
        .max_concurrent_streams(call_limits::CALLS_MAX)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_max_pending_accept_reset_streams(Some(PENDING_RESETS_MAX))
        .http2_max_local_error_reset_streams(Some(LOCAL_RESETS_MAX))
        .http2_max_header_list_size(HEADER_BYTES_MAX)
        .http2_keepalive_interval(Some(PING_INTERVAL))
        .http2_keepalive_timeout(Some(context.options().idle_timeout))
        .add_routes(routes.into())
}

pub(super) fn health_service(health: &HealthReporter) -> HealthServer<HealthHandler> {
    HealthServer::new(HealthHandler(HealthService::from_health_reporter(health.clone())))
}

/// Returns a reflection builder with the services that are common to all gRPC ports.
pub(super) fn reflection_builder() -> tonic_reflection::server::Builder<'static> {
    tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(DAPR_FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        // The message types used in error details.
        .register_encoded_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET)
}

/// Forwards the node's readiness to the gRPC health service until the node stops.
pub(super) async fn report_health(reporter: HealthReporter, mut health: NodeHealth) {
    loop {
        let readiness = health.readiness();
        for service in HEALTH_SERVICES {
            reporter.set_service_status(service, serving_status(service, &readiness)).await;
        }
        if !health.changed().await {
            return;
        }
    }
}

fn serving_status(service: &str, readiness: &Readiness) -> ServingStatus {
    match readiness {
        Readiness::Ready => ServingStatus::Serving,
        // A client's channel sends nothing to a node that is not serving, and holders must still be able to renew.
        Readiness::NoNewGrants(_) if service == MUTEX_SERVICE => ServingStatus::Serving,
        Readiness::NotReady(_) | Readiness::NoNewGrants(_) | Readiness::Unavailable(_) => ServingStatus::NotServing,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_mutex_service_is_serving_while_no_new_locks_are_granted() {
        let readiness = Readiness::NoNewGrants("node 2 belongs to another cluster".into());
        let is_serving = |service: &&str| serving_status(service, &readiness) == ServingStatus::Serving;
        assert_eq!(HEALTH_SERVICES.into_iter().filter(is_serving).collect::<Vec<_>>(), [MUTEX_SERVICE]);
    }
}
