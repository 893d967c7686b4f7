//! Retries one acquire request until it gets a response. Waits in the queue without polling, handles failover, and
//! confirms late grants.

use std::sync::Arc;
use std::time::Duration;

use leasehold_proto::v1::{self, Granted, acquire_response, answer::Answer};

use crate::clock::Moment;
use crate::connection::call::{INITIAL_RESEND_TIMEOUT, RetryState, next_attempt_timeout};
use crate::connection::pauses::Pauses;
use crate::connection::retry_decision::RetryDecision;
use crate::connection::stream::{Stream, StreamError};
use crate::error::Error;
use crate::hold::acquire::deadlines::{AttemptLimits, Deadlines};
use crate::hold::acquire::phase::Phase;
use crate::hold::acquire::request::{AcquireHandle, AcquireOutcome, AcquireSpec, CancelOutcome, LeaseSpec, Wait};
use crate::hold::inner::{ClientInner, RenewalOutcome};
use crate::ids::LeaseId;
use crate::mode::{GrantInfo, Slots};
use crate::runtime::{sleep, with_timeout};
use crate::selection::verdict::Verdict;
use crate::types::Acquired;

/// How long to wait for the response to a cancellation before reporting an unknown outcome. A commit between distant
/// sites takes up to a second, and the cancellation may need two attempts.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long an attempt must have been in flight for a broken stream to reset the retry state. If the stream lasted this
/// long, the node must have been responding to pings.
const DISCONNECT_RESET_THRESHOLD: Duration = Duration::from_secs(3);
/// Like `DISCONNECT_RESET_THRESHOLD`, but for an attempt that failed with `Unavailable`. Exceeds the time for which a
/// leaderless node delays a request before failing it.
const UNAVAILABLE_RESET_THRESHOLD: Duration = Duration::from_secs(10);
/// Like `UNAVAILABLE_RESET_THRESHOLD`, but for `WAIT_ADRIFT`. A leaderless node ends all waits every 5 s, so an older
/// attempt was sent before the outage.
const LEADER_LOSS_RESET_THRESHOLD: Duration = Duration::from_secs(6);
/// Reasons of an `Unavailable` error that guarantee that the request never reached the log. With any other reason the
/// request may still be queued: a node that shuts down or loses its leader fails its pending waits without dequeuing
/// them.
const NOT_PROPOSED_REASONS: [&str; 5] = ["NO_LEADER", "BUSY", "BEHIND", "NOT_READY", "NOT_FOUNDED"];

/// The outcome of all attempts sent under one request id.
pub(crate) enum RequestOutcome {
    Granted(Granted),
    /// A response other than a grant.
    NotGranted(AcquireOutcome),
    /// The caller's deadline passed before any node responded.
    DeadlineExceeded,
}

/// The state of one acquire call, which may use several request ids.
pub(crate) struct AcquireCall<'a> {
    inner: &'a Arc<ClientInner>,
    spec: &'a AcquireSpec,
    wait: Wait,
    pub(super) phase: Phase,
    deadlines: Deadlines,
    /// Whether any attempt has been sent, under any request id.
    has_sent_attempt: bool,
    /// Whether the call has logged that a rate limit delays it.
    has_logged_rate_limit: bool,
    retry_state: RetryState,
    pauses: Pauses,
}

impl<'a> AcquireCall<'a> {
    pub(crate) fn new(
        inner: &'a Arc<ClientInner>,
        spec: &'a AcquireSpec,
        wait: Wait,
        wait_deadline: Option<Moment>,
    ) -> Self {
        Self {
            inner,
            spec,
            wait,
            phase: Phase::first(spec, wait),
            deadlines: Deadlines::new(wait_deadline, inner.options.call_timeout, inner.clock.now()),
            has_sent_attempt: false,
            has_logged_rate_limit: false,
            retry_state: RetryState::new(true),
            pauses: Pauses::default(),
        }
    }

    /// Returns whether the request may have taken effect without this client receiving the result.
    pub(crate) fn is_outcome_unknown(&self) -> bool {
        self.retry_state.attempts.is_outcome_unknown()
    }

    /// Returns whether a node that reports too many requests delays this call. It does not delay a conversion, or a
    /// request that may be queued.
    fn is_new(&self) -> bool {
        !self.is_outcome_unknown() && !matches!(self.spec.lease, LeaseSpec::Convert(_))
    }

    /// Sends attempts under one request id until one gets a response.
    pub(crate) async fn send_with_retries(&mut self, request: &mut AcquireHandle) -> Result<RequestOutcome, Error> {
        let mut resend_timeout = INITIAL_RESEND_TIMEOUT;
        if self.is_new() {
            self.inner.wait_for_delay(self.deadlines.delay_deadline()).await;
        }
        if self.wait != Wait::Try || self.has_sent_attempt {
            // The previous request got a response, possibly after a long wait or a pause, which is no outage.
            self.deadlines.on_progress(self.inner.clock.now());
        }
        loop {
            let now = self.inner.clock.now();
            if self.has_sent_attempt && self.deadlines.is_past_retry_deadline(now) {
                return match (self.retry_state.is_failing, request.first_sent_at()) {
                    (true, _) => Err(self.timeout_error()),
                    (false, Some(_)) => Ok(RequestOutcome::DeadlineExceeded),
                    (false, None) => Ok(RequestOutcome::NotGranted(AcquireOutcome::TimedOut)),
                };
            }
            let stream = match self.wait_for_stream(now).await {
                Err(_) if self.resume_if_paused(self.deadlines.give_up_at().max(now)) => continue,
                stream => stream?,
            };
            let sent_at = self.inner.clock.now();
            let AttemptLimits { wait_ms, timeout, node_timeout_ms } =
                self.deadlines.attempt_limits(self.wait, sent_at, resend_timeout);
            let operation = request.next_attempt(self.spec, self.phase, wait_ms);
            self.has_sent_attempt = true;
            let result = with_timeout(timeout, stream.call(operation, node_timeout_ms)).await;
            let is_result = matches!(result, Some(Ok(Answer::Acquire(_))));
            if is_result {
                self.pauses = Pauses::default();
            } else if self.resume_if_paused(sent_at.after(timeout)) {
                // The next attempt reports whether the lock was granted during the pause.
                self.retry_state.attempts.record_unknown_outcome("this process was paused");
                continue;
            }
            let pause = match result {
                Some(Ok(answer)) => match self.handle_response(answer, &stream, sent_at)? {
                    NextStep::Done(outcome) => return Ok(outcome),
                    NextStep::RetryAfter(pause) => {
                        resend_timeout = next_attempt_timeout(resend_timeout, self.inner.clock.now().since(sent_at));
                        pause
                    }
                },
                Some(Err(stream_error)) => {
                    self.record_failure(sent_at, DISCONNECT_RESET_THRESHOLD);
                    self.retry_state.record_failure(stream_error == StreamError::Closed, stream.lost_message())
                }
                None if wait_ms.is_some() => {
                    // Either the wait is due for a refresh, or the caller's deadline has passed. The stream is alive,
                    // so this is not a failure. However, the request may now be queued, whatever the response to the
                    // next attempt.
                    self.retry_state.reset();
                    self.retry_state.attempts.record_unknown_outcome("the request may be queued");
                    self.deadlines.on_progress(self.inner.clock.now());
                    Duration::ZERO
                }
                None => {
                    self.inner.endpoints.record_timeout(&stream, sent_at);
                    resend_timeout *= 2;
                    self.retry_state.record_failure(true, stream.timeout_message());
                    Duration::ZERO
                }
            };
            let due_at = self.inner.clock.now().after(pause);
            sleep(pause).await;
            self.resume_if_paused(due_at);
        }
    }

    /// Returns whether this process was paused beyond `due_at`. If so, the call gets as much time as a new one.
    fn resume_if_paused(&mut self, due_at: Moment) -> bool {
        let was_paused = self.pauses.has_overrun(&self.inner.clock, due_at);
        if was_paused {
            self.deadlines.on_pause(self.inner.clock.now());
        }
        was_paused
    }

    async fn wait_for_stream(&self, now: Moment) -> Result<Arc<Stream>, Error> {
        let remaining = self.deadlines.give_up_at().since(now);
        // Send the request even if the wait is zero, so that the node can report the validation error.
        let timeout = if self.has_sent_attempt { remaining } else { remaining.max(Duration::from_millis(1)) };
        if timeout.is_zero() {
            return Err(self.timeout_error());
        }
        let stream = tokio::select! {
            biased;
            () = self.inner.stop_token.cancelled() => None,
            stream = self.inner.endpoints.wait_for_stream(timeout) => stream,
        };
        stream.ok_or_else(|| self.timeout_error())
    }

    fn timeout_error(&self) -> Error {
        self.retry_state.timeout_error(self.inner)
    }

    /// Records when the outage of a wait began. An attempt that was in flight for at least `reset_threshold` spent that
    /// time in the queue, so its failure starts a new outage.
    fn record_failure(&mut self, sent_at: Moment, reset_threshold: Duration) {
        let now = self.inner.clock.now();
        if self.wait == Wait::Try {
            return;
        }
        if now.since(sent_at) >= reset_threshold {
            self.retry_state.reset();
            self.deadlines.on_progress(now);
        } else if !self.retry_state.is_failing {
            self.deadlines.on_progress(sent_at);
        }
    }

    fn handle_response(&mut self, answer: Answer, stream: &Stream, sent_at: Moment) -> Result<NextStep, Error> {
        let result = match answer {
            Answer::Acquire(response) if response.priority != self.spec.priority => {
                self.retry_state.attempts.record_unknown_outcome("the request may be granted, and must be cancelled");
                return Err(priority_ignored_error());
            }
            Answer::Acquire(v1::AcquireResponse { result: Some(result), .. }) => result,
            Answer::Error(error) => return self.handle_error(error, stream, sent_at),
            other => return Err(Error::unexpected_response(&other)),
        };
        self.retry_state.reset();
        self.retry_state.attempts.record_definitive_response();
        self.deadlines.on_result();
        let outcome = match result {
            acquire_response::Result::Granted(granted) => return Ok(NextStep::Done(RequestOutcome::Granted(granted))),
            acquire_response::Result::Busy(busy) => AcquireOutcome::Busy(busy.into()),
            acquire_response::Result::Deadlock(deadlock) => AcquireOutcome::Deadlock(deadlock.into()),
            acquire_response::Result::Ended(ended) => AcquireOutcome::GrantEnded(ended.reason()),
            acquire_response::Result::WaitEnded(_) => {
                let now = self.inner.clock.now();
                self.deadlines.on_progress(now);
                if self.deadlines.has_wait_left(now) {
                    return Ok(NextStep::RetryAfter(Duration::ZERO));
                }
                AcquireOutcome::TimedOut
            }
        };
        Ok(NextStep::Done(RequestOutcome::NotGranted(outcome)))
    }

    fn handle_error(&mut self, error: v1::Error, stream: &Stream, sent_at: Moment) -> Result<NextStep, Error> {
        let may_be_queued = self.wait != Wait::Try && !NOT_PROPOSED_REASONS.contains(&error.reason.as_str());
        let mut retry = match RetryDecision::from(error) {
            RetryDecision::Fail(rejection) => return Err(self.retry_state.attempts.rejection_error(rejection)),
            RetryDecision::Retry(retry) => retry,
        };
        self.inner.endpoints.record_error(stream, retry.verdict, sent_at);
        if let (Verdict::SlowDown(delay), "RATE_LIMITED") = (retry.verdict, retry.reason.as_str())
            && self.wait != Wait::Try
        {
            return Ok(NextStep::RetryAfter(self.throttle_wait(delay, &retry.message)));
        }
        let reset_threshold = match retry.reason.as_str() {
            // The time in the queue between the stops of a rolling restart is not an outage.
            "STOPPING" => Duration::ZERO,
            "WAIT_ADRIFT" => LEADER_LOSS_RESET_THRESHOLD,
            _ => UNAVAILABLE_RESET_THRESHOLD,
        };
        self.record_failure(sent_at, reset_threshold);
        retry.outcome_unknown |= may_be_queued;
        let is_new = self.is_new();
        Ok(NextStep::RetryAfter(self.retry_state.record_retryable_error(stream, retry, is_new)))
    }

    /// Returns the pause for a wait that has reached a rate limit.
    fn throttle_wait(&mut self, delay: Duration, message: &str) -> Duration {
        if !std::mem::replace(&mut self.has_logged_rate_limit, true) {
            tracing::warn!(names = self.spec.format_names(), error = message, "a rate limit delays an acquire");
        }
        self.retry_state.reset();
        self.deadlines.on_rate_limit(self.inner.clock.now(), delay)
    }

    /// Cancels the request after the caller's deadline has passed. If the request is a conversion (an upgrade or
    /// downgrade) that was already granted, the new grant is kept and returned.
    pub(crate) async fn cancel_after_timeout(&self, request: AcquireHandle) -> Result<AcquireOutcome, Error> {
        let sent_at = request.first_sent_at();
        let unconfirmed = |error| follow_up_error("could not confirm that the wait was cancelled", &error);
        let cancelled = request.cancel(CANCEL_TIMEOUT).await.map_err(unconfirmed)?;
        match (cancelled, self.spec.locks.first()) {
            (CancelOutcome::AlreadyConverted(token), Some(lock)) => {
                let grant = GrantInfo { name: lock.name.clone(), mode: lock.mode, token };
                let deadline = sent_at.unwrap_or_else(|| self.inner.clock.now());
                // The cancel response does not include the lease or its remaining TTL.
                let lease = LeaseId(String::new());
                Ok(AcquireOutcome::Acquired(Acquired::new(vec![grant], lease, Duration::ZERO, deadline)))
            }
            _ => Ok(AcquireOutcome::TimedOut),
        }
    }

    /// Returns the grant with a local deadline that the caller can rely on, renewing the lease first if necessary
    /// (RULES.md, M50).
    pub(crate) async fn confirm_grant(
        &self,
        request: &AcquireHandle,
        granted: &Granted,
    ) -> Result<AcquireOutcome, Error> {
        let inner = self.inner;
        let grants: Vec<GrantInfo> = granted.grants.iter().map(GrantInfo::from).collect();
        let requested_names = self.spec.locks.iter().map(|lock| &lock.name);
        if grants.is_empty() || !requested_names.eq(grants.iter().map(|grant| &grant.name)) {
            return Err(Error::server(format!("requested {}, granted {grants:?}", self.spec.format_names())));
        }
        let lease = LeaseId(granted.lease.clone());
        let mut ttl = Duration::from_millis(granted.ttl_ms);
        let sent_at = request.first_sent_at().unwrap_or_else(|| inner.clock.now());
        let mut deadline = sent_at.after(inner.options.minus_drift(ttl));
        // The local deadline is measured from the first attempt, so a slow response may leave too little of the TTL.
        // For a grant that was made after queueing, the send time gives no usable deadline at all, and the node sets
        // `confirm`. In both cases, renew the lease first. A renewal with 0 keeps the lease's TTL.
        let (needs_renewal, new_ttl_ms) = match self.spec.lease {
            LeaseSpec::OwnLease { ttl_ms } if self.phase == Phase::Waiting => (true, ttl_ms),
            LeaseSpec::OwnLease { ttl_ms } => (inner.time_until(deadline) < Duration::from_millis(ttl_ms) / 2, 0),
            LeaseSpec::Session(_) | LeaseSpec::Convert(_) => (false, 0),
        };
        if granted.confirm || needs_renewal {
            match inner.renew(&lease, new_ttl_ms, inner.call_deadline()).await.map_err(confirmation_error)? {
                RenewalOutcome::Alive { deadline: renewed_deadline, ttl: renewed_ttl } => {
                    (deadline, ttl) = (renewed_deadline, renewed_ttl)
                }
                RenewalOutcome::Ended(reason) => {
                    tracing::info!(names = self.spec.format_names(), ?reason, "a grant ended before it was confirmed");
                    return Ok(AcquireOutcome::GrantEnded(reason));
                }
            }
        }
        let acquired = Acquired::new(grants, lease, ttl, deadline);
        let (min_hold, slots) = (Duration::from_millis(granted.min_hold_ms), Slots::from_wire(&granted.grants));
        Ok(AcquireOutcome::Acquired(Acquired { force_release_count: granted.forced, min_hold, slots, ..acquired }))
    }
}

fn priority_ignored_error() -> Error {
    let message = "this node does not support priorities: upgrade all nodes, and run `leasehold cluster raise-level`";
    Error::Refused { reason: "LEVEL_TOO_LOW".to_owned(), message: message.to_owned(), over_limit: false }
}

/// Returns the error for an acquire that was granted but could not be renewed. The grant is cancelled in the
/// background.
fn confirmation_error(error: Error) -> Error {
    match error {
        Error::Closed => error,
        _ => follow_up_error("the lock was granted, but could not be renewed and is being released", &error),
    }
}

/// Returns the error for an acquire whose follow-up request failed. The node's message is omitted, because it describes
/// only the follow-up request.
fn follow_up_error(step: &str, error: &Error) -> Error {
    let message = match error {
        Error::Refused { reason, .. } => format!("{step} ({reason})"),
        Error::FateUnknown { message } => format!("{step}: {message}"),
        Error::Unavailable { .. } => format!("{step}: the cluster is unreachable or overloaded"),
        _ => format!("{step}: {error}"),
    };
    Error::FateUnknown { message }
}

enum NextStep {
    Done(RequestOutcome),
    RetryAfter(Duration),
}
