//! One connection: reads requests and sends replies, strictly in order and within bounds. Requests that have come
//! together may be under way together, as [`super::pipeline`] says.
//!
//! A lock that was acquired belongs to the client once the last byte of its reply was written. If the connection breaks
//! before that, the node gives the lock up.

use std::collections::VecDeque;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use leasehold_consensus::clock::{deadline_after, time_until};
use leasehold_platform::net::Socket;
use leasehold_redis::{Decoder, ProtocolError, Reply, Request};
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::client::{AboutKeys, Answer, Client};
use super::pipeline::{Pipeline, Turn};
use super::server::RedisServer;
use super::stream::ClientStream;
use crate::accept::header_deadline::HEADERS_MAX;
use crate::accept::meter;
use crate::auth::Standing;
use crate::calls::CancelGuard;

/// If a command fails after so long, it has waited for a leader. The commands that came meanwhile then wait only
/// briefly.
const LONG_WAIT_MIN: Duration = Duration::from_secs(1);
/// A read has room for so many bytes at least.
const READ_BYTES: usize = 8 * 1024;
/// Buffers that have held more are freed when they are empty. Most connections are idle most of the time.
const IDLE_BUFFER_BYTES_MAX: usize = 64 * 1024;
/// The replies to pipelined commands are sent together. They go out once they have so many bytes,
const REPLY_BYTES_MAX: usize = 64 * 1024;
/// once the first of them is so old,
const REPLY_DELAY_MAX: Duration = Duration::from_millis(5);
/// or once they tell of so many acquired locks.
const GUARDS_MAX: usize = 64;
/// A client may end its sending side and still read. If it has gone altogether, its kernel refuses the first byte of a
/// reply within this time.
const RESET_MAX: Duration = Duration::from_millis(200);
/// After its last reply, a client may go on sending so many bytes for so long. Closing at once could take the reply
/// from it.
const LINGER_BYTES_MAX: usize = Decoder::REQUEST_BYTES_MAX;
const LINGER_MAX: Duration = Duration::from_secs(1);
/// Parsing so many bytes of a script costs about as much as a short command.
const COMMAND_BYTES: usize = 256;

/// What the decoder finds in the bytes that have come.
type Decoded = Result<Option<Request>, ProtocolError>;

pub(super) struct Connection {
    stream: Socket<ClientStream>,
    server: Arc<RedisServer>,
    decoder: Decoder,
    input: BytesMut,
    output: BytesMut,
    /// The most bytes that one of the two buffers has held. Their capacity does not tell that after bytes were taken
    /// off.
    held_most: usize,
    /// When the first reply in `output` must be sent.
    output_due: Option<Instant>,
    /// What unsent replies tell as acquired, in the order of the replies.
    guards: VecDeque<UnsentGrant>,
    /// When the request at the front of `input` must be complete.
    request_due: Option<Instant>,
    /// Bytes that an unauthenticated client has sent, and not queued for.
    unmetered: usize,
    /// The client has ended its sending side.
    sent_all: bool,
    /// The client still reads after its last byte.
    still_reads: bool,
    stop: CancellationToken,
    /// The client should go to another node. Until then it gets all answers.
    leave: CancellationToken,
}

/// A lock that belongs to the client once its reply was written.
struct UnsentGrant {
    guard: CancelGuard,
    /// Where the reply ends in `output`.
    reply_end: usize,
}

impl Connection {
    pub(super) fn new(
        stream: Socket<ClientStream>,
        server: Arc<RedisServer>,
        stop: CancellationToken,
        leave: CancellationToken,
    ) -> Self {
        Self {
            stream,
            server,
            decoder: Decoder::default(),
            input: BytesMut::new(),
            output: BytesMut::new(),
            held_most: 0,
            output_due: None,
            guards: VecDeque::new(),
            request_due: None,
            unmetered: 0,
            sent_all: false,
            still_reads: false,
            stop,
            leave,
        }
    }

    /// Serves the client until one of the two ends the connection, or the node stops. An error: the connection broke.
    pub(super) async fn run(mut self, mut client: Client) -> io::Result<()> {
        while self.answer_all(&mut client).await? {
            if self.sent_all || self.stop.is_cancelled() {
                // No further request will be answered.
                return self.stream.shutdown().await;
            }
            let waited_in_vain = client.waits_briefly && self.stream.unread()?.is_none_or(|bytes| bytes == 0);
            client.waits_briefly &= !waited_in_vain;
            let has_leader = || self.server.calls().node().leader().borrow().is_some();
            if self.leave.is_cancelled() || (waited_in_vain && !has_leader()) {
                // Another node may have a leader, and the client looks for one when it connects again.
                break;
            }
            self.read(&mut client).await?;
        }
        self.linger().await
    }

    /// Answers all requests that have come. False: the connection ends with this answer.
    async fn answer_all(&mut self, client: &mut Client) -> io::Result<bool> {
        let mut answered = false;
        let mut next = None;
        loop {
            self.decoder.limit_to_login(self.is_unauthenticated(client));
            let request = match next.take().unwrap_or_else(|| self.decoder.next(&mut self.input)) {
                Ok(Some(request)) if !self.stop.is_cancelled() => request,
                Ok(_) => {
                    let unanswered = self.input.len();
                    self.flush().await?;
                    // The flush may have read further requests.
                    if self.input.len() > unanswered && !self.stop.is_cancelled() {
                        continue;
                    }
                    break;
                }
                Err(error) => {
                    Reply::Error(error.to_string()).encode(client.protocol(), &mut self.output);
                    self.flush().await?;
                    return Ok(false);
                }
            };
            answered = true;
            if !self.input.is_empty()
                && let Some(command) = client.about_keys(&self.server, &request)
            {
                next = Some(self.answer_together(client, command).await?);
                continue;
            }
            if self.answer(client, &request).await? {
                self.flush().await?;
                return Ok(false);
            }
        }
        if self.input.is_empty() {
            self.request_due = None;
            if std::mem::take(&mut self.held_most) > IDLE_BUFFER_BYTES_MAX {
                // All replies were sent.
                (self.input, self.output) = (BytesMut::new(), BytesMut::new());
            }
        } else if answered || self.request_due.is_none() {
            let max = self.server.options().request_max;
            self.request_due =
                Some(deadline_after(if self.is_unauthenticated(client) { max.min(HEADERS_MAX) } else { max }));
        }
        Ok(true)
    }

    fn is_unauthenticated(&self, client: &Client) -> bool {
        client.standing(&self.server) == Standing::Unauthenticated
    }

    /// Answers one request. True: the connection ends with this answer.
    async fn answer(&mut self, client: &mut Client, request: &Request) -> io::Result<bool> {
        take_turns(&request.words).await;
        let server = Arc::clone(&self.server);
        let long_wait = deadline_after(LONG_WAIT_MIN);
        let answer = self.wait_for(pin!(client.answer(&server, request))).await?;
        client.waits_briefly = waits_briefly(client.waits_briefly, &answer, long_wait);
        let last = answer.last;
        self.add(client, answer).await?;
        Ok(last)
    }

    /// Answers a command and those behind it that may be under way together with it. Returns what follows them.
    async fn answer_together(&mut self, client: &mut Client, first: AboutKeys) -> io::Result<Decoded> {
        let server = Arc::clone(&self.server);
        let long_wait = deadline_after(LONG_WAIT_MIN);
        let mut briefly = client.waits_briefly;
        let next = {
            let client = &*client;
            let (mut pipeline, mut command, mut permit) = (Pipeline::default(), first, None);
            let next = loop {
                take_turns(command.words()).await;
                let is_alone = pipeline.is_empty() && self.input.is_empty();
                let (keys, turn) = (command.keys().to_vec(), if is_alone { Turn::COME } else { pipeline.next_turn() });
                pipeline.begin(keys, client.answer_about_keys(&server, command, turn, permit)).await;
                let next = self.decoder.next(&mut self.input);
                let Ok(Some(request)) = &next else { break next };
                let joins = |it: &AboutKeys| pipeline.takes(it.keys()) && !self.stop.is_cancelled();
                let joining = client.about_keys(&server, request).filter(joins);
                permit = joining.as_ref().and_then(|_| server.permit_joining());
                match joining {
                    Some(joining) if permit.is_some() => command = joining,
                    _ => break next,
                }
            };
            while let Some(answer) = self.wait_for(pin!(pipeline.next())).await? {
                briefly = waits_briefly(briefly, &answer, long_wait);
                self.add(client, answer).await?;
            }
            next
        };
        client.waits_briefly = briefly;
        Ok(next)
    }

    /// Waits for an answer. Locks of earlier replies may run out meanwhile. So their replies go out when they are due.
    async fn wait_for<T>(&mut self, mut answering: Pin<&mut impl Future<Output = T>>) -> io::Result<T> {
        if let Some(due) = self.output_due {
            match timeout_at(due, &mut answering).await {
                Ok(answer) => return Ok(answer),
                Err(_) => self.flush().await?,
            }
        }
        Ok(answering.await)
    }

    /// Adds a reply to those that are to be sent.
    async fn add(&mut self, client: &Client, Answer { reply, guard, .. }: Answer) -> io::Result<()> {
        reply.encode(client.protocol(), &mut self.output);
        self.held_most = self.held_most.max(self.output.len());
        self.guards.extend(guard.map(|guard| UnsentGrant { guard, reply_end: self.output.len() }));
        let due = *self.output_due.get_or_insert_with(|| deadline_after(REPLY_DELAY_MAX));
        let full = self.output.len() >= REPLY_BYTES_MAX || self.guards.len() >= GUARDS_MAX;
        if full || time_until(due).is_zero() {
            self.flush().await?;
        }
        Ok(())
    }

    /// Sends the replies. What they tell as acquired belongs to the client once their last byte was written.
    async fn flush(&mut self) -> io::Result<()> {
        self.output_due = None;
        let mut written = 0;
        if !self.guards.is_empty() {
            self.check_whether_all_was_sent()?;
            if self.sent_all && !self.still_reads {
                written += self.write(1).await?;
                self.check_whether_client_reads().await?;
            }
        }
        while !self.output.is_empty() {
            written += self.write(self.output.len()).await?;
            while self.guards.front().is_some_and(|grant| grant.reply_end <= written) {
                self.guards.pop_front().into_iter().for_each(|grant| grant.guard.disarm());
            }
        }
        debug_assert!(self.guards.is_empty(), "every reply was sent");
        Ok(())
    }

    /// Writes at most `bytes_max` bytes of the replies. Returns how many.
    async fn write(&mut self, bytes_max: usize) -> io::Result<usize> {
        let unread_max = self.server.options().unread_max;
        let writing = async {
            let written = self.stream.write(&self.output[..bytes_max]).await?;
            // TLS may keep back what it has taken.
            self.stream.flush().await?;
            Ok::<_, io::Error>(written)
        };
        let written = timeout(unread_max, writing).await??;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        self.output.advance(written);
        Ok(written)
    }

    /// Waits for bytes of the client and reads them, or waits for a message of its subscriptions.
    async fn read(&mut self, client: &mut Client) -> io::Result<()> {
        if !self.is_unauthenticated(client) {
            self.unmetered = 0;
        } else if self.unmetered > meter::FREE_BYTES {
            // Empty lines are no requests, and would not be throttled otherwise.
            let queued =
                self.server.calls().queue_unauthenticated(std::mem::take(&mut self.unmetered) / meter::REQUEST_BYTES);
            self.stop.run_until_cancelled(queued.wait()).await;
        }
        self.input.reserve(READ_BYTES);
        let before = self.input.len();
        let due = self.request_due;
        let read = async {
            match due {
                Some(due) => timeout_at(due, self.stream.read_buf(&mut self.input)).await?,
                None => self.stream.read_buf(&mut self.input).await,
            }
        };
        tokio::select! {
            () = self.stop.cancelled() => {}
            () = self.leave.cancelled() => {}
            read = read => self.sent_all = read? == 0,
            // It is sent before the next read.
            message = client.message() => {
                message.map_err(io::Error::other)?.encode(client.protocol(), &mut self.output);
            }
        }
        self.held_most = self.held_most.max(self.input.len());
        self.unmetered += self.input.len() - before;
        Ok(())
    }

    /// Notes whether the client has ended its sending side meanwhile, or has gone. To see that end, it reads what comes
    /// before, within the bound of a request.
    fn check_whether_all_was_sent(&mut self) -> io::Result<()> {
        while !self.sent_all {
            // This asks the kernel. The runtime knows only what it was last told.
            match self.stream.unread()? {
                Some(0) => self.sent_all = true,
                Some(_) if self.input.len() < Decoder::REQUEST_BYTES_MAX => {
                    self.input.reserve(READ_BYTES);
                    if self.stream.try_read(&mut self.input)?.is_none() {
                        return Ok(());
                    }
                }
                _ => return Ok(()),
            }
        }
        Ok(())
    }

    /// Finds out whether a client that has ended its sending side still reads. If it has gone, its kernel refuses the
    /// first byte of the replies, and the node gives up what was acquired. A client that still reads loses
    /// [`RESET_MAX`] once.
    async fn check_whether_client_reads(&mut self) -> io::Result<()> {
        match timeout(RESET_MAX, self.stream.tcp().ready(Interest::ERROR)).await {
            Ok(Ok(_)) => Err(self.stream.tcp().take_error()?.unwrap_or_else(|| io::ErrorKind::ConnectionReset.into())),
            Ok(Err(error)) => Err(error),
            Err(_) => {
                self.still_reads = true;
                Ok(())
            }
        }
    }

    /// Closes the connection so that the client can still read the last reply.
    async fn linger(mut self) -> io::Result<()> {
        self.stream.shutdown().await?;
        let drain = async {
            let mut left = LINGER_BYTES_MAX;
            loop {
                self.input.clear();
                self.input.reserve(READ_BYTES);
                let read = self.stream.read_buf(&mut self.input).await?;
                if read == 0 || read > left {
                    return Ok(());
                }
                left -= read;
            }
        };
        timeout(LINGER_MAX, drain).await.unwrap_or(Ok(()))
    }
}

/// Lets other tasks run now and then, the sooner the longer a request is. Most commands wait for something anyway, but a
/// pipeline of those that do not would keep its thread.
async fn take_turns(words: &[Bytes]) {
    for _ in 0..=words.iter().map(Bytes::len).sum::<usize>() / COMMAND_BYTES {
        tokio::task::consume_budget().await;
    }
}

/// Whether the commands after this answer wait only briefly for a leader. `before`: whether this one did.
fn waits_briefly(before: bool, answer: &Answer, long_wait: Instant) -> bool {
    match answer.carried_out {
        Some(true) => false,
        Some(false) => before || time_until(long_wait).is_zero(),
        None => before,
    }
}
