//! The client side of `/v1/connect`.
//!
//! tungstenite's frame masks are not derived from a seed. They affect neither the length nor the timing of a frame,
//! so a simulation stays deterministic.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use futures_util::{SinkExt, StreamExt};
use leasehold_platform::net::{ByteStream, Dialer};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

/// Size of the read buffer. tungstenite clears the buffer before every read, which is slow with the default size.
const READ_BUFFER_BYTES: usize = 4_096;

type Socket = WebSocketStream<BufReader<Box<dyn ByteStream>>>;

struct Request {
    method: &'static str,
    body: Value,
    response_tx: oneshot::Sender<CallResponse>,
}

/// The response to one request.
#[derive(Debug, Deserialize)]
pub struct CallResponse {
    n: u64,
    pub status: u16,
    pub body: Value,
}

#[derive(Deserialize)]
struct NodeMessage {
    responses: Vec<CallResponse>,
}

/// An open WebSocket. It closes when it is dropped.
pub struct WebSocket {
    requests: mpsc::UnboundedSender<Request>,
    task: JoinHandle<Option<()>>,
}

impl WebSocket {
    /// Connects to the HTTP port of a node.
    pub async fn open(dialer: &Dialer, address: &str) -> Result<Self> {
        let bearer = dialer.bearer(address).map_err(anyhow::Error::msg)?;
        let authorization = bearer.header().map(|value| format!("Authorization: {value}\r\n")).unwrap_or_default();
        let mut stream = BufReader::new(dialer.dial(address).await?);
        let upgrade = format!(
            "GET /v1/connect HTTP/1.1\r\nHost: {address}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\
             Sec-WebSocket-Protocol: leasehold.v1\r\n{authorization}\r\n"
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
        Ok(Self { requests, task: tokio::spawn(multiplex_requests(socket, queue)) })
    }

    /// Returns `None` if the connection breaks first.
    pub async fn call(&self, method: &'static str, body: Value) -> Option<CallResponse> {
        let (response_tx, response) = oneshot::channel();
        self.requests.send(Request { method, body, response_tx }).ok()?;
        response.await.ok()
    }

    /// Drops the socket without a close frame, even if requests are in flight.
    pub fn abort(&self) {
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
