//! The client side of `/v1/connect`.
//!
//! tungstenite's frame masks are not derived from the seed. They affect neither the length nor the timing of a frame,
//! so runs stay deterministic.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures_util::{SinkExt, StreamExt};
use leasehold_platform::net::{ByteStream, Dial};
use rand::RngExt;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

use crate::host::http_address;
use crate::net::SimNetwork;
use crate::random::SeededRng;
use crate::topology::initial_node_count;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const RECONNECT_DELAY: Duration = Duration::from_millis(20);
/// Size of the read buffer. tungstenite clears the buffer before every read, which is slow with the default size.
const READ_BUFFER_BYTES: usize = 4_096;

type Socket = WebSocketStream<BufReader<Box<dyn ByteStream>>>;

struct Request {
    method: &'static str,
    body: Value,
    response_tx: oneshot::Sender<CallResponse>,
}

#[derive(Debug, Deserialize)]
pub(super) struct CallResponse {
    n: u64,
    pub(super) status: u16,
    pub(super) body: Value,
}

#[derive(Deserialize)]
struct NodeMessage {
    responses: Vec<CallResponse>,
}

/// An open WebSocket. It closes when the last request that uses it is dropped.
pub(super) struct Connection {
    pub(super) node: u64,
    requests: mpsc::UnboundedSender<Request>,
    task: JoinHandle<Option<()>>,
}

impl Connection {
    async fn open(network: &SimNetwork, node: u64) -> Result<Self> {
        let address = http_address(node);
        let mut stream = BufReader::new(network.dial(address.clone()).await?);
        let upgrade = format!(
            "GET /v1/connect HTTP/1.1\r\nHost: {address}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\
             Sec-WebSocket-Protocol: leasehold.v1\r\n\r\n"
        );
        stream.write_all(upgrade.as_bytes()).await?;
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            ensure!(stream.read_line(&mut head).await? > 0, "the connection closed during the upgrade");
        }
        ensure!(head.starts_with("HTTP/1.1 101 "), "the upgrade was rejected: {head}");
        let config = WebSocketConfig::default().read_buffer_size(READ_BUFFER_BYTES);
        let mut socket = WebSocketStream::from_raw_socket(stream, Role::Client, Some(config)).await;
        socket.next().await.context("the node sent no first message")??;
        let (requests, queue) = mpsc::unbounded_channel();
        Ok(Self { node, requests, task: tokio::spawn(multiplex_requests(socket, queue)) })
    }

    /// Returns `None` if the connection breaks first.
    pub(super) async fn call(&self, method: &'static str, body: Value) -> Option<CallResponse> {
        let (response_tx, response) = oneshot::channel();
        self.requests.send(Request { method, body, response_tx }).ok()?;
        response.await.ok()
    }

    /// Drops the socket without a close frame, even if requests are in flight.
    pub(super) fn abort(&self) {
        self.task.abort();
    }
}

/// Batches queued requests into one message and dispatches the responses, until the connection ends.
async fn multiplex_requests(mut socket: Socket, mut queue: mpsc::UnboundedReceiver<Request>) -> Option<()> {
    let (mut pending, mut batch, mut n) = (BTreeMap::new(), Vec::new(), 0_u64);
    loop {
        tokio::select! {
            biased;
            message = socket.next() => {
                let Message::Text(text) = message?.ok()? else { continue };
                let message: NodeMessage = serde_json::from_str(&text).expect("a node sends valid messages");
                for response in message.responses {
                    let response_tx: oneshot::Sender<_> = pending.remove(&response.n).expect("a request gets one response");
                    // The request may have timed out.
                    let _ = response_tx.send(response);
                }
            }
            count = queue.recv_many(&mut batch, usize::MAX) => {
                if count == 0 {
                    return None;
                }
                let number = |Request { method, body, response_tx }| {
                    n += 1;
                    pending.insert(n, response_tx);
                    json!({ "n": n, "call": method, "body": body })
                };
                let requests: Value = batch.drain(..).map(number).collect();
                socket.send(Message::text(requests.to_string())).await.ok()?;
            }
        }
    }
}

/// Provides the connection that all workers on a host share. Each new connection goes to a random node.
pub(super) struct Connector {
    network: SimNetwork,
    state: Mutex<(SeededRng, Option<Rc<Connection>>)>,
}

impl Connector {
    pub(super) fn new(random: SeededRng) -> Self {
        Self { network: SimNetwork::without_latency(), state: Mutex::new((random, None)) }
    }

    /// Returns the current connection, reconnecting first if it is the `failed` one.
    pub(super) async fn get_or_reconnect(&self, failed: Option<Rc<Connection>>) -> Rc<Connection> {
        let mut state = self.state.lock().await;
        let (random, current) = &mut *state;
        current.take_if(|current| failed.is_some_and(|failed| Rc::ptr_eq(current, &failed)));
        loop {
            if let Some(current) = current {
                return Rc::clone(current);
            }
            sleep(RECONNECT_DELAY).await;
            let opening = Connection::open(&self.network, random.random_range(1..=initial_node_count()));
            *current = timeout(CONNECT_TIMEOUT, opening).await.ok().and_then(Result::ok).map(Rc::new);
        }
    }
}
