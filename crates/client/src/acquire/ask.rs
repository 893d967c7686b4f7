//! Sends one acquire until it is answered. It waits in the queue without polling, follows failover, and confirms grants
//! that came late.

use std::sync::Arc;
use std::time::Duration;

use leasehold_proto::v1::acquire_response;
use leasehold_proto::v1::{self, answer::Answer};

use crate::acquire::request::{AcquireSpec, CancelledAs, LeaseSpec, Obtained, Request, Wait};
use crate::clock::Moment;
use crate::error::Error;
use crate::ids::LeaseId;
use crate::lease::inner::{Inner, Renewal};
use crate::mode::GrantInfo;
use crate::runtime::{sleep, within};
use crate::types::Acquired;
use crate::wire::call::{RESEND_AFTER, Troubles, millis, timeout_after_error};
use crate::wire::stream::{Broken, Stream};
use crate::wire::verdict::Verdict;

/// One attempt waits in the queue for at most this long (`wait_max` of the cluster; RULES.md, M14).
const WAIT_SLICE: Duration = Duration::from_secs(30);
/// A longer wait sends its next attempt after this time, while it still has its place in the queue (M15).
const REARM_AFTER: Duration = Duration::from_secs(20);
/// However short the wait, the cluster has this long to return a first result: the limit applies to queueing. It covers
/// a commit between distant sites, or the failover from a hung node.
const FIRST_RESULT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a node may take, beyond the caller's time, to say that the wait has ended. After that the client cancels.
const WAIT_END_GRACE: Duration = Duration::from_millis(100);
/// How long to wait for the answer to that cancel. After that, the caller hears that the fate of its request is
/// unknown. A commit between distant sites takes up to a second, and the cancel may need two attempts.
const CANCEL_BOUND: Duration = Duration::from_secs(3);
/// If an attempt was under way for this long before its stream broke, earlier trouble is over: pings were answered.
const ALIVE_AFTER: Duration = Duration::from_secs(3);
/// The same for an attempt that a node answered "unavailable". It is longer than nodes hold a call without a leader.
const STEADY_AFTER: Duration = Duration::from_secs(10);
/// These reasons of an "unavailable" say that the request never reached the log. With other reasons, a node that stops
/// or loses its leader ends the waits that it holds, and they stay in the queue.
const NOTHING_DONE: [&str; 5] = ["NO_LEADER", "BUSY", "BEHIND", "NOT_READY", "NOT_FOUNDED"];

/// The outcome of one request id.
pub(crate) enum Asked {
    Granted(v1::Granted),
    /// An answer without a grant.
    Answered(Obtained),
    /// The caller's time is up, and no node has answered.
    GiveUp,
}

/// One acquire, which can take several request ids.
pub(crate) struct Ask<'a> {
    inner: &'a Arc<Inner>,
    spec: &'a AcquireSpec,
    wait: Wait,
    give_up: Option<Moment>,
    /// When attempts stop. It equals `give_up` after the first result, and may be later before.
    deadline: Option<Moment>,
    /// Whether anything was sent yet, under any id.
    asked: bool,
    troubles: Troubles,
    /// Since when no attempt has worked. A wait survives this for `call_timeout`.
    trouble_since: Moment,
}

impl<'a> Ask<'a> {
    pub(crate) fn new(inner: &'a Arc<Inner>, spec: &'a AcquireSpec, wait: Wait, give_up: Option<Moment>) -> Self {
        let trouble_since = inner.clock.now();
        let first_result_by = trouble_since.after(FIRST_RESULT_TIMEOUT.min(inner.options.call_timeout));
        let deadline = give_up.map(|end| end.max(first_result_by));
        Self { inner, spec, wait, give_up, deadline, asked: false, troubles: Troubles::new(true), trouble_since }
    }

    /// Returns whether the request may have had an effect that this client does not know of.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.troubles.attempts.is_in_doubt()
    }

    /// Sends attempts of one request id until one of them is answered.
    pub(crate) async fn until_answered(&mut self, request: &mut Request) -> Result<Asked, Error> {
        let mut patience = RESEND_AFTER;
        if self.wait != Wait::Try {
            // The request before this one was answered, perhaps after a long wait.
            self.trouble_since = self.inner.clock.now();
        }
        loop {
            let now = self.inner.clock.now();
            if self.asked && self.deadline.is_some_and(|end| now >= end) {
                return match (self.troubles.avoid, request.first_sent()) {
                    (Some(_), _) => Err(self.out_of_time()),
                    (None, Some(_)) => Ok(Asked::GiveUp),
                    (None, None) => Ok(Asked::Answered(Obtained::TimedOut)),
                };
            }
            let stream = self.stream(now).await?;
            let sent = self.inner.clock.now();
            let wait_ms = self.wait_ms(sent);
            let operation = request.next_send(self.spec, wait_ms);
            self.asked = true;
            let limit = self.attempt_limit(sent, patience);
            // The node says that it cannot do it before this client sends it elsewhere. So nothing is in doubt.
            let timeout_ms = match self.wait {
                Wait::Try => millis(limit),
                _ => millis(self.outage_end().since(sent)),
            };
            let pause = match within(limit, stream.call(operation, timeout_ms)).await {
                Some(Ok(answer)) => match self.answered(answer, stream.endpoint, sent)? {
                    Next::Done(asked) => return Ok(asked),
                    Next::After(pause) => {
                        patience = timeout_after_error(patience, self.inner.clock.now().since(sent));
                        pause
                    }
                },
                Some(Err(broken)) => {
                    self.failed(sent, ALIVE_AFTER);
                    let text = self.inner.broken_text(stream.endpoint);
                    self.troubles.note(stream.endpoint, broken == Broken::Ended, text)
                }
                None if wait_ms.is_some() => {
                    // It is time to re-arm, or the caller's time is up. The stream is alive, so there is no trouble.
                    // But from now on, the request may have a place in the queue, whatever the next attempt is told.
                    self.troubles.recovered();
                    self.troubles.attempts.record_unknown("the request may be queued");
                    self.trouble_since = self.inner.clock.now();
                    Duration::ZERO
                }
                None => {
                    self.inner.endpoints.demote(stream.endpoint);
                    patience *= 2;
                    let text = self.inner.silence_text(stream.endpoint);
                    self.troubles.note(stream.endpoint, true, text);
                    Duration::ZERO
                }
            };
            sleep(pause).await;
        }
    }

    /// Returns a live stream, within the caller's time and the bound on outages.
    async fn stream(&self, now: Moment) -> Result<Arc<Stream>, Error> {
        let end = self.deadline.map_or(self.outage_end(), |end| end.min(self.outage_end()));
        let left = end.since(now);
        // A wait of no length is sent all the same, so that the node can say what is wrong with it.
        let bound = if self.asked { left } else { left.max(Duration::from_millis(1)) };
        if bound.is_zero() {
            return Err(self.out_of_time());
        }
        let stream = tokio::select! {
            biased;
            () = self.inner.stop.cancelled() => None,
            stream = self.inner.endpoints.stream(self.troubles.avoid, bound) => stream,
        };
        stream.ok_or_else(|| self.out_of_time())
    }

    fn outage_end(&self) -> Moment {
        self.trouble_since.after(self.inner.options.call_timeout)
    }

    fn out_of_time(&self) -> Error {
        self.troubles.out_of_time(self.inner)
    }

    /// How long this attempt asks to wait in the queue. It is rounded up, so it is zero only if the caller said so.
    fn wait_ms(&self, sent: Moment) -> Option<u64> {
        match (self.wait, self.give_up) {
            (Wait::Try, _) => None,
            (Wait::For(Duration::ZERO), _) => Some(0),
            (_, None) => Some(millis(WAIT_SLICE)),
            (_, Some(end)) => Some(millis(end.since(sent).min(WAIT_SLICE))),
        }
    }

    /// How long to wait for an answer to this attempt.
    fn attempt_limit(&self, sent: Moment, patience: Duration) -> Duration {
        match (self.wait, self.deadline) {
            (Wait::Try, _) => patience.min(self.outage_end().since(sent)),
            (_, Some(end)) if end.since(sent) <= WAIT_SLICE => end.since(sent) + WAIT_END_GRACE,
            _ => REARM_AFTER,
        }
    }

    /// Notes since when there is trouble, after an attempt has failed.
    fn failed(&mut self, sent: Moment, steady_after: Duration) {
        let now = self.inner.clock.now();
        if self.wait == Wait::Try {
            return;
        }
        if now.since(sent) >= steady_after {
            self.troubles.recovered();
            self.trouble_since = now;
        } else if self.troubles.avoid.is_none() {
            self.trouble_since = sent;
        }
    }

    fn answered(&mut self, answer: Answer, endpoint: usize, sent: Moment) -> Result<Next, Error> {
        let result = match answer {
            Answer::Acquire(v1::AcquireResponse { result: Some(result) }) => result,
            Answer::Error(error) => return self.refused(error, endpoint, sent),
            other => return Err(Error::unexpected(&other)),
        };
        self.troubles.recovered();
        self.troubles.attempts.record_settled();
        self.deadline = self.give_up;
        Ok(match result {
            acquire_response::Result::Granted(granted) => Next::Done(Asked::Granted(granted)),
            acquire_response::Result::Held(held) => Next::Done(Asked::Answered(Obtained::Held(held.into()))),
            acquire_response::Result::Deadlock(deadlock) => {
                Next::Done(Asked::Answered(Obtained::Deadlock(deadlock.into())))
            }
            acquire_response::Result::Ended(ended) => Next::Done(Asked::Answered(Obtained::Ended(ended.reason()))),
            acquire_response::Result::WaitEnded(_) => {
                let now = self.inner.clock.now();
                self.trouble_since = now;
                // The node rounds down. Less than a millisecond that is left is no reason to ask again.
                let left = self.give_up.map_or(WAIT_SLICE, |end| end.since(now));
                if left < Duration::from_millis(2) {
                    Next::Done(Asked::Answered(Obtained::TimedOut))
                } else {
                    Next::After(Duration::ZERO)
                }
            }
        })
    }

    fn refused(&mut self, error: v1::Error, endpoint: usize, sent: Moment) -> Result<Next, Error> {
        let may_be_queued = self.wait != Wait::Try && !NOTHING_DONE.contains(&error.reason.as_str());
        match Verdict::from(error) {
            Verdict::Final(rejection) => Err(self.troubles.attempts.rejected(rejection)),
            Verdict::Again(mut retry) => {
                self.failed(sent, STEADY_AFTER);
                self.inner.endpoints.demote(endpoint);
                retry.may_have_happened |= may_be_queued;
                Ok(Next::After(self.troubles.note_retry(self.inner, endpoint, retry)))
            }
        }
    }

    /// Cancels the request, because the caller's time is up. A convert that had been granted stays.
    pub(crate) async fn given_up(&self, request: Request) -> Result<Obtained, Error> {
        let sent = request.first_sent();
        let cancelled = request
            .cancel(CANCEL_BOUND)
            .await
            .map_err(|error| failed_step("could not confirm that the wait was cancelled", &error))?;
        match (cancelled, self.spec.locks.first()) {
            (CancelledAs::Kept(token), Some(lock)) => {
                let grant = GrantInfo { name: lock.name.clone(), mode: lock.mode, token };
                let deadline = sent.unwrap_or_else(|| self.inner.clock.now());
                // The cancel does not tell what is left of the lease.
                let lease = LeaseId(String::new());
                Ok(Obtained::Acquired(Acquired::new(vec![grant], lease, Duration::ZERO, deadline)))
            }
            _ => Ok(Obtained::TimedOut),
        }
    }

    /// Returns a grant with a deadline that the caller can count on. If need be, it renews the lease first
    /// (RULES.md, M50).
    pub(crate) async fn confirmed(&self, request: &Request, granted: &v1::Granted) -> Result<Obtained, Error> {
        let inner = self.inner;
        let grants: Vec<GrantInfo> = granted.grants.iter().map(GrantInfo::from).collect();
        let asked = self.spec.locks.iter().map(|lock| &lock.name);
        if grants.is_empty() || !asked.eq(grants.iter().map(|grant| &grant.name)) {
            return Err(Error::Server { message: format!("requested {}, granted {grants:?}", self.spec.names()) });
        }
        let lease = LeaseId(granted.lease.clone());
        let mut ttl = Duration::from_millis(granted.ttl_ms);
        let sent = request.first_sent().unwrap_or_else(|| inner.clock.now());
        let mut deadline = sent.after(inner.options.safe_span(ttl));
        // A grant that ended a wait has no deadline that counts from a send. One whose answer was slow may have too
        // little left.
        let too_little = match self.spec.lease {
            LeaseSpec::Own { ttl_ms } => inner.left_until(deadline) < Duration::from_millis(ttl_ms) / 2,
            LeaseSpec::Session(_) | LeaseSpec::Convert(_) => false,
        };
        if granted.confirm || too_little {
            match inner.renew(&lease, 0, inner.call_deadline()).await.map_err(unconfirmed)? {
                Renewal::Alive { deadline: later, ttl: left } => (deadline, ttl) = (later, left),
                Renewal::Gone(reason) => {
                    tracing::info!(names = self.spec.names(), ?reason, "a grant ended before it was confirmed");
                    return Ok(Obtained::Ended(reason));
                }
            }
        }
        let acquired = Acquired::new(grants, lease, ttl, deadline);
        Ok(Obtained::Acquired(Acquired { forced: granted.forced, ..acquired }))
    }
}

/// The error of an acquire that was granted, and whose renewal failed. The grant is cancelled in the background.
fn unconfirmed(error: Error) -> Error {
    match error {
        Error::Closed => error,
        _ => failed_step("the lock was granted, but could not be renewed and is being released", &error),
    }
}

/// The error of an acquire whose follow-up request failed. A node's message describes only that request.
fn failed_step(step: &str, error: &Error) -> Error {
    let message = match error {
        Error::Refused { reason, .. } => format!("{step} ({reason})"),
        Error::FateUnknown { message } => format!("{step}: {message}"),
        Error::Unavailable { .. } => format!("{step}: no node is available"),
        _ => format!("{step}: {error}"),
    };
    Error::FateUnknown { message }
}

enum Next {
    Done(Asked),
    After(Duration),
}
