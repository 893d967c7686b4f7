//! Serves one open WebSocket. All completed responses are sent in one message, without a batching timer.
//!
//! While a write is blocked, the connection is not read and its calls are not polled.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::{FutureExt, SinkExt, StreamExt};
use leasehold_state_machine::truncated;
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_util::sync::CancellationToken;

use super::adapter::WebSocketAdapter;
use super::message;
use crate::auth::ClientContext;
use crate::calls::Calls;
use crate::error::CallError;
use crate::http::v1::body::BODY_BYTES_MAX;
use crate::multiplexer::{Adapter, FAIR_SHARE_BYTES, Multiplexer};

/// Size of the read buffer. tungstenite zeroes it before every read, so a large one is slow.
const READ_BUFFER_BYTES: usize = 2 * 1024;
/// A client that blocks a write for this long is disconnected.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client has to confirm a close. Closing the socket sooner could reset it, and discard unread responses.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum length of a close reason. RFC 6455 limits the payload of a close frame to 125 bytes, of which the close code
/// takes 2.
const CLOSE_REASON_BYTES_MAX: usize = 123;

type Transport = hyper_util::rt::TokioIo<hyper::upgrade::Upgraded>;

struct WebSocketTask {
    multiplexer: Multiplexer<WebSocketAdapter>,
    adapter: WebSocketAdapter,
    /// Whether the queued requests count against the rate limit for unauthenticated clients.
    is_throttled: bool,
}

/// Serves the connection until it fails, or until `stop` is canceled and the last response is sent.
pub(super) async fn serve(stream: Transport, calls: Arc<Calls>, client: ClientContext, stop: &CancellationToken) {
    let mut socket = WebSocketStream::from_raw_socket(stream, Role::Server, Some(websocket_config())).await;
    let adapter = WebSocketAdapter::new(&calls);
    let mut task = WebSocketTask { multiplexer: Multiplexer::new(calls, client), adapter, is_throttled: false };
    let frame = task.run(&mut socket, stop).await;
    let closing = async move {
        let Some(frame) = frame else { return Ok(()) };
        socket.close(Some(frame)).await?;
        while socket.next().await.transpose()?.is_some() {}
        Ok::<(), Error>(())
    };
    // A disconnect must not be a way around the rate limit.
    if task.is_throttled {
        task.multiplexer.discard_queued();
    }
    // The socket is closed whether or not the client confirms.
    let (_confirmed, ()) = tokio::join!(timeout(CLOSE_TIMEOUT, closing), task.multiplexer.finish(task.adapter, []));
}

/// Rejects a client that may not use a WebSocket, and returns whether it is authenticated. An anonymous client is
/// accepted for as long as it may have a lock to renew (M92). Each of its requests is still authorized.
pub(super) fn check_client(calls: &Calls, client: &ClientContext) -> Result<bool, CallError> {
    let state = calls.context.state();
    match client.check_authenticated(&state) {
        Err(_) if client.principal.is_none() && state.anonymous_lease_count() > 0 => Ok(false),
        checked => checked.map(|()| true),
    }
}

pub(super) fn websocket_config() -> WebSocketConfig {
    WebSocketConfig::default()
        .read_buffer_size(READ_BUFFER_BYTES)
        .max_write_buffer_size(4 << 20)
        .max_message_size(Some(BODY_BYTES_MAX))
        .max_frame_size(Some(BODY_BYTES_MAX))
}

impl WebSocketTask {
    /// Runs the request loop. Returns the close frame to send, or `None` if the connection is broken.
    async fn run(&mut self, socket: &mut WebSocketStream<Transport>, stop: &CancellationToken) -> Option<CloseFrame> {
        let (mut stopped, mut is_stopping) = (pin!(stop.cancelled()), false);
        self.send_next_message(socket).await?;
        loop {
            // One reservation at a time, so that a large message cannot delay the renewals of other connections.
            while self.is_throttled && self.multiplexer.can_start(&self.adapter) && !stop.is_cancelled() {
                self.multiplexer.calls.context.reserve_unauthenticated(1).wait().await;
                self.multiplexer.start_queued(&mut self.adapter, 1);
            }
            self.multiplexer.start_queued(&mut self.adapter, usize::MAX);
            while !self.adapter.responses.is_empty() {
                self.send_next_message(socket).await?;
            }
            let is_idle = self.multiplexer.is_idle();
            if is_stopping && is_idle {
                return Some(close_frame(CloseCode::Away, "this node is stopping"));
            }
            let can_read = !is_stopping && self.multiplexer.can_read(&self.adapter);
            tokio::select! {
                biased;
                results = self.multiplexer.wait_for_results(), if !is_idle => {
                    self.multiplexer.respond(&mut self.adapter, results);
                }
                message = socket.next(), if can_read => {
                    if let Err(frame) = self.handle_message(message?) {
                        return frame;
                    }
                }
                // Last, so that requests that have already arrived get a response.
                () = &mut stopped, if !is_stopping => is_stopping = true,
            }
            // The log entry that completed a release may also have ended a long poll.
            self.multiplexer.respond_to_finished_futures(&mut self.adapter);
        }
    }

    /// Sends the oldest batch of responses. Returns `None` if the connection is broken or the client is not reading.
    async fn send_next_message(&mut self, socket: &mut WebSocketStream<Transport>) -> Option<()> {
        let (calls, responses) = (&self.multiplexer.calls, &mut self.adapter.responses);
        let bytes = responses.size_bytes();
        let mut sending = socket.send(Message::text(responses.next_message(calls.context.is_leader())));
        if let Some(sent) = (&mut sending).now_or_never() {
            return sent.ok();
        }
        let (options, unread) = (calls.context.options(), &calls.context.quotas().unread_response_bytes);
        let is_node_full = unread.fetch_add(bytes, Ordering::Relaxed) >= options.unread_bytes_max;
        let exceeds_limit = bytes > options.stream_unread_bytes_max || is_node_full && bytes > FAIR_SHARE_BYTES;
        let sent = if exceeds_limit { None } else { timeout(WRITE_TIMEOUT, sending).await.ok() };
        unread.fetch_sub(bytes, Ordering::Relaxed);
        sent?.ok()
    }

    /// Queues the requests of a message. An error ends the connection, and contains the close frame to send, if any.
    fn handle_message(&mut self, message: Result<Message, Error>) -> Result<(), Option<CloseFrame>> {
        let data = match message {
            Ok(message @ (Message::Text(_) | Message::Binary(_))) => message.into_data(),
            // tungstenite responds to ping and close frames itself.
            Ok(_) => return Ok(()),
            Err(Error::Capacity(_)) => {
                return Err(Some(close_frame(CloseCode::Size, &format!("a message exceeds {BODY_BYTES_MAX} bytes"))));
            }
            Err(Error::Protocol(error)) => return Err(Some(close_frame(CloseCode::Protocol, &error.to_string()))),
            Err(Error::Utf8(_)) => return Err(Some(close_frame(CloseCode::Invalid, "a message is not UTF-8"))),
            Err(_) => return Err(None),
        };
        let Ok(is_authenticated) = check_client(&self.multiplexer.calls, &self.multiplexer.client) else {
            let reason = "the token is missing or revoked: reconnect with a valid one";
            return Err(Some(close_frame(CloseCode::Policy, reason)));
        };
        let requests = message::parse_requests(&data).map_err(|error| {
            let expected = r#"expected [{"n": 1, "call": "hold", "body": {}}]"#;
            // Report only the position, because the error text could quote a hold's id, which is secret.
            let reason = format!("{expected}: error at line {}, column {}", error.line(), error.column());
            close_frame(CloseCode::Invalid, &reason)
        })?;
        self.multiplexer.enqueue(requests);
        self.is_throttled = !is_authenticated;
        Ok(())
    }
}

fn close_frame(code: CloseCode, reason: &str) -> CloseFrame {
    CloseFrame { code, reason: truncated(reason, CLOSE_REASON_BYTES_MAX).into() }
}
