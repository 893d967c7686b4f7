//! Serves the listeners that are dedicated to the Dapr API.

use std::sync::Arc;

use futures_util::future::{FutureExt, try_join_all};
use leasehold_platform::net::Listener;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic_health::server::HealthReporter;

use super::dapr_listeners::{BoundListener, DaprListeners};
use super::origin::with_origin_check;
use super::plaintext::with_tls_check;
use super::{FrontendError, ServerFuture, grpc};
use crate::accept::connections::Acceptor;
use crate::calls::context::NodeHealth;
use crate::dapr::{DaprLocks, grpc_service, routes};
use crate::metrics::Api;

/// Serves the listeners until `stop` is canceled or one of them fails.
pub(super) fn serve(
    listeners: DaprListeners,
    locks: &Arc<DaprLocks>,
    health: &NodeHealth,
    health_reporter: &HealthReporter,
    connections: impl Fn(Api, Listener) -> Acceptor,
    stop: &CancellationToken,
) -> Result<impl Future<Output = Result<(), FrontendError>>, FrontendError> {
    let mut servers: Vec<ServerFuture> = Vec::new();
    for BoundListener { grpc, http, app_id } in listeners.0 {
        if let Some(grpc) = grpc {
            let services = Routes::new(grpc_service(Arc::clone(locks), app_id.clone()))
                .add_service(grpc::health_service(health_reporter))
                .add_service(grpc::reflection_builder().build_v1()?)
                .add_service(grpc::reflection_builder().build_v1alpha()?);
            let router = grpc::build_server(services, &locks.context);
            let incoming = connections(Api::DaprGrpc, grpc.into()).into_stream();
            let grpc = router.serve_with_incoming_shutdown(incoming, stop.clone().cancelled_owned());
            servers.push(async { Ok(grpc.await?) }.boxed());
        }
        if let Some(http) = http {
            let router = routes(Arc::clone(locks), health.clone(), app_id);
            let options = locks.context.options();
            let router = with_origin_check(with_tls_check(options.security.as_ref(), router), options);
            let connections = connections(Api::DaprHttp, http.into());
            servers.push(
                super::http::serve(connections, router, Arc::clone(&locks.context), stop.clone()).map(Ok).boxed(),
            );
        }
    }
    Ok(async { try_join_all(servers).await.map(|_| ()) })
}
