//! Serves a gRPC listener. It uses hyper directly, because tonic's server cannot send GOAWAY on a chosen connection.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::middleware::map_request;
use futures_util::StreamExt;
use hyper::body::Incoming;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use leasehold_proto::DAPR_FILE_DESCRIPTOR_SET;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic_health::pb::health_server::HealthServer;

use super::grpc_health::HealthHandler;
use super::listener::{self, CloseSignals};
use super::{FrontendError, overflow};
use crate::accept::connections::{Acceptor, Connection};
use crate::accept::silence::PING_INTERVAL;
use crate::accept::{call_limits, call_timeout, request_size, request_throttle};
use crate::calls::context::{CallContext, NodeHealth};
use crate::grpc;
use crate::http::v1::connect::ShutdownHandle;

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

/// Returns the health and reflection services, whose streams end when `stop` is canceled. Reflection describes the
/// services of every gRPC port, and those in `descriptor_sets`.
pub(super) fn standard_routes(
    descriptor_sets: &[&'static [u8]],
    health: &NodeHealth,
    stop: &CancellationToken,
) -> Result<Routes, FrontendError> {
    // The last set has the message types of error details.
    let common_sets =
        [DAPR_FILE_DESCRIPTOR_SET, tonic_health::pb::FILE_DESCRIPTOR_SET, tonic_types::pb::FILE_DESCRIPTOR_SET];
    let reflection = || {
        let builder = tonic_reflection::server::Builder::configure();
        let sets = common_sets.iter().chain(descriptor_sets).copied();
        sets.fold(builder, |builder, set| builder.register_encoded_file_descriptor_set(set))
    };
    let reflection = Routes::new(reflection().build_v1()?).add_service(reflection().build_v1alpha()?);
    // A reflection stream ends with its requests.
    let stopped = stop.clone();
    let end_at_stop = move |request: Request| {
        let stopped = stopped.clone().cancelled_owned();
        std::future::ready(request.map(|body| Body::from_stream(body.into_data_stream().take_until(stopped))))
    };
    let reflection = Routes::from(reflection.into_axum_router().layer(map_request(end_at_stop)));
    Ok(reflection.add_service(HealthServer::new(HealthHandler { health: health.clone(), stop: stop.clone() })))
}

/// Serves until the node stops, and then waits for in-flight calls to complete.
pub(super) async fn serve(acceptor: Acceptor, routes: Routes, context: Arc<CallContext>, signals: CloseSignals) {
    let routes = request_size::with_size_limit(routes.into_axum_router(), grpc::message_bytes_max);
    let routes = request_throttle::with_throttling(routes, &context, grpc::is_release);
    let routes = call_timeout::with_timeout(routes, context.options().call_max + CALL_TIMEOUT_MARGIN);
    let routes: Router = overflow::with_grpc_rejections(routes).with_state(());
    listener::serve(acceptor, &signals.stop, |connection, address, shutdown| {
        serve_connection(connection, address, routes.clone(), signals.clone(), shutdown)
    })
    .await;
}

async fn serve_connection(
    mut connection: Connection,
    address: SocketAddr,
    routes: Router,
    signals: CloseSignals,
    _shutdown: ShutdownHandle,
) {
    let (info, tracker) = (connection.start_grpc(address), connection.request_tracker());
    let routes = TowerToHyperService::new(routes);
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(info.clone());
        routes.call(request)
    });
    let mut builder = Builder::new(TokioExecutor::new()).http2_only();
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(call_limits::CALLS_MAX)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_pending_accept_reset_streams(PENDING_RESETS_MAX)
        .max_local_error_reset_streams(LOCAL_RESETS_MAX)
        .max_header_list_size(HEADER_BYTES_MAX)
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(connection.idle_timeout());
    let serving = pin!(builder.serve_connection(TokioIo::new(connection), service));
    signals.serve(&tracker, serving, |serving| serving.graceful_shutdown()).await;
}
