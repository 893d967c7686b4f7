//! Operations that do not wait in a queue. They are sent again, to other nodes, until there is an answer or the time is
//! up.

use std::time::Duration;

use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::operation::Operation;

use crate::clock::Moment;
use crate::error::Error;
use crate::runtime::{sleep, within};
use crate::wire::attempts::Attempts;
use crate::wire::backoff::Backoff;
use crate::wire::connection::Connection;
use crate::wire::stream::Broken;
use crate::wire::verdict::{Retry, Verdict};

/// An operation without an answer is sent again to another endpoint after this time. The time doubles with each send,
/// so that a cluster that is merely slow gets to answer.
pub(crate) const RESEND_AFTER: Duration = Duration::from_secs(1);

/// Returns the timeout of the attempt after one that a node failed after `elapsed`. A node gives up just before the
/// timeout of an attempt, so between distant sites every attempt with the first timeout could fail.
pub(crate) fn timeout_after_error(timeout: Duration, elapsed: Duration) -> Duration {
    if elapsed >= RESEND_AFTER / 2 { timeout.max(2 * RESEND_AFTER) } else { timeout }
}

/// An answer, with the time from which its spans count.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) answer: Answer,
    /// When the send that got the answer went out.
    pub(crate) sent: Moment,
}

/// The trouble that one request has met. It decides what the caller hears when the time is up.
#[derive(Debug)]
pub(crate) struct Troubles {
    pub(crate) attempts: Attempts,
    backoff: Backoff,
    last: Option<String>,
    /// The endpoint that failed last.
    pub(crate) avoid: Option<usize>,
}

impl Troubles {
    pub(crate) fn new(writes: bool) -> Self {
        Self { attempts: Attempts::new(writes), backoff: Backoff::new(), last: None, avoid: None }
    }

    /// Notes a send that failed. Returns how long to wait before the next one.
    pub(crate) fn note(&mut self, endpoint: usize, may_have_happened: bool, message: String) -> Duration {
        if may_have_happened {
            self.attempts.record_unknown(&message);
        }
        let first_here = self.avoid != Some(endpoint);
        let first_of_all = self.last.is_none();
        self.avoid = Some(endpoint);
        self.last = Some(message);
        // The first move to another node needs no pause.
        if first_of_all && first_here { Duration::ZERO } else { self.backoff.step() }
    }

    /// The same for an error that a node returned.
    pub(crate) fn note_retry(&mut self, connection: &Connection, endpoint: usize, retry: Retry) -> Duration {
        if retry.may_have_happened {
            // The node's message describes only its own attempt.
            let address = connection.endpoints.address(endpoint);
            self.attempts.record_unknown(&format!("{address} did not complete the request ({})", retry.reason));
        }
        self.note(endpoint, false, retry.message).max(retry.after)
    }

    /// Starts anew after a time without trouble.
    pub(crate) fn recovered(&mut self) {
        self.backoff.reset();
        self.avoid = None;
    }

    /// Returns the error for a caller whose time is up.
    pub(crate) fn out_of_time(&self, connection: &Connection) -> Error {
        if connection.stop.is_cancelled() && !self.attempts.is_in_doubt() {
            return Error::Closed;
        }
        let message = self.last.clone().unwrap_or_else(|| connection.endpoints.problems());
        self.attempts.exhausted(message)
    }
}

impl Connection {
    /// Sends `operation` until it is answered, and until `deadline` at most. It must be safe to send it twice.
    pub(crate) async fn call(&self, operation: Operation, deadline: Moment) -> Result<Reply, Error> {
        let writes = !matches!(
            operation,
            Operation::Get(_)
                | Operation::List(_)
                | Operation::CheckToken(_)
                | Operation::GetSession(_)
                | Operation::ListSessions(_)
        );
        let mut troubles = Troubles::new(writes);
        let mut patience = RESEND_AFTER;
        loop {
            let left = self.left_until(deadline);
            let stream = tokio::select! {
                biased;
                () = self.stop.cancelled() => return Err(troubles.out_of_time(self)),
                stream = self.endpoints.stream(troubles.avoid, left) => stream,
            };
            let Some(stream) = stream.filter(|_| !left.is_zero()) else {
                return Err(troubles.out_of_time(self));
            };
            let sent = self.clock.now();
            // The node says that it cannot do it before this client sends it elsewhere. So nothing is in doubt.
            let limit = patience.min(left);
            let answered = within(limit, stream.call(operation.clone(), millis(limit))).await;
            let pause = match answered {
                Some(Ok(Answer::Error(error))) => match Verdict::from(error) {
                    Verdict::Final(rejection) => return Err(troubles.attempts.rejected(rejection)),
                    Verdict::Again(retry) => {
                        self.endpoints.demote(stream.endpoint);
                        patience = timeout_after_error(patience, self.clock.now().since(sent));
                        troubles.note_retry(self, stream.endpoint, retry)
                    }
                },
                Some(Ok(answer)) => return Ok(Reply { answer: troubles.attempts.resolve(&operation, answer)?, sent }),
                Some(Err(broken)) => {
                    troubles.note(stream.endpoint, broken == Broken::Ended, self.broken_text(stream.endpoint))
                }
                None => {
                    self.endpoints.demote(stream.endpoint);
                    patience *= 2;
                    troubles.note(stream.endpoint, true, self.silence_text(stream.endpoint));
                    Duration::ZERO
                }
            };
            sleep(pause.min(self.left_until(deadline))).await;
        }
    }

    pub(crate) fn broken_text(&self, endpoint: usize) -> String {
        let why = self.endpoints.problem(endpoint).map_or(String::new(), |problem| format!(": {problem}"));
        format!("the connection to {} was lost{why}", self.endpoints.address(endpoint))
    }

    pub(crate) fn silence_text(&self, endpoint: usize) -> String {
        format!("timed out waiting for {}", self.endpoints.address(endpoint))
    }
}

/// Returns whole milliseconds. They are rounded up, because zero has another meaning.
pub(crate) fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX).max(1)
}
