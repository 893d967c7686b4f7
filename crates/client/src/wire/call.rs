//! Operations that do not wait in a queue. They are sent again, to other nodes, until there is an answer or the time is
//! up.

use std::time::Duration;

use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::operation::Operation;

use crate::clock::Moment;
use crate::error::{Error, Verdict};
use crate::runtime::{sleep, within};
use crate::wire::backoff::Backoff;
use crate::wire::connection::Connection;
use crate::wire::stream::Broken;

/// An operation without an answer is sent again to another endpoint after this time. The time doubles with each send,
/// so that a cluster that is merely slow gets to answer.
pub(crate) const RESEND_AFTER: Duration = Duration::from_secs(1);

/// An answer, with the time from which its spans count.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) answer: Answer,
    /// When the send that got the answer went out.
    pub(crate) sent: Moment,
    /// Whether an earlier send may have had an effect that this client does not know of.
    pub(crate) earlier_in_doubt: bool,
}

/// The trouble that one request has met. It decides what the caller hears when the time is up.
#[derive(Debug)]
pub(crate) struct Troubles {
    /// Whether a send without an answer may have changed something.
    pub(crate) in_doubt: bool,
    /// Whether the request changes anything. If not, a send without an answer does no harm.
    writes: bool,
    backoff: Backoff,
    last: Option<String>,
    /// The endpoint that failed last.
    pub(crate) avoid: Option<usize>,
}

impl Troubles {
    pub(crate) fn new(writes: bool) -> Self {
        Self { in_doubt: false, writes, backoff: Backoff::new(), last: None, avoid: None }
    }

    /// Notes a send that failed. Returns how long to wait before the next one.
    pub(crate) fn note(&mut self, endpoint: usize, may_have_happened: bool, message: String) -> Duration {
        self.in_doubt |= may_have_happened && self.writes;
        let first_here = self.avoid != Some(endpoint);
        let first_of_all = self.last.is_none();
        self.avoid = Some(endpoint);
        self.last = Some(message);
        // The first move to another node needs no pause.
        if first_of_all && first_here { Duration::ZERO } else { self.backoff.step() }
    }

    /// Starts anew after a time without trouble.
    pub(crate) fn recovered(&mut self) {
        self.backoff.reset();
        self.avoid = None;
    }

    /// Returns the error for a caller whose time is up.
    pub(crate) fn out_of_time(&self, connection: &Connection) -> Error {
        if connection.stop.is_cancelled() && !self.in_doubt {
            return Error::Closed;
        }
        let message = self.last.clone().unwrap_or_else(|| connection.endpoints.problems());
        Error::out_of_time(self.in_doubt, message)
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
                    Verdict::Final(error) => return Err(error),
                    Verdict::Again { may_have_happened, after, message } => {
                        self.endpoints.demote(stream.endpoint);
                        troubles.note(stream.endpoint, may_have_happened, message).max(after)
                    }
                },
                Some(Ok(answer)) => return Ok(Reply { answer, sent, earlier_in_doubt: troubles.in_doubt }),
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
