//! Serves an HTTP listener, with limits that `axum::serve` cannot set.

use std::pin::pin;
use std::sync::Arc;

use axum::Router;
use axum::extract::{ConnectInfo, Request};
use axum::http::StatusCode;
use axum::http::header::UPGRADE;
use futures_util::TryFutureExt;
use hyper::body::Incoming;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use leasehold_consensus::runtime;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::overflow;
use crate::accept::connections::{Acceptor, Connection, Peer};
use crate::accept::request_throttle;
use crate::accept::silence::PING_INTERVAL;
use crate::calls::context::CallContext;
use crate::http::v1::connect::{self, ShutdownHandle};
use crate::http::v1::is_release;

/// Size of the HTTP/1 read buffer. A request whose headers do not fit is rejected with status 431.
const READ_BUFFER_BYTES_MAX: usize = 32 * 1024;

/// Serves until `stop` is canceled, and then waits for in-flight requests to complete.
pub(super) async fn serve(mut acceptor: Acceptor, routes: Router, context: Arc<CallContext>, stop: CancellationToken) {
    let routes = request_throttle::with_throttling(routes, &context, is_release);
    let routes = overflow::with_http_rejections(routes).with_state(());
    let open_connections = watch::Sender::new(());
    while let Some((connection, address)) = stop.run_until_cancelled(acceptor.accept()).await {
        let peer = connection.peer(address);
        let shutdown = ShutdownHandle { stop: stop.clone(), _drain_guard: open_connections.subscribe() };
        runtime::spawn(serve_connection(connection, peer, routes.clone(), shutdown));
    }
    drop(acceptor);
    open_connections.closed().await;
}

async fn serve_connection(connection: Connection, peer: Peer, routes: Router, shutdown: ShutdownHandle) {
    // The cancellation token is polled on every wakeup. A child token has its own mutex, so connections do not contend
    // for one.
    let stop = shutdown.stop.child_token();
    let (tracker, routes) = (connection.request_tracker(), TowerToHyperService::new(routes));
    let service_tracker = Arc::clone(&tracker);
    let is_overflow = peer.shortage().is_some();
    let service = service_fn(move |mut request: Request<Incoming>| {
        let tracker = Arc::clone(&service_tracker);
        tracker.record_request();
        request.extensions_mut().insert(ConnectInfo(peer.clone()));
        if request.headers().contains_key(UPGRADE) {
            connect::prepare_upgrade(&mut request, shutdown.clone());
        }
        routes.call(request).inspect_ok(move |response| {
            // An upgraded request is tracked as still in flight. Otherwise, the bytes that follow would be counted as
            // the headers of the next request.
            if response.status() != StatusCode::SWITCHING_PROTOCOLS {
                tracker.record_response(is_overflow || response.status().is_client_error());
            }
        })
    });
    let mut builder = Builder::new(TokioExecutor::new());
    builder.http1().max_buf_size(READ_BUFFER_BYTES_MAX);
    let mut http2 = builder.http2();
    http2.timer(TokioTimer::new()).keep_alive_interval(PING_INTERVAL).keep_alive_timeout(connection.idle_timeout());
    let mut serving = pin!(builder.serve_connection_with_upgrades(TokioIo::new(connection), service));
    // An error only means that the client's connection broke, so it is ignored.
    if stop.run_until_cancelled(serving.as_mut()).await.is_none() {
        tracker.set_stopping();
        serving.as_mut().graceful_shutdown();
        let _result = serving.await;
    }
}
