//! The life of a gRPC or HTTP connection: accepting it, and deciding when it closes.

use std::future::pending;
use std::net::SocketAddr;
use std::pin::Pin;

use leasehold_consensus::runtime;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::outage::Outage;
use crate::accept::connections::{Acceptor, Connection};
use crate::accept::header_deadline::RequestTracker;
use crate::http::v1::connect::ShutdownHandle;

/// The reasons for which the node closes its connections. Cheap to clone.
#[derive(Clone)]
pub(super) struct CloseSignals {
    pub(super) stop: CancellationToken,
    pub(super) outage: Outage,
}

impl CloseSignals {
    /// Drives `serving` to its end. Calls `shut_down` once the connection must accept no more requests. Those in
    /// flight, including streams, run to their end.
    pub(super) async fn serve<C: Future>(
        &self,
        tracker: &RequestTracker,
        mut serving: Pin<&mut C>,
        shut_down: impl FnOnce(Pin<&mut C>),
    ) {
        // An error only means that the client's connection broke, so it is ignored.
        tokio::select! {
            biased;
            _ = serving.as_mut() => return,
            () = self.wait(tracker) => shut_down(serving.as_mut()),
        }
        let _result = serving.await;
    }

    async fn wait(&self, tracker: &RequestTracker) {
        let dismissal = async {
            self.outage.wait_for_dismissal().await;
            // HTTP/1 has no GOAWAY. Closing an idle connection would cut off a request that is on its way.
            if !tracker.is_http2() {
                tracker.set_dismissed();
                pending::<()>().await;
            }
        };
        // The token is polled on every wakeup. A child token has its own mutex, so connections do not contend for one.
        if self.stop.child_token().run_until_cancelled(dismissal).await.is_none() {
            tracker.set_stopping();
        }
    }
}

/// Spawns a task for each connection until `stop` is canceled. Then waits until every [`ShutdownHandle`] is dropped.
pub(super) async fn serve<F: Future<Output = ()> + Send + 'static>(
    mut acceptor: Acceptor,
    stop: &CancellationToken,
    serve_connection: impl Fn(Connection, SocketAddr, ShutdownHandle) -> F,
) {
    let open_connections = watch::Sender::new(());
    while let Some((connection, address)) = stop.run_until_cancelled(acceptor.accept()).await {
        let shutdown = ShutdownHandle { stop: stop.clone(), _drain_guard: open_connections.subscribe() };
        runtime::spawn(serve_connection(connection, address, shutdown));
    }
    drop(acceptor);
    open_connections.closed().await;
}
