//! Serves one open WebSocket. Whatever has finished is sent in one message, with no timer.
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
use leasehold_consensus::{Settled, Submissions};
use leasehold_platform::random;
use leasehold_proto::v1;
use leasehold_proto::v1::hold_response::State;
use rand::Rng;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_util::sync::CancellationToken;

use super::message::{self, Operation, Request, Responses};
use crate::auth::Caller;
use crate::calls::{Call, CallTime, Calls, PendingHold, end_hold_response};
use crate::error::CallError;
use crate::http::v1::body::BODY_BYTES_MAX;
use crate::http::v1::error::HttpError;
use crate::http::v1::hold::{HoldJson, ReleasedJson, result};
use crate::quota::Share;

/// tungstenite clears this buffer before every read, so a large one is slow.
const READ_BUFFER_BYTES: usize = 2 * 1024;
/// A client that blocks a write for this long is disconnected.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client has to confirm a close. Closing the socket sooner could reset it, and discard unread responses.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// A connection may have this much unread even when the node has reached `unread_bytes_max`.
const UNREAD_BYTES_MIN: usize = 64 * 1024;
/// Further long polls end after a random part of their time. Otherwise thousands that started together would also be
/// repeated together, and delay handovers.
const UNSPREAD_LONG_POLLS_MAX: usize = 100;
/// RFC 6455 limits the payload of a close frame, which starts with the code, to 125 bytes.
const REASON_BYTES_MAX: usize = 123;

/// A request that is one command. Nearly all are, and they need no future of their own.
struct Command {
    n: u64,
    call: Call,
    /// None for a release.
    hold: Option<PendingHold>,
}

/// A hold request that needed a future.
struct Finished {
    n: u64,
    call: Call,
    state: Result<State, CallError>,
    was_long_poll: bool,
}

struct Task {
    calls: Arc<Calls>,
    caller: Caller,
    leader: watch::Receiver<Option<u64>>,
    /// Requests that were read and have not started.
    queued: std::vec::IntoIter<Request>,
    commands: Submissions<Command>,
    running: FuturesUnordered<BoxFuture<'static, Finished>>,
    /// How many of `running` are long polls.
    long_polls: usize,
    responses: Responses,
}

/// Serves the connection until it breaks, or until `stop` and the last response.
pub(super) async fn serve<S>(stream: S, calls: Arc<Calls>, caller: Caller, stop: &CancellationToken)
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut socket = WebSocketStream::from_raw_socket(stream, Role::Server, Some(config())).await;
    let mut task = Task {
        leader: calls.node().leader(),
        queued: Vec::new().into_iter(),
        commands: calls.node().submissions(),
        running: FuturesUnordered::new(),
        long_polls: 0,
        responses: Responses::default(),
        calls,
        caller,
    };
    let Some(frame) = task.run(&mut socket, stop).await else { return };
    drop(task);
    let closing = async {
        socket.close(Some(frame)).await?;
        while socket.next().await.transpose()?.is_some() {}
        Ok::<(), Error>(())
    };
    // The socket is closed in any case.
    let _confirmed = timeout(CLOSE_TIMEOUT, closing).await;
}

pub(super) fn config() -> WebSocketConfig {
    WebSocketConfig::default()
        .read_buffer_size(READ_BUFFER_BYTES)
        .max_write_buffer_size(4 << 20)
        .max_message_size(Some(BODY_BYTES_MAX))
        .max_frame_size(Some(BODY_BYTES_MAX))
}

impl Task {
    /// Returns why this node closes the connection, or None if it is broken.
    async fn run<S>(&mut self, socket: &mut WebSocketStream<S>, stop: &CancellationToken) -> Option<CloseFrame>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let (mut stopped, mut is_stopping) = (pin!(stop.cancelled()), false);
        let mut settled = Vec::new();
        self.send(socket).await?;
        loop {
            self.start_queued();
            while !self.responses.is_empty() {
                self.send(socket).await?;
            }
            if is_stopping && self.commands.is_empty() && self.running.is_empty() {
                return Some(close(CloseCode::Away, "this node is stopping"));
            }
            tokio::select! {
                biased;
                () = self.commands.settle(&mut settled), if !self.commands.is_empty() => {
                    settled.drain(..).for_each(|settled| self.finish_command(settled));
                }
                Some(finished) = self.running.next(), if !self.running.is_empty() => self.finish(finished),
                () = &mut stopped, if !is_stopping => is_stopping = true,
                message = socket.next(), if !is_stopping && self.has_room() => {
                    if let Err(frame) = self.receive(message?) {
                        return frame;
                    }
                }
            }
            // The entry that completed a release may also have ended a long poll.
            while !self.running.is_empty()
                && let Some(finished) = self.running.next().now_or_never().flatten()
            {
                self.finish(finished);
            }
        }
    }

    /// Sends one message. None: the connection is broken, or its client does not read.
    async fn send<S>(&mut self, socket: &mut WebSocketStream<S>) -> Option<()>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let bytes = self.responses.bytes();
        let is_leader = *self.leader.borrow() == Some(self.calls.node().id());
        let mut sending = socket.send(Message::text(self.responses.next_message(is_leader)));
        if let Some(sent) = (&mut sending).now_or_never() {
            return sent.ok();
        }
        let (options, unread) = (self.calls.options(), &self.calls.unread_bytes);
        let is_node_full = unread.fetch_add(bytes, Ordering::Relaxed) >= options.unread_bytes_max;
        let is_too_much = bytes > options.stream_unread_bytes_max || is_node_full && bytes > UNREAD_BYTES_MIN;
        let sent = if is_too_much { None } else { timeout(WRITE_TIMEOUT, sending).await.ok() };
        unread.fetch_sub(bytes, Ordering::Relaxed);
        sent?.ok()
    }

    fn has_room(&self) -> bool {
        self.commands.len() + self.running.len() - self.long_polls < self.calls.options().stream_operations_max
    }

    /// Queues the requests of a message. An error ends the connection, as in [`Self::run`].
    fn receive(&mut self, message: Result<Message, Error>) -> Result<(), Option<CloseFrame>> {
        let data = match message {
            Ok(message @ (Message::Text(_) | Message::Binary(_))) => message.into_data(),
            // tungstenite responds to pings and to a close.
            Ok(_) => return Ok(()),
            Err(Error::Capacity(_)) => {
                return Err(Some(close(CloseCode::Size, &format!("a message exceeds {BODY_BYTES_MAX} bytes"))));
            }
            Err(Error::Protocol(error)) => return Err(Some(close(CloseCode::Protocol, &error.to_string()))),
            Err(Error::Utf8(_)) => return Err(Some(close(CloseCode::Invalid, "a message is not UTF-8"))),
            Err(_) => return Err(None),
        };
        if self.caller.check_known(&self.calls.node().state()).is_err() {
            return Err(Some(close(CloseCode::Policy, "the token is missing or revoked: reconnect with a valid one")));
        }
        let requests = message::parse(&data).map_err(|error| {
            let expected = r#"expected [{"n": 1, "call": "hold", "body": {}}]"#;
            // The text of the error could quote a hold's id, which is a secret.
            close(CloseCode::Invalid, &format!("{expected}: error at line {}, column {}", error.line(), error.column()))
        })?;
        debug_assert_eq!(self.queued.len(), 0, "a message is read only after all earlier requests have started");
        self.queued = requests.into_iter();
        Ok(())
    }

    fn start_queued(&mut self) {
        if self.queued.len() == 0 {
            return;
        }
        let time = CallTime::begin(None, self.calls.options());
        while self.has_room()
            && let Some(request) = self.queued.next()
        {
            self.caller.count();
            let n = request.n;
            let (name, operation) = request.read();
            let call = Call::begun_at(time.begun(), self.caller.door, name);
            match operation {
                Ok(Operation::Hold(message)) => self.start_hold(n, call, message, time),
                Ok(Operation::Release(message)) => match self.calls.check_end_hold(&message, &self.caller) {
                    Ok(end) => {
                        let command = Command { n, call, hold: None };
                        self.commands.submit(command, self.caller.principal, end, time.deadline());
                    }
                    Err(error) => self.fail(n, call, &error.into()),
                },
                Err(error) => self.fail(n, call, &error),
            }
        }
    }

    fn start_hold(&mut self, n: u64, call: Call, mut message: v1::HoldRequest, time: CallTime) {
        if self.long_polls > UNSPREAD_LONG_POLLS_MAX {
            message.wait_ms = message.wait_ms.map(|wait_ms| wait_ms - random::rng().random_range(0..=wait_ms / 2));
        }
        let checked = self.admit_long_poll(&mut message).and_then(|share| {
            let was_long_poll = message.wait_ms() > 0;
            Ok((share, was_long_poll, self.calls.check_hold(message, &self.caller)?))
        });
        let (share, was_long_poll, hold) = match checked {
            Ok(checked) => checked,
            Err(error) => return self.fail(n, call, &error.into()),
        };
        if hold.is_one_command() {
            let (operation, pending) = hold.into_command();
            let command = Command { n, call, hold: Some(pending) };
            return self.commands.submit(command, self.caller.principal, operation, time.deadline());
        }
        self.long_polls += usize::from(was_long_poll);
        let (calls, caller) = (Arc::clone(&self.calls), self.caller);
        self.running.push(Box::pin(async move {
            let _share = share;
            Finished { n, call, state: calls.run_hold(hold, time, caller).await, was_long_poll }
        }));
    }

    /// Applies the limits on long polls. A holder's renewal is never rejected: beyond a limit, it just does not wait.
    fn admit_long_poll(&self, message: &mut v1::HoldRequest) -> Result<Option<Share>, CallError> {
        if message.wait_ms() == 0 {
            return Ok(None);
        }
        // A late request is repeated while the earlier one still waits.
        let max = self.calls.options().stream_waits_max;
        let has_room = self.long_polls < max.saturating_mul(2);
        if message.token == 0 {
            return if has_room { Ok(None) } else { Err(CallError::LimitReached { limit: "stream_waits_max", max }) };
        }
        let standing = self.calls.standing(self.caller.principal);
        let share = self.calls.quotas.waits.take(standing).ok().filter(|_| has_room);
        if share.is_none() {
            message.wait_ms = Some(0);
        }
        Ok(share)
    }

    fn finish_command(&mut self, (Command { n, call, hold }, submitted): Settled<Command>) {
        if let Some(hold) = hold {
            let state = self.calls.hold_state(&hold, submitted, &self.caller);
            return self.finish(Finished { n, call, state, was_long_poll: false });
        }
        match end_hold_response(submitted) {
            Ok(ended) => {
                call.end("ok");
                self.responses.push(n, StatusCode::OK, &ReleasedJson::from(ended));
            }
            Err(error) => self.fail(n, call, &error.into()),
        }
    }

    fn finish(&mut self, Finished { n, call, state, was_long_poll }: Finished) {
        self.long_polls -= usize::from(was_long_poll);
        match state {
            Ok(state) => {
                call.end(result(&state));
                self.responses.push(n, StatusCode::OK, &HoldJson::from(&state));
            }
            Err(error) => self.fail(n, call, &error.into()),
        }
    }

    fn fail(&mut self, n: u64, call: Call, error: &HttpError) {
        error.count(call, &self.caller);
        self.responses.push_error(n, error);
    }
}

fn close(code: CloseCode, reason: &str) -> CloseFrame {
    let fits = reason.char_indices().take_while(|(at, character)| at + character.len_utf8() <= REASON_BYTES_MAX);
    CloseFrame { code, reason: fits.map(|(_, character)| character).collect::<String>().into() }
}
