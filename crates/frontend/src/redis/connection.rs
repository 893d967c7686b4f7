//! Serves one connection. Requests are read and replied to strictly in order, with bounded buffers. Requests that
//! arrive together may run concurrently, as described in [`super::pipeline`].
//!
//! An acquired lock belongs to the client once the last byte of its reply has been written. If the connection fails
//! before that, the node releases the lock.

use std::collections::VecDeque;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use leasehold_consensus::clock::{deadline_after, time_until};
use leasehold_platform::net::Socket;
use leasehold_redis_semantics::{Decoder, ProtocolError, Reply, Request};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::client::{CommandResponse, PipelinedCommand, RedisClient};
use super::drain::{ConnectionDrain, DrainAction, TRY_AGAIN_MESSAGE};
use super::pipeline::{Pipeline, Turn};
use super::server::RedisServer;
use super::stream::ClientStream;
use crate::accept::header_deadline::HEADER_TIMEOUT;
use crate::accept::read_throttle;
use crate::auth::QuotaClass;
use crate::calls::locks::CancelGuard;

/// A command that fails after this long is assumed to have waited for a leader. Commands that arrived in the meantime
/// then fail fast.
const FAIL_FAST_THRESHOLD: Duration = Duration::from_secs(1);
/// Minimum free space in the input buffer before each read.
const READ_BUFFER_BYTES: usize = 8 * 1024;
/// Buffers that grew beyond this size are freed once they are empty, because most connections are idle most of the
/// time.
const IDLE_BUFFER_BYTES_MAX: usize = 64 * 1024;
/// Replies to pipelined commands are batched, and flushed once they reach this size.
const FLUSH_THRESHOLD_BYTES: usize = 64 * 1024;
/// Batched replies are flushed once the oldest has waited this long.
const REPLY_DELAY_MAX: Duration = Duration::from_millis(5);
/// Batched replies are flushed once this many of them report a grant.
const UNSENT_GRANTS_MAX: usize = 64;
/// How long to wait for a TCP reset after sending the first reply byte to a half-closed connection. A reset means that
/// the client has fully closed it and is no longer reading.
const TCP_RESET_TIMEOUT: Duration = Duration::from_millis(200);
/// After the last reply, up to this many bytes are drained for up to `LINGER_TIMEOUT`. Closing immediately could reset
/// the connection and discard the reply.
const LINGER_BYTES_MAX: usize = Decoder::REQUEST_BYTES_MAX;
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of request bytes that consume one unit of Tokio's cooperative budget. Parsing this much of a script costs
/// about as much as a short command.
const BYTES_PER_COOP_UNIT: usize = 256;

/// A request that has been decoded but not handled, if any.
type NextRequest = Option<Result<Request, ProtocolError>>;

pub(super) struct RedisConnection {
    stream: Socket<ClientStream>,
    server: Arc<RedisServer>,
    decoder: Decoder,
    input: BytesMut,
    output: BytesMut,
    /// The peak length of either buffer. Capacity does not reflect this once bytes have been consumed from the front.
    peak_buffer_bytes: usize,
    /// Deadline for sending the first reply in `output`.
    flush_deadline: Option<Instant>,
    /// The grants reported by unsent replies, in reply order.
    unsent_grants: VecDeque<UnsentGrant>,
    /// Deadline for receiving the rest of the request at the front of `input`.
    request_deadline: Option<Instant>,
    /// Bytes received from an unauthenticated client that have not been charged to the throttle yet.
    uncharged_bytes: usize,
    /// Whether the client has shut down its write side.
    is_half_closed: bool,
    /// Whether the client is known to still be reading after its half-close.
    is_client_reading: bool,
    /// Whether a command has failed since the last read.
    has_failed_command: bool,
    drain: ConnectionDrain,
    /// A child of the server's token, so canceling it closes only this connection.
    stop: CancellationToken,
    /// Canceled when the client should move to another node. Requests already received still get their replies.
    disconnect_token: CancellationToken,
}

/// A grant that belongs to the client only once its reply has been written.
struct UnsentGrant {
    guard: CancelGuard,
    /// The offset in `output` at which the reply ends.
    reply_end: usize,
}

impl RedisConnection {
    pub(super) fn new(
        stream: Socket<ClientStream>,
        server: Arc<RedisServer>,
        stop: CancellationToken,
        disconnect_token: CancellationToken,
    ) -> Self {
        Self {
            stream,
            server,
            decoder: Decoder::default(),
            input: BytesMut::new(),
            output: BytesMut::new(),
            peak_buffer_bytes: 0,
            flush_deadline: None,
            unsent_grants: VecDeque::new(),
            request_deadline: None,
            uncharged_bytes: 0,
            is_half_closed: false,
            is_client_reading: false,
            has_failed_command: false,
            drain: ConnectionDrain::default(),
            stop,
            disconnect_token,
        }
    }

    /// Serves the client until either side closes the connection or the node stops. Returns an error if the connection
    /// fails.
    pub(super) async fn run(mut self, mut client: RedisClient) -> io::Result<()> {
        while self.handle_buffered_requests(&mut client).await? {
            if self.is_half_closed || self.stop.is_cancelled() {
                // This also reads the requests that have arrived in the meantime.
                self.detect_half_close()?;
                if self.input.is_empty() {
                    return self.stream.shutdown().await;
                }
                Box::pin(self.handle_buffered_requests(&mut client)).await?;
                break;
            }
            let leader_wait_failed = client.is_failing_fast && self.stream.peek_len()?.is_none_or(|bytes| bytes == 0);
            client.is_failing_fast &= !leader_wait_failed;
            let has_leader = || self.server.call_context.node().watch_leader().borrow().is_some();
            let is_lagging =
                std::mem::take(&mut self.has_failed_command) && self.server.call_context.health().is_lagging();
            if self.disconnect_token.is_cancelled() || is_lagging || (leader_wait_failed && !has_leader()) {
                // Disconnect, so that the client can reconnect to a node that can serve it.
                break;
            }
            self.read(&mut client).await?;
        }
        self.linger().await
    }

    /// Handles all buffered requests. Returns false if the connection must close after these replies.
    async fn handle_buffered_requests(&mut self, client: &mut RedisClient) -> io::Result<bool> {
        let mut has_handled_request = false;
        let mut next = None;
        let mut busy_guard = self.server.drain.track_commands(client.library);
        loop {
            self.decoder.set_unauthenticated(self.is_unauthenticated(client));
            let request = match next.take().or_else(|| self.decoder.next(&mut self.input).transpose()) {
                Some(Ok(request)) => request,
                None => {
                    let buffered_bytes = self.input.len();
                    self.flush().await?;
                    // The flush may have read further requests.
                    if self.input.len() > buffered_bytes && !self.stop.is_cancelled() {
                        continue;
                    }
                    break;
                }
                Some(Err(error)) => {
                    client.report_protocol_error(&self.server, &error);
                    Reply::Error(error.to_string()).encode(client.protocol, &mut self.output);
                    self.flush().await?;
                    return Ok(false);
                }
            };
            has_handled_request = true;
            if let Some(action) = self.drain.record_request(&self.server.drain, client.library, &request) {
                self.flush().await?;
                drop(busy_guard.take());
                match action {
                    DrainAction::Execute => {}
                    DrainAction::TryAgain => {
                        self.buffer_reply(client, Reply::Error(TRY_AGAIN_MESSAGE.into()).into()).await?;
                        continue;
                    }
                    DrainAction::Disconnect => {
                        self.server.drain.wait_until_redirected().await;
                        return Ok(false);
                    }
                }
            }
            if !self.input.is_empty()
                && let Some(command) = client.to_pipelined_command(&self.server, &request)
            {
                next = self.handle_pipeline(client, command).await?;
                continue;
            }
            if self.handle_request(client, &request).await? {
                self.flush().await?;
                return Ok(false);
            }
        }
        if self.input.is_empty() {
            self.request_deadline = None;
            if std::mem::take(&mut self.peak_buffer_bytes) > IDLE_BUFFER_BYTES_MAX {
                // All replies have been sent, so both buffers are empty.
                (self.input, self.output) = (BytesMut::new(), BytesMut::new());
            }
        } else if has_handled_request || self.request_deadline.is_none() {
            let max = self.server.options().request_timeout;
            self.request_deadline =
                Some(deadline_after(if self.is_unauthenticated(client) { max.min(HEADER_TIMEOUT) } else { max }));
        }
        Ok(true)
    }

    fn is_unauthenticated(&self, client: &RedisClient) -> bool {
        client.quota_class(&self.server) == QuotaClass::Unauthenticated
    }

    /// Handles one request. Returns true if the connection must close after the reply.
    async fn handle_request(&mut self, client: &mut RedisClient, request: &Request) -> io::Result<bool> {
        consume_coop_budget(&request.argv).await;
        let server = Arc::clone(&self.server);
        let fail_fast_after = deadline_after(FAIL_FAST_THRESHOLD);
        let response = self.flush_while_waiting(pin!(client.handle_request(&server, request))).await?;
        client.is_failing_fast = should_fail_fast(client.is_failing_fast, &response, fail_fast_after);
        let closes_connection = response.closes_connection;
        self.buffer_reply(client, response).await?;
        Ok(closes_connection)
    }

    /// Handles `first` and the following commands that can run concurrently with it. Returns the request that
    /// follows them, if it was complete when they started. Flushing their replies may buffer further requests.
    async fn handle_pipeline(&mut self, client: &mut RedisClient, first: PipelinedCommand) -> io::Result<NextRequest> {
        let server = Arc::clone(&self.server);
        let fail_fast_after = deadline_after(FAIL_FAST_THRESHOLD);
        let mut is_failing_fast = client.is_failing_fast;
        let next = {
            let client = &*client;
            let (mut pipeline, mut command, mut permit) = (Pipeline::default(), first, None);
            let next = loop {
                consume_coop_budget(&command.argv).await;
                let is_alone = pipeline.is_empty() && self.input.is_empty();
                let (keys, turn) =
                    (command.keys().to_vec(), if is_alone { Turn::IMMEDIATE } else { pipeline.next_turn() });
                pipeline.start(keys, client.handle_pipelined_command(&server, command, turn, permit)).await;
                let next = self.decoder.next(&mut self.input);
                let Ok(Some(request)) = &next else { break next };
                let can_admit =
                    |candidate: &PipelinedCommand| pipeline.can_admit(candidate.keys()) && !server.drain.is_active();
                let admitted = client.to_pipelined_command(&server, request).filter(can_admit);
                permit = admitted.as_ref().and_then(|_| server.try_acquire_pipeline_permit());
                match admitted {
                    Some(admitted) if permit.is_some() => command = admitted,
                    _ => break next,
                }
            };
            while let Some(response) = self.flush_while_waiting(pin!(pipeline.next())).await? {
                is_failing_fast = should_fail_fast(is_failing_fast, &response, fail_fast_after);
                self.buffer_reply(client, response).await?;
            }
            next
        };
        client.is_failing_fast = is_failing_fast;
        Ok(next.transpose())
    }

    /// Awaits `future`, flushing buffered replies if their deadline passes first. Otherwise the locks that they report
    /// could expire before the client receives them.
    async fn flush_while_waiting<T>(&mut self, mut future: Pin<&mut impl Future<Output = T>>) -> io::Result<T> {
        if let Some(deadline) = self.flush_deadline {
            match timeout_at(deadline, &mut future).await {
                Ok(response) => return Ok(response),
                Err(_) => self.flush().await?,
            }
        }
        Ok(future.await)
    }

    /// Buffers a reply, and flushes if a batching limit is reached.
    async fn buffer_reply(&mut self, client: &RedisClient, response: CommandResponse) -> io::Result<()> {
        let CommandResponse { reply, cancel_guard, was_executed, .. } = response;
        self.has_failed_command |= was_executed == Some(false);
        if was_executed.is_some() {
            self.drain.record_lock_use(&self.server.drain, client.library);
        }
        reply.encode(client.protocol, &mut self.output);
        self.peak_buffer_bytes = self.peak_buffer_bytes.max(self.output.len());
        self.unsent_grants
            .extend(cancel_guard.map(|cancel_guard| UnsentGrant { guard: cancel_guard, reply_end: self.output.len() }));
        let deadline = *self.flush_deadline.get_or_insert_with(|| deadline_after(REPLY_DELAY_MAX));
        let full = self.output.len() >= FLUSH_THRESHOLD_BYTES || self.unsent_grants.len() >= UNSENT_GRANTS_MAX;
        if full || time_until(deadline).is_zero() {
            self.flush().await?;
        }
        Ok(())
    }

    /// Sends the buffered replies, disarming each grant's guard once the last byte of its reply is written.
    async fn flush(&mut self) -> io::Result<()> {
        self.flush_deadline = None;
        let mut written = 0;
        if !self.unsent_grants.is_empty() {
            self.detect_half_close()?;
            if self.is_half_closed && !self.is_client_reading {
                written += self.write(1).await?;
                self.wait_for_reset().await?;
            }
        }
        while !self.output.is_empty() {
            written += self.write(self.output.len()).await?;
            while self.unsent_grants.front().is_some_and(|grant| grant.reply_end <= written) {
                self.unsent_grants.pop_front().into_iter().for_each(|grant| grant.guard.disarm());
            }
        }
        debug_assert!(self.unsent_grants.is_empty(), "every reply was sent");
        Ok(())
    }

    /// Writes at most `bytes_max` bytes of buffered replies and returns the number written.
    async fn write(&mut self, bytes_max: usize) -> io::Result<usize> {
        let write_timeout = self.server.options().write_timeout;
        let writing = async {
            let written = self.stream.write(&self.output[..bytes_max]).await?;
            // TLS may buffer the data internally.
            self.stream.flush().await?;
            Ok::<_, io::Error>(written)
        };
        let written = timeout(write_timeout, writing).await??;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        self.output.advance(written);
        Ok(written)
    }

    /// Waits until input or a subscription message arrives, and buffers it.
    async fn read(&mut self, client: &mut RedisClient) -> io::Result<()> {
        if !self.is_unauthenticated(client) {
            self.uncharged_bytes = 0;
        } else if self.uncharged_bytes > read_throttle::UNTHROTTLED_BYTES {
            // Throttle by bytes too. Empty lines are not requests, so they would otherwise escape throttling.
            let requests = std::mem::take(&mut self.uncharged_bytes) / read_throttle::BYTES_PER_REQUEST;
            let reservation = self.server.call_context.reserve_unauthenticated(requests);
            self.stop.run_until_cancelled(reservation.wait()).await;
        }
        self.input.reserve(READ_BUFFER_BYTES);
        let before = self.input.len();
        let deadline = self.request_deadline;
        let read = async {
            match deadline {
                Some(deadline) => timeout_at(deadline, self.stream.read_buf(&mut self.input)).await?,
                None => self.stream.read_buf(&mut self.input).await,
            }
        };
        tokio::select! {
            () = self.stop.cancelled() => {}
            () = self.disconnect_token.cancelled() => {}
            () = self.drain.wait_until_idle(&self.server.drain) => self.stop.cancel(),
            read = read => self.is_half_closed = read? == 0,
            // The message is flushed before the next read.
            message = client.next_message() => {
                message.map_err(io::Error::other)?.encode(client.protocol, &mut self.output);
            }
        }
        self.peak_buffer_bytes = self.peak_buffer_bytes.max(self.input.len());
        self.uncharged_bytes += self.input.len() - before;
        Ok(())
    }

    /// Checks whether the client has half-closed or closed the connection. To reach EOF, this reads ahead by up to the
    /// maximum request size.
    fn detect_half_close(&mut self) -> io::Result<()> {
        while !self.is_half_closed {
            // Query the kernel directly, because the runtime's readiness state may be stale.
            match self.stream.peek_len()? {
                Some(0) => self.is_half_closed = true,
                Some(_) if self.input.len() < Decoder::REQUEST_BYTES_MAX => {
                    self.input.reserve(READ_BUFFER_BYTES);
                    if self.stream.try_read(&mut self.input)?.is_none() {
                        return Ok(());
                    }
                }
                _ => return Ok(()),
            }
        }
        Ok(())
    }

    /// Checks whether a half-closed client is still reading. If it has disconnected, the first reply byte triggers a
    /// reset, and the node releases the undelivered grants. A client that is still reading is delayed once by
    /// [`TCP_RESET_TIMEOUT`].
    async fn wait_for_reset(&mut self) -> io::Result<()> {
        match timeout(TCP_RESET_TIMEOUT, self.stream.transport().wait_for_error()).await {
            Ok(error) => Err(error),
            Err(_) => {
                self.is_client_reading = true;
                Ok(())
            }
        }
    }

    /// Closes the connection gracefully, so that the client can still read the last reply.
    async fn linger(mut self) -> io::Result<()> {
        self.stream.shutdown().await?;
        let drain = async {
            let mut remaining = LINGER_BYTES_MAX;
            loop {
                self.input.clear();
                self.input.reserve(READ_BUFFER_BYTES);
                let read = self.stream.read_buf(&mut self.input).await?;
                if read == 0 || read > remaining {
                    return Ok(());
                }
                remaining -= read;
            }
        };
        timeout(LINGER_TIMEOUT, drain).await.unwrap_or(Ok(()))
    }
}

/// Consumes Tokio's cooperative budget in proportion to the request size. Most commands yield anyway, but a pipeline of
/// commands that do not would monopolize the worker thread.
async fn consume_coop_budget(words: &[Bytes]) {
    for _ in 0..=words.iter().map(Bytes::len).sum::<usize>() / BYTES_PER_COOP_UNIT {
        tokio::task::consume_budget().await;
    }
}

/// Returns whether the commands after this response should fail fast if there is no leader.
fn should_fail_fast(was_failing_fast: bool, response: &CommandResponse, fail_fast_after: Instant) -> bool {
    match response.was_executed {
        Some(true) => false,
        Some(false) => was_failing_fast || time_until(fail_fast_after).is_zero(),
        None => was_failing_fast,
    }
}
