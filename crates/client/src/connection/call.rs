//! Operations that do not wait in a lock queue. They are retried on other nodes until they get a response or their
//! deadline passes.

use std::time::Duration;

use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::operation::Operation;

use crate::clock::Moment;
use crate::connection::Connection;
use crate::connection::attempts::AttemptTracker;
use crate::connection::backoff::Backoff;
use crate::connection::pauses::Pauses;
use crate::connection::retry_decision::{RetryDecision, RetryableError};
use crate::connection::stream::{Stream, StreamError};
use crate::error::Error;
use crate::runtime::{sleep, with_timeout};
use crate::selection::constants::TRY_LOCK;
use crate::selection::verdict::Verdict;

/// An operation that gets no response is resent after this timeout. The timeout doubles with each
/// attempt, so that a cluster that is merely slow has time to respond.
pub(crate) const INITIAL_RESEND_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the timeout for the next attempt, given that a node took `elapsed` to return an error. A slow error raises
/// the timeout: a node gives up just before the attempt times out, so on a high-latency link every attempt with the
/// initial timeout could fail.
pub(crate) fn next_attempt_timeout(timeout: Duration, elapsed: Duration) -> Duration {
    if elapsed >= INITIAL_RESEND_TIMEOUT / 2 { timeout.max(2 * INITIAL_RESEND_TIMEOUT) } else { timeout }
}

/// A response, with the time from which its durations are measured.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) answer: Answer,
    /// The send time of the attempt that got this response.
    pub(crate) sent_at: Moment,
}

/// The failures of one request so far, which determine the error that is returned on timeout.
#[derive(Debug)]
pub(crate) struct RetryState {
    pub(crate) attempts: AttemptTracker,
    backoff: Backoff,
    last_error: Option<String>,
    /// Whether an attempt has failed since the last reset.
    pub(crate) is_failing: bool,
}

impl RetryState {
    pub(crate) fn new(is_write: bool) -> Self {
        let attempts = AttemptTracker::new(is_write);
        Self { attempts, backoff: Backoff::new(), last_error: None, is_failing: false }
    }

    /// Records a failed attempt. Returns the delay before the next one.
    pub(crate) fn record_failure(&mut self, outcome_unknown: bool, message: String) -> Duration {
        if outcome_unknown {
            self.attempts.record_unknown_outcome(&message);
        }
        self.is_failing = true;
        // The first failover to another node needs no delay.
        if self.last_error.replace(message).is_none() { Duration::ZERO } else { self.backoff.next_delay() }
    }

    /// Like `record_failure`, but for an error that a node returned. `is_new` is true for a read, and for an acquire
    /// that is not queued yet.
    pub(crate) fn record_retryable_error(&mut self, stream: &Stream, retry: RetryableError, is_new: bool) -> Duration {
        if retry.outcome_unknown {
            // Do not use the node's message as the cause: it describes only this attempt, not the whole request.
            let cause = format!("{} did not complete the request ({})", stream.address, retry.reason);
            self.attempts.record_unknown_outcome(&cause);
        }
        let pause = self.record_failure(false, retry.message);
        match retry.verdict {
            Verdict::SlowDown(delay) if is_new => pause.max(delay),
            Verdict::SlowDown(_) => pause,
            Verdict::Failed | Verdict::Final => pause.max(retry.retry_after),
        }
    }

    /// Resets the backoff, after a period without failures.
    pub(crate) fn reset(&mut self) {
        self.backoff.reset();
        self.is_failing = false;
    }

    /// Returns the error for a request whose deadline has passed.
    pub(crate) fn timeout_error(&self, connection: &Connection) -> Error {
        if connection.stop_token.is_cancelled() && !self.attempts.is_outcome_unknown() {
            return Error::Closed;
        }
        let message = self.last_error.clone().unwrap_or_else(|| connection.endpoints.describe_errors());
        self.attempts.out_of_retries_error(message)
    }
}

impl Connection {
    /// Retries `operation` until it gets a response or `deadline` passes, which a pause of this process postpones. The
    /// operation must be idempotent.
    pub(crate) async fn call(&self, operation: Operation, mut deadline: Moment) -> Result<Reply, Error> {
        let is_write = !matches!(
            operation,
            Operation::Get(_)
                | Operation::List(_)
                | Operation::CheckToken(_)
                | Operation::GetSession(_)
                | Operation::ListSessions(_)
        );
        if !is_write {
            self.wait_for_delay(deadline).await;
        }
        let mut retry_state = RetryState::new(is_write);
        let mut resend_timeout = INITIAL_RESEND_TIMEOUT;
        let mut pauses = Pauses::default();
        let after_pause = || self.clock.now().after(TRY_LOCK.min(self.options.call_timeout));
        loop {
            if retry_state.is_failing && pauses.has_overrun(&self.clock, deadline) {
                deadline = after_pause();
            }
            let remaining = self.time_until(deadline);
            let stream = tokio::select! {
                biased;
                () = self.stop_token.cancelled() => return Err(retry_state.timeout_error(self)),
                stream = self.endpoints.wait_for_stream(remaining) => stream,
            };
            let Some(stream) = stream.filter(|_| !remaining.is_zero()) else {
                if !remaining.is_zero() && pauses.has_overrun(&self.clock, deadline) {
                    deadline = after_pause();
                    continue;
                }
                return Err(retry_state.timeout_error(self));
            };
            let sent_at = self.clock.now();
            // Pass the timeout to the node, so that it fails the attempt before the client retries elsewhere and the
            // outcome stays known.
            let timeout = resend_timeout.min(remaining);
            // A retry may go to the node that has just failed, because the client is still connecting to another one.
            // A read has no outcome to wait for, so it moves as soon as it can.
            let has_alternative = self.endpoints.wait_until(|table| table.has_alternative_to_failed(stream.endpoint));
            let result = tokio::select! {
                biased;
                result = with_timeout(timeout, stream.call(operation.clone(), ceil_millis(timeout))) => result,
                () = has_alternative, if !is_write && retry_state.is_failing => continue,
            };
            let pause = match result {
                Some(Ok(Answer::Error(error))) => match RetryDecision::from(error) {
                    RetryDecision::Fail(rejection) => return Err(retry_state.attempts.rejection_error(rejection)),
                    RetryDecision::Retry(retry) => {
                        self.endpoints.record_error(&stream, retry.verdict, sent_at);
                        resend_timeout = next_attempt_timeout(resend_timeout, self.clock.now().since(sent_at));
                        retry_state.record_retryable_error(&stream, retry, !is_write)
                    }
                },
                Some(Ok(answer)) => {
                    return Ok(Reply { answer: retry_state.attempts.reconcile_response(&operation, answer)?, sent_at });
                }
                Some(Err(stream_error)) => {
                    retry_state.record_failure(stream_error == StreamError::Closed, stream.lost_message())
                }
                None => {
                    self.endpoints.record_timeout(&stream, sent_at);
                    resend_timeout *= 2;
                    retry_state.record_failure(true, stream.timeout_message());
                    Duration::ZERO
                }
            };
            sleep(pause.min(self.time_until(deadline))).await;
        }
    }

    /// Postpones a new acquire or a read while the node reports too many requests. Uses at most half of the time until
    /// `deadline`, so that the request still gets a response.
    pub(crate) async fn wait_for_delay(&self, deadline: Moment) {
        let delay = self.endpoints.delay();
        if !delay.is_zero() {
            self.stop_token.run_until_cancelled(sleep(delay.min(self.time_until(deadline) / 2))).await;
        }
    }
}

/// Converts to milliseconds, rounding up to at least 1, because zero has a special meaning in requests.
pub(crate) fn ceil_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX).max(1)
}
