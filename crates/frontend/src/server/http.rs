//! Serves an HTTP listener, with limits that `axum::serve` cannot set.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;

use axum::Router;
use axum::extract::{ConnectInfo, Request};
use axum::http::header::{CONNECTION, UPGRADE};
use axum::http::{HeaderValue, StatusCode};
use futures_util::TryFutureExt;
use hyper::body::Incoming;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;

use super::listener::{self, CloseSignals};
use super::overflow;
use crate::accept::connections::{Acceptor, Connection};
use crate::accept::request_throttle;
use crate::accept::silence::PING_INTERVAL;
use crate::calls::context::CallContext;
use crate::http::v1::connect::{self, ShutdownHandle};
use crate::http::v1::is_release;

/// Size of the HTTP/1 read buffer. A request whose headers do not fit is rejected with status 431.
const READ_BUFFER_BYTES_MAX: usize = 32 * 1024;

/// Serves until the node stops, and then waits for in-flight requests to complete.
pub(super) async fn serve(acceptor: Acceptor, routes: Router, context: Arc<CallContext>, signals: CloseSignals) {
    let routes = request_throttle::with_throttling(routes, &context, is_release);
    let routes: Router = overflow::with_http_rejections(routes).with_state(());
    listener::serve(acceptor, &signals.stop, |connection, address, shutdown| {
        serve_connection(connection, address, routes.clone(), signals.clone(), shutdown)
    })
    .await;
}

async fn serve_connection(
    connection: Connection,
    address: SocketAddr,
    routes: Router,
    signals: CloseSignals,
    shutdown: ShutdownHandle,
) {
    let peer = connection.peer(address);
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
        routes.call(request).map_ok(move |mut response| {
            // An upgraded request is tracked as still in flight. Otherwise, the bytes that follow would be counted as
            // the headers of the next request.
            if response.status() != StatusCode::SWITCHING_PROTOCOLS {
                tracker.record_response(is_overflow || response.status().is_client_error());
                if tracker.is_dismissed() {
                    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                }
            }
            response
        })
    });
    let mut builder = Builder::new(TokioExecutor::new());
    builder.http1().max_buf_size(READ_BUFFER_BYTES_MAX);
    let mut http2 = builder.http2();
    http2.timer(TokioTimer::new()).keep_alive_interval(PING_INTERVAL).keep_alive_timeout(connection.idle_timeout());
    let serving = pin!(builder.serve_connection_with_upgrades(TokioIo::new(connection), service));
    signals.serve(&tracker, serving, |serving| serving.graceful_shutdown()).await;
}
