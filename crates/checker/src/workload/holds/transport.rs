//! Sends one call to one node, and records it however it ends.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use leasehold_client::ClientOptions;
use leasehold_platform::net::Dialer;
use leasehold_proto::v1::GetRequest;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::request::{Reply, Request, Step};
use super::websocket::WebSocket;
use super::{hold_calls, mutex_calls};
use crate::clock::Moment;
use crate::history::{Api, Call, Record, RecordSink};
use crate::workload::ConnectionPool;
use crate::workload::wire_recorder::{qualified_lock_name, to_read};

/// How long a call waits for its response, beyond its wait for the lock.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Keeps a caller from spinning while nodes are down, or reject its calls.
const FAILURE_DELAY: Duration = Duration::from_millis(50);

/// One gRPC connection and one WebSocket to each node.
pub(super) struct Transport {
    pub(super) worker: u32,
    pub(super) sink: Arc<dyn RecordSink>,
    channels: ConnectionPool,
    dialer: Dialer,
    http_endpoints: Vec<String>,
    sockets: Mutex<BTreeMap<usize, Arc<WebSocket>>>,
}

/// The record of a call in flight. It goes into the history when it is dropped, also if the call is canceled.
struct PendingRecord<'a>(&'a dyn RecordSink, Record);

impl Drop for PendingRecord<'_> {
    fn drop(&mut self) {
        self.0.push(self.1.clone());
    }
}

impl Transport {
    pub(super) fn new(worker: u32, options: &ClientOptions, http: &[String], sink: Arc<dyn RecordSink>) -> Self {
        let (channels, dialer) = (ConnectionPool::new(options), options.dialer.clone());
        Self { worker, sink, channels, dialer, http_endpoints: http.to_vec(), sockets: Mutex::default() }
    }

    pub(super) fn node_count(&self) -> usize {
        self.channels.node_count()
    }

    /// Makes a call on the node with this index. Returns its reply, and when it was sent.
    pub(super) async fn call(&self, request: &Request, step: Step<'_>, node: usize) -> (Reply, Moment) {
        let sent = self.try_call(request, step, node).await;
        let (reply, sent_at) = sent.unwrap_or_else(|| (Reply::Undecided, Moment::now()));
        if matches!(reply, Reply::Undecided | Reply::Rejected { .. }) {
            // The connection may be dead, or its access token revoked. Its other calls go on.
            match request.api {
                Api::Hold => drop(self.sockets.lock().remove(&node)),
                _ => self.channels.evict(node),
            }
            sleep(FAILURE_DELAY).await;
        }
        (reply, sent_at)
    }

    /// Returns `None` if the node is unreachable.
    async fn try_call(&self, request: &Request, step: Step<'_>, node: usize) -> Option<(Reply, Moment)> {
        let call = if request.api == Api::Hold {
            let socket = self.socket(node).await?;
            async move { hold_calls::call(&socket, request, step).await }.boxed()
        } else {
            mutex_calls::call(self.channels.channel(node, false).await?, request, step).boxed()
        };
        let wait_ms = if let Step::Acquire { wait_ms: Some(wait_ms) } = step { wait_ms } else { 0 };
        let sent_at = Moment::now();
        let mut pending = PendingRecord(&*self.sink, request.record(self.worker, step, sent_at, &Reply::Undecided));
        self.sink.announce(&pending.1);
        let reply = timeout(Duration::from_millis(wait_ms) + RESPONSE_TIMEOUT, call).await.unwrap_or(Reply::Undecided);
        pending.1 = request.record(self.worker, step, sent_at, &reply);
        Some((reply, sent_at))
    }

    async fn socket(&self, node: usize) -> Option<Arc<WebSocket>> {
        let cached = self.sockets.lock().get(&node).cloned();
        if cached.is_some() {
            return cached;
        }
        let opening = Box::pin(WebSocket::open(&self.dialer, &self.http_endpoints[node]));
        let socket = Arc::new(timeout(RESPONSE_TIMEOUT, opening).await.ok()?.ok()?);
        self.sockets.lock().insert(node, Arc::clone(&socket));
        Some(socket)
    }

    /// Drops the WebSocket to a node with all its calls in flight, as a proxy or a network does.
    pub(super) fn break_socket(&self, node: usize) {
        if let Some(socket) = self.sockets.lock().remove(&node) {
            socket.abort();
        }
    }

    /// Reads a lock, and records the result if there is one.
    pub(super) async fn read(&self, name: &str, node: usize) -> Option<()> {
        let mut stub = self.channels.lock_service_client(node, false).await?;
        let invoked_at = Moment::now();
        let read = stub.get(GetRequest { name: name.to_owned(), ..Default::default() });
        let lock = timeout(RESPONSE_TIMEOUT, Box::pin(read)).await.ok()?.ok()?.into_inner().lock?;
        self.sink.push(Record {
            worker: self.worker,
            api: Api::LockService,
            lock: qualified_lock_name("", name),
            invoked_at,
            first_sent_at: None,
            completed_at: Some(Moment::now()),
            call: Call::Get,
            response: to_read(&lock),
        });
        Some(())
    }
}
