//! Serves an HTTP listener, with the bounds that `axum::serve` cannot set.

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

use super::grpc::{KEEP_ALIVE_INTERVAL, KEEP_ALIVE_TIMEOUT};
use crate::accept::connections::{Connection, Connections, Peer};
use crate::accept::gate;
use crate::calls::Calls;
use crate::http::v1::connect::{self, Shutdown};

/// The read buffer of a connection. Longer headers get the status 431.
const BUFFER_BYTES_MAX: usize = 32 * 1024;

/// Serves until `stop`, and then until all requests in progress are answered.
pub(super) async fn serve(mut connections: Connections, routes: Router, calls: Arc<Calls>, stop: CancellationToken) {
    let routes = gate::guard(routes, &calls).with_state(());
    let open = watch::Sender::new(());
    while let Some((connection, address)) = stop.run_until_cancelled(connections.next()).await {
        let (peer, shutdown) = (connection.peer(address), Shutdown { stop: stop.clone(), _open: open.subscribe() });
        runtime::spawn(serve_connection(connection, peer, routes.clone(), shutdown));
    }
    drop(connections);
    open.closed().await;
}

async fn serve_connection(connection: Connection, peer: Peer, routes: Router, shutdown: Shutdown) {
    // Polled at every wake-up, and a token of its own shares no mutex with other connections.
    let stop = shutdown.stop.child_token();
    let (requests, routes) = (connection.requests(), TowerToHyperService::new(routes));
    let reported = Arc::clone(&requests);
    let service = service_fn(move |mut request: Request<Incoming>| {
        let requests = Arc::clone(&reported);
        requests.begin();
        request.extensions_mut().insert(ConnectInfo(peer.clone()));
        if request.headers().contains_key(UPGRADE) {
            connect::prepare(&mut request, shutdown.clone());
        }
        routes.call(request).inspect_ok(move |response| {
            // An upgraded request never ends: the bytes that follow are not headers.
            if response.status() != StatusCode::SWITCHING_PROTOCOLS {
                requests.answer(response.status().is_client_error());
            }
        })
    });
    let mut builder = Builder::new(TokioExecutor::new());
    builder.http1().max_buf_size(BUFFER_BYTES_MAX);
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT);
    let mut serving = pin!(builder.serve_connection_with_upgrades(TokioIo::new(connection), service));
    // An error means that the connection broke, which is up to its client.
    if stop.run_until_cancelled(serving.as_mut()).await.is_none() {
        requests.stop();
        serving.as_mut().graceful_shutdown();
        let _broken = serving.await;
    }
}
