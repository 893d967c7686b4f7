//! Serves the listeners that are dedicated to the Dapr API.

use std::sync::Arc;

use futures_util::future::{BoxFuture, FutureExt, join_all};
use leasehold_platform::net::Listener;

use super::dapr_listeners::{BoundListener, DaprListeners};
use super::listener::CloseSignals;
use super::origin::with_origin_check;
use super::plaintext::with_tls_check;
use super::{FrontendError, grpc, http};
use crate::accept::connections::Acceptor;
use crate::calls::context::NodeHealth;
use crate::dapr::{DaprLocks, grpc_service, routes};
use crate::metrics::Api;

/// Serves the listeners until the node stops.
pub(super) fn serve(
    listeners: DaprListeners,
    locks: &Arc<DaprLocks>,
    health: &NodeHealth,
    connections: impl Fn(Api, Listener) -> Acceptor,
    signals: &CloseSignals,
) -> Result<impl Future<Output = ()>, FrontendError> {
    let mut servers: Vec<BoxFuture<'static, ()>> = Vec::new();
    for BoundListener { grpc, http, app_id } in listeners.0 {
        if let Some(grpc) = grpc {
            let services = grpc::standard_routes(&[], health, &signals.stop)?
                .add_service(grpc_service(Arc::clone(locks), app_id.clone()));
            let connections = connections(Api::DaprGrpc, grpc.into());
            servers.push(grpc::serve(connections, services, Arc::clone(&locks.context), signals.clone()).boxed());
        }
        if let Some(http) = http {
            let router = routes(Arc::clone(locks), health.clone(), app_id);
            let options = locks.context.options();
            let router = with_origin_check(with_tls_check(options.security.as_ref(), router), options);
            let connections = connections(Api::DaprHttp, http.into());
            servers.push(http::serve(connections, router, Arc::clone(&locks.context), signals.clone()).boxed());
        }
    }
    Ok(join_all(servers).map(drop))
}
