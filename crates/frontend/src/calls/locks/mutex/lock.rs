//! `Lock`: the node repeats a hold request under an id of its own, until the lock is granted or the wait is over.
//!
//! The client learns the id only from a successful response. So only this node can clean up after any other end of the
//! call, and nobody can be relying on the grant that it cancels. A retry, also an automatic one by the client's channel,
//! is a new hold that queues behind whatever is left of this one.

use std::time::Duration;

use leasehold_consensus::SubmitError;
use leasehold_consensus::clock::time_until;
use leasehold_platform::random;
use leasehold_proto::v1;
use leasehold_proto::v1::hold_response::State;
use leasehold_state_machine::{Attempt, FencingToken, Wait};
use rand::RngExt;
use tokio::time::Instant;

use super::validity::Validity;
use crate::auth::ClientContext;
use crate::calls::context::{CallTiming, POLL_TIMEOUT_MAX};
use crate::calls::locks::LockCalls;
use crate::calls::locks::cancel::CancelGuard;
use crate::error::{CallError, CallResult};
use crate::validate::{MutexHold, hold_wait};

/// A grant with less of its TTL left than this, in percent, is renewed before it is returned.
const FRESH_TTL_PERCENT: u64 = 90;

const GRANT_ENDED: CallError = CallError::LockInterrupted {
    cause: "its grant expired or was force-released before this node could respond (is ttl_ms too short?)",
};
const LEADER_LOST: CallError = CallError::LockInterrupted { cause: "this node lost contact with the leader" };

/// What a `Lock` call takes from its protocol rather than from its message. Its times may exceed `call_max`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LockOptions {
    pub(crate) arrived_at: Instant,
    /// When the call stops waiting in the queue.
    pub(crate) wait_end: Option<Instant>,
    /// After this time, a response may no longer reach the client.
    pub(crate) deadline: Option<Instant>,
    /// Whether the client's channel has sent this call before.
    pub(crate) is_retry: bool,
}

/// One `Lock` call. Dropping it cancels its hold, unless it has returned the handle.
struct LockCall<'a> {
    calls: &'a LockCalls,
    client: ClientContext,
    options: LockOptions,
    hold: MutexHold,
    /// The number of the latest request of the hold.
    attempt: Attempt,
    /// Armed while the hold may be queued or granted.
    guard: CancelGuard,
    has_waited: bool,
}

impl LockCalls {
    /// Acquires a lock. Dropping the future removes the request from the queue, or undoes its grant.
    pub(crate) async fn lock_mutex(
        &self,
        message: v1::MutexLockRequest,
        options: LockOptions,
        client: ClientContext,
    ) -> CallResult<v1::MutexLockResponse> {
        let may_wait = !message.try_lock;
        let hold = MutexHold::new(message, random::rng().random(), client.address)?;
        self.context.ping()?;
        let guard = self.cancel_queue.new_hold_guard(hold.request);
        let mut call = LockCall { calls: self, client, options, hold, attempt: 0, guard, has_waited: false };
        match call.acquire(may_wait).await {
            Ok((token, validity)) => {
                call.guard.disarm();
                Ok(v1::MutexLockResponse {
                    handle: call.hold.into_handle(token),
                    fencing_token: token.0,
                    // The client counts from its first send, so an earlier attempt has used up an unknown part of
                    // `valid_for_ms`. A renewal restarts the count.
                    renew_after_ms: if options.is_retry { 0 } else { validity.renew_after_ms() },
                    valid_for_ms: validity.valid_for_ms(),
                })
            }
            Err(CallError::Stopping) if call.guard.is_armed() => {
                Box::pin(call.guard.cancel_now(self.context.node())).await;
                Err(CallError::Stopping)
            }
            Err(CallError::LeaderLostStillQueued) => Err(LEADER_LOST),
            Err(invalid @ CallError::InvalidField { .. }) => {
                call.hold.check_name(&self.context.limits(&call.hold.namespace))?;
                Err(invalid)
            }
            Err(error) => Err(error),
        }
    }
}

impl LockCall<'_> {
    /// Returns the fencing token of a grant that is still valid, and whose client is still waiting for it.
    async fn acquire(&mut self, may_wait: bool) -> CallResult<(FencingToken, Validity)> {
        let (token, mut validity) = self.wait_for_grant(may_wait).await?;
        // The lease of a waiter counts from its last request, up to a third of the TTL ago (M95). A client that does
        // short work without renewing expects the TTL that it requested.
        if validity.left() < Duration::from_millis(self.hold.ttl_ms * FRESH_TTL_PERCENT / 100) {
            let renewal = self.send(Wait::Try, Duration::ZERO, Some(token));
            let (State::Held(held), sent_at) = Box::pin(renewal).await? else { return Err(GRANT_ENDED) };
            validity = Validity::new(self.options.arrived_at, sent_at, held.ttl_ms);
        }
        if validity.left().is_zero() {
            return Err(GRANT_ENDED);
        }
        // A grant in a response that arrives too late would block the lock for its whole TTL.
        if has_passed(self.options.deadline) {
            return Err(CallError::DeadlineDequeued);
        }
        Ok((token, validity))
    }

    async fn wait_for_grant(&mut self, may_wait: bool) -> CallResult<(FencingToken, Validity)> {
        let wait_ms_max = self.calls.context.state().limits(&self.hold.namespace).wait_ms_max;
        let wait = if may_wait { hold_wait(self.hold.ttl_ms, wait_ms_max) } else { Wait::Try };
        loop {
            let wait_left = self.options.wait_end.map_or(POLL_TIMEOUT_MAX, time_until);
            let poll_timeout = if may_wait { wait_left } else { Duration::ZERO };
            let sent = self.send(wait, poll_timeout, None).await;
            let is_over = !may_wait || has_passed(self.options.wait_end);
            match sent {
                Ok((State::Held(held), sent_at)) => {
                    let token = FencingToken(held.grants[0].token);
                    return Ok((token, Validity::new(self.options.arrived_at, sent_at, held.ttl_ms)));
                }
                Ok((State::Lost(_), _)) => return Err(GRANT_ENDED),
                Ok((State::Waiting(_), _)) if !is_over => self.has_waited = true,
                Ok((State::Waiting(_) | State::Refused(_), _)) => break,
                Err(CallError::RateLimited { .. }) if !is_over => {}
                // The deadline cut the last request short. The lock was busy until then.
                Err(_) if is_over && self.has_waited => break,
                Err(error) => return Err(error),
            }
        }
        Err(CallError::LockBusy { name: self.hold.lock.name.clone() })
    }

    /// Sends the next request of the hold. Returns the state, and the time from which its TTL counts.
    async fn send(
        &mut self,
        wait: Wait,
        poll_timeout: Duration,
        token: Option<FencingToken>,
    ) -> CallResult<(State, Instant)> {
        let Self { calls, client, .. } = *self;
        self.attempt += 1;
        let time = CallTiming::start_step(self.options.deadline, calls.context.options());
        let hold = self.hold.command(self.attempt, wait, token);
        let mut validated = calls.prepare_hold(&calls.context.state(), hold, poll_timeout, &client)?;
        // The guard stays disarmed until here, because a cancel would let a rejected client write to the log.
        let time = calls.admit_hold(&mut validated, time, &client).await?;
        let was_armed = self.guard.is_armed();
        self.guard.set_armed(true);
        let state = calls.run_hold(validated, time, client).await;
        let may_have_effect = matches!(
            state,
            Ok(State::Held(_) | State::Waiting(_))
                | Err(CallError::LeaderLostStillQueued | CallError::Submit(SubmitError::OutcomeUnknown))
        );
        self.guard.set_armed(was_armed || may_have_effect);
        Ok((state?, time.started_at()))
    }
}

fn has_passed(time: Option<Instant>) -> bool {
    time.is_some_and(|time| time_until(time).is_zero())
}
