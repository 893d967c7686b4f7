//! Serves one open WebSocket. All completed responses are sent in one message, without a batching timer.
//!
//! The connection is not read while `stream_operations_max` requests are running, or while a write is blocked. Long
//! polls have their own limit, so that they cannot hold up renewals and releases.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::http::StatusCode;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, SinkExt, StreamExt};
use leasehold_consensus::{Completion, SubmitPipeline};
use leasehold_platform::random;
use leasehold_proto::v1;
use leasehold_proto::v1::hold_response::State;
use leasehold_state_machine::{Operation as Command, truncated};
use rand::Rng;
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_util::sync::CancellationToken;

use super::message::{self, Operation, Request, ResponseBuffer};
use crate::auth::ClientContext;
use crate::calls::{CallHandler, CallTimer, CallTiming, HoldContext, end_hold_response};
use crate::error::CallError;
use crate::http::v1::body::BODY_BYTES_MAX;
use crate::http::v1::error::HttpError;
use crate::http::v1::hold::{HoldJson, ReleaseJson, result_label};
use crate::quota::SharePermit;

/// Size of the read buffer. tungstenite zeroes it before every read, so a large one is slow.
const READ_BUFFER_BYTES: usize = 2 * 1024;
/// A client that blocks a write for this long is disconnected.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client has to confirm a close. Closing the socket sooner could reset it, and discard unread responses.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// A connection may have this many unread bytes even when the node has reached `unread_bytes_max`.
const FAIR_SHARE_BYTES: usize = 64 * 1024;
/// Number of long polls on a connection above which new ones are shortened by a random amount. Otherwise thousands of
/// polls that started together would also time out and be resent together, which would delay lock handovers.
const LONG_POLL_JITTER_THRESHOLD: usize = 100;
/// Maximum length of a close reason. RFC 6455 limits the payload of a close frame to 125 bytes, of which the close code
/// takes 2.
const CLOSE_REASON_BYTES_MAX: usize = 123;

type Transport = hyper_util::rt::TokioIo<hyper::upgrade::Upgraded>;

/// A request that submits a single command. Nearly all requests do, and they need no future of their own.
struct SingleCommandRequest {
    id: u64,
    timer: CallTimer,
    /// `None` for a release.
    hold: Option<HoldContext>,
}

/// The result of a hold request that ran as a future.
struct FinishedHold {
    id: u64,
    timer: CallTimer,
    state: Result<State, CallError>,
    was_long_poll: bool,
}

enum Finished {
    Hold(FinishedHold),
    Release(Box<Completion<SingleCommandRequest>>),
}

struct WebSocketTask {
    calls: Arc<CallHandler>,
    client: ClientContext,
    /// Requests that have been read but not started.
    queued_requests: std::vec::IntoIter<Request>,
    /// Whether they count against the rate limit for unauthenticated clients.
    is_throttled: bool,
    submissions: SubmitPipeline<SingleCommandRequest>,
    futures: FuturesUnordered<BoxFuture<'static, Finished>>,
    /// Number of futures in `futures` that are long polls.
    long_poll_count: usize,
    /// Number of releases in `submissions`.
    release_count: usize,
    responses: ResponseBuffer,
}

/// Serves the connection until it fails, or until `stop` is canceled and the last response is sent.
pub(super) async fn serve(stream: Transport, calls: Arc<CallHandler>, client: ClientContext, stop: &CancellationToken) {
    let mut socket = WebSocketStream::from_raw_socket(stream, Role::Server, Some(websocket_config())).await;
    let mut task = WebSocketTask {
        queued_requests: Vec::new().into_iter(),
        is_throttled: false,
        submissions: calls.node().new_pipeline(),
        futures: FuturesUnordered::new(),
        long_poll_count: 0,
        release_count: 0,
        responses: ResponseBuffer::default(),
        calls,
        client,
    };
    let frame = task.run(&mut socket, stop).await;
    let closing = async move {
        let Some(frame) = frame else { return Ok(()) };
        socket.close(Some(frame)).await?;
        while socket.next().await.transpose()?.is_some() {}
        Ok::<(), Error>(())
    };
    // The socket is closed whether or not the client confirms.
    let (_confirmed, ()) = tokio::join!(timeout(CLOSE_TIMEOUT, closing), task.finish_releases());
}

/// Rejects a client that may not use a WebSocket, and returns whether it is authenticated. An anonymous client is
/// accepted for as long as it may have a lock to renew (M92). Each of its requests is still authorized.
pub(super) fn check_client(calls: &CallHandler, client: &ClientContext) -> Result<bool, CallError> {
    let state = calls.node().state();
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
        let mut completed: Vec<Completion<SingleCommandRequest>> = Vec::new();
        self.send_next_message(socket).await?;
        loop {
            // One reservation at a time, so that a large message cannot delay the renewals of other connections.
            while self.is_throttled && self.queued_requests.len() > 0 && self.has_capacity() && !stop.is_cancelled() {
                self.calls.reserve_unauthenticated(1).wait().await;
                self.start_queued(1);
            }
            self.start_queued(usize::MAX);
            while !self.responses.is_empty() {
                self.send_next_message(socket).await?;
            }
            if is_stopping && self.submissions.is_empty() && self.futures.is_empty() {
                return Some(close_frame(CloseCode::Away, "this node is stopping"));
            }
            tokio::select! {
                biased;
                () = self.submissions.wait_for_completions(&mut completed), if !self.submissions.is_empty() => {
                    self.release_count -= completed.iter().filter(|(request, _)| request.hold.is_none()).count();
                    completed.drain(..).for_each(|completed| self.finish_command(completed));
                }
                Some(finished) = self.futures.next(), if !self.futures.is_empty() => self.finish(finished),
                message = socket.next(), if !is_stopping && self.has_capacity() => {
                    if let Err(frame) = self.handle_message(message?) {
                        return frame;
                    }
                }
                // Last, so that requests that have already arrived get a response.
                () = &mut stopped, if !is_stopping => is_stopping = true,
            }
            // The log entry that completed a release may also have ended a long poll.
            while !self.futures.is_empty()
                && let Some(finished) = self.futures.next().now_or_never().flatten()
            {
                self.finish(finished);
            }
        }
    }

    /// Executes the releases that were read before the connection ended. An audited one continues by itself.
    async fn finish_releases(mut self) {
        self.futures.clear();
        self.long_poll_count = 0;
        let releases = self.queued_requests.by_ref().filter(|request| request.is_release() && !self.is_throttled);
        self.queued_requests = releases.collect::<Vec<_>>().into_iter();
        let mut completed = Vec::new();
        loop {
            self.start_queued(usize::MAX);
            self.futures.clear();
            if self.queued_requests.len() == 0 && self.release_count == 0 {
                return;
            }
            if !self.submissions.is_empty() {
                self.submissions.wait_for_completions(&mut completed).await;
                self.release_count -= completed.drain(..).filter(|(request, _)| request.hold.is_none()).count();
            }
        }
    }

    /// Sends the oldest batch of responses. Returns `None` if the connection is broken or the client is not reading.
    async fn send_next_message(&mut self, socket: &mut WebSocketStream<Transport>) -> Option<()> {
        let bytes = self.responses.size_bytes();
        let is_leader = self.calls.is_leader();
        let mut sending = socket.send(Message::text(self.responses.next_message(is_leader)));
        if let Some(sent) = (&mut sending).now_or_never() {
            return sent.ok();
        }
        let (options, unread) = (self.calls.options(), &self.calls.unread_response_bytes);
        let is_node_full = unread.fetch_add(bytes, Ordering::Relaxed) >= options.unread_bytes_max;
        let exceeds_limit = bytes > options.stream_unread_bytes_max || is_node_full && bytes > FAIR_SHARE_BYTES;
        let sent = if exceeds_limit { None } else { timeout(WRITE_TIMEOUT, sending).await.ok() };
        unread.fetch_sub(bytes, Ordering::Relaxed);
        sent?.ok()
    }

    fn has_capacity(&self) -> bool {
        self.submissions.len() + self.futures.len() - self.long_poll_count < self.calls.options().stream_operations_max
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
        let Ok(is_authenticated) = check_client(&self.calls, &self.client) else {
            let reason = "the token is missing or revoked: reconnect with a valid one";
            return Err(Some(close_frame(CloseCode::Policy, reason)));
        };
        let requests = message::parse_requests(&data).map_err(|error| {
            let expected = r#"expected [{"n": 1, "call": "hold", "body": {}}]"#;
            // Report only the position, because the error text could quote a hold's id, which is secret.
            let reason = format!("{expected}: error at line {}, column {}", error.line(), error.column());
            close_frame(CloseCode::Invalid, &reason)
        })?;
        debug_assert_eq!(
            self.queued_requests.len(),
            0,
            "a message is read only after all earlier requests have started"
        );
        self.queued_requests = requests.into_iter();
        self.is_throttled = !is_authenticated;
        Ok(())
    }

    fn start_queued(&mut self, count_max: usize) {
        if self.queued_requests.len() == 0 {
            return;
        }
        let time = CallTiming::start(None, self.calls.options());
        let count_left = self.queued_requests.len().saturating_sub(count_max);
        while self.queued_requests.len() > count_left
            && self.has_capacity()
            && let Some(request) = self.queued_requests.next()
        {
            let id = request.id;
            let Some((name, operation)) = request.into_operation() else {
                self.respond_to_ping(id);
                continue;
            };
            self.client.count_if_anonymous();
            let timer = CallTimer::with_start_time(time.started_at(), self.client.api, name);
            match operation {
                Ok(Operation::Hold(message)) => self.start_hold(id, timer, message, time),
                Ok(Operation::Release(message)) => match self.calls.validate_end_hold(&message, &self.client) {
                    Ok(end) => self.start_release(SingleCommandRequest { id, timer, hold: None }, end, time),
                    Err(error) => self.fail_request(id, timer, &error.into()),
                },
                Err(error) => self.fail_request(id, timer, &error),
            }
        }
    }

    /// Pings are not counted as calls, because they would hide the rate and the latency of real ones.
    fn respond_to_ping(&mut self, id: u64) {
        match self.calls.ping() {
            Ok(()) => self.responses.push(id, StatusCode::OK, &serde_json::Map::new()),
            Err(error) => self.responses.push_error(id, &error.into()),
        }
    }

    fn start_release(&mut self, request: SingleCommandRequest, end: Command, time: CallTiming) {
        if !self.calls.may_override_owner(&self.client, &end) {
            self.release_count += 1;
            return self.submissions.submit(request, self.client.principal, end, time.deadline());
        }
        let submitted = self.calls.spawn_audited(self.client, end, time.deadline());
        self.futures.push(Box::pin(async move { Finished::Release(Box::new((request, submitted.await))) }));
    }

    fn start_hold(&mut self, id: u64, timer: CallTimer, mut message: v1::HoldRequest, time: CallTiming) {
        if self.long_poll_count > LONG_POLL_JITTER_THRESHOLD {
            message.wait_ms = message.wait_ms.map(|wait_ms| wait_ms - random::rng().random_range(0..=wait_ms / 2));
        }
        let validated = self.admit_long_poll(&mut message).and_then(|share| {
            let was_long_poll = message.wait_ms() > 0;
            Ok((share, was_long_poll, self.calls.validate_hold(message, &self.client)?))
        });
        let (share, was_long_poll, hold) = match validated {
            Ok(validated) => validated,
            Err(error) => return self.fail_request(id, timer, &error.into()),
        };
        if hold.is_single_command() {
            let (operation, pending) = hold.into_command();
            let command = SingleCommandRequest { id, timer, hold: Some(pending) };
            return self.submissions.submit(command, self.client.principal, operation, time.deadline());
        }
        self.long_poll_count += usize::from(was_long_poll);
        let (calls, client) = (Arc::clone(&self.calls), self.client);
        self.futures.push(Box::pin(async move {
            let _share = share;
            Finished::Hold(FinishedHold { id, timer, state: calls.run_hold(hold, time, client).await, was_long_poll })
        }));
    }

    /// Applies the limits on long polls. At a limit, a waiter's request is rejected, whereas a holder's renewal is
    /// changed to return without waiting.
    fn admit_long_poll(&self, message: &mut v1::HoldRequest) -> Result<Option<SharePermit>, CallError> {
        if message.wait_ms() == 0 {
            return Ok(None);
        }
        // Allow twice the limit, because a client resends an overdue request while the original is still waiting.
        let max = self.calls.options().stream_waits_max;
        let has_capacity = self.long_poll_count < max.saturating_mul(2);
        if message.token == 0 {
            let limit_error = CallError::LimitReached { limit: "stream_waits_max", max };
            return if has_capacity { Ok(None) } else { Err(limit_error) };
        }
        let quota_class = self.calls.quota_class(self.client.principal);
        let share = self.calls.quotas.wait_shares.try_acquire(quota_class).ok().filter(|_| has_capacity);
        if share.is_none() {
            message.wait_ms = Some(0);
        }
        Ok(share)
    }

    fn finish(&mut self, finished: Finished) {
        match finished {
            Finished::Hold(hold) => self.finish_hold(hold),
            Finished::Release(completed) => self.finish_command(*completed),
        }
    }

    fn finish_command(&mut self, (request, submitted): Completion<SingleCommandRequest>) {
        let SingleCommandRequest { id, timer, hold } = request;
        if let Some(hold) = hold {
            if hold.may_be_anonymous(&submitted, &self.client) {
                let (calls, client) = (Arc::clone(&self.calls), self.client);
                return self.futures.push(Box::pin(async move {
                    let time = CallTiming::start(None, calls.options());
                    let renewed = calls.renew_anonymous_hold(&hold, submitted, time, &client).await;
                    let state = calls.hold_state(&hold, renewed, &client);
                    Finished::Hold(FinishedHold { id, timer, state, was_long_poll: false })
                }));
            }
            let state = self.calls.hold_state(&hold, submitted, &self.client);
            return self.finish_hold(FinishedHold { id, timer, state, was_long_poll: false });
        }
        match end_hold_response(submitted) {
            Ok(ended) => {
                timer.finish_with_label("ok");
                self.responses.push(id, StatusCode::OK, &ReleaseJson::from(ended));
            }
            Err(error) => self.fail_request(id, timer, &error.into()),
        }
    }

    fn finish_hold(&mut self, FinishedHold { id, timer, state, was_long_poll }: FinishedHold) {
        self.long_poll_count -= usize::from(was_long_poll);
        match state {
            Ok(state) => {
                timer.finish_with_label(result_label(&state));
                self.responses.push(id, StatusCode::OK, &HoldJson::from(&state));
            }
            Err(error) => self.fail_request(id, timer, &error.into()),
        }
    }

    fn fail_request(&mut self, id: u64, call: CallTimer, error: &HttpError) {
        error.record_failure(call, &self.client);
        self.responses.push_error(id, error);
    }
}

fn close_frame(code: CloseCode, reason: &str) -> CloseFrame {
    CloseFrame { code, reason: truncated(reason, CLOSE_REASON_BYTES_MAX).into() }
}
