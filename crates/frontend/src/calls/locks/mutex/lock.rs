//! `Lock`: the node repeats a hold request until the lock is granted or the wait is over.
//!
//! The call submits the request, waits for any news of the hold, and submits it again. It acts only on the outcomes of
//! its own commands, so it is correct however many other calls serve the same hold, and whatever cleanup has done in
//! between. In particular, the command that follows a grant from the queue is the confirmation of M137.

use std::time::Duration;

use leasehold_consensus::SubmitError;
use leasehold_consensus::clock::time_until;
use leasehold_platform::random;
use leasehold_proto::v1;
use leasehold_proto::v1::hold_refused::Reason;
use leasehold_proto::v1::hold_response::State;
use leasehold_state_machine::{
    AbandonedHold, Attempt, FencingToken, Hold, LEVEL_LOCK_CALLS, LockCall, LockCallId, Mode, Rejection, Wait,
};
use rand::RngExt;
use tokio::time::{Instant, timeout_at};

use super::validity::Validity;
use super::{busy, lost_error};
use crate::auth::ClientContext;
use crate::calls::context::{CallTiming, POLL_TIMEOUT_MAX, WaitPermit};
use crate::calls::locks::hold_subscribers::HoldSubscription;
use crate::calls::locks::{HoldUpdate, LockCalls, SubscriptionKey, WaitRoom};
use crate::error::{CallError, CallResult};
use crate::quota::WaitNeed;
use crate::validate::{MutexHold, hold_wait};

/// A grant with less of its TTL left than this, in percent, is renewed before it is returned.
const FRESH_TTL_PERCENT: u64 = 90;
/// How many requests a waiting call sends in the time for which one keeps its queue position.
const REQUESTS_PER_WAIT: u32 = 3;

const GRANT_ENDED: CallError = CallError::LockInterrupted {
    cause: "its grant expired or was force-released before this node could respond (is ttl_ms too short?)",
};
const LEADER_LOST: CallError = CallError::LockInterrupted { cause: "this node lost contact with the leader" };
const NEW_ID_REMEDY: &str = "; to lock again, use a new request_id";
const REQUEST_FORGOTTEN: CallError = CallError::LockInterrupted { cause: "this node was paused for over a minute" };

/// What a `Lock` call takes from its protocol rather than from its message. Its times may exceed `call_max`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LockOptions {
    pub(crate) arrived_at: Instant,
    /// When the call leaves the queue.
    pub(crate) wait_end: Option<Instant>,
    /// After this time, a response may no longer reach the client.
    pub(crate) deadline: Option<Instant>,
    /// Whether the client's channel has sent this call before.
    pub(crate) is_retry: bool,
}

/// One `Lock` call. Dropping it cleans up whatever it has not returned.
struct RunningLock<'a> {
    calls: &'a LockCalls,
    client: ClientContext,
    options: LockOptions,
    hold: MutexHold,
    id: LockCallId,
    may_wait: bool,
    room: WaitRoom,
    /// Reserved once the first request is admitted, and kept until the call ends.
    permit: Option<WaitPermit>,
    /// Whether the caller chose the hold's id, so that other calls may serve the same hold.
    is_repeatable: bool,
    sent_count: Attempt,
    /// Whether a command of this call has found the hold queued.
    has_waited: bool,
    /// Whether the hold may be queued or granted, and the caller does not know.
    needs_cleanup: bool,
}

/// A grant that one of the call's own commands has returned.
struct OwnGrant {
    token: FencingToken,
    slot: Option<u32>,
    validity: Validity,
}

impl LockCalls {
    /// Acquires a lock.
    pub(crate) async fn lock_mutex(
        &self,
        message: v1::MutexLockRequest,
        options: LockOptions,
        room: WaitRoom,
        client: ClientContext,
    ) -> CallResult<v1::MutexLockResponse> {
        let (may_wait, is_repeatable, priority) = (!message.try_lock, !message.request_id.is_empty(), message.priority);
        let hold = MutexHold::new(message, || random::rng().random(), client.address)?;
        self.context.ping()?;
        let mut call = RunningLock {
            calls: self,
            client,
            options,
            hold,
            id: LockCallId(random::rng().random()),
            may_wait,
            room,
            permit: None,
            is_repeatable,
            sent_count: 0,
            has_waited: false,
            needs_cleanup: false,
        };
        match call.acquire().await {
            Ok(OwnGrant { token, slot, validity }) => {
                call.needs_cleanup = false;
                Ok(v1::MutexLockResponse {
                    handle: call.hold.handle(token),
                    fencing_token: token.0,
                    // The client counts from its first send, so an earlier attempt has used up an unknown part of
                    // `valid_for_ms`. A renewal restarts the count.
                    renew_after_ms: if options.is_retry { 0 } else { validity.renew_after_ms() },
                    valid_for_ms: validity.valid_for_ms(),
                    slot,
                    priority,
                })
            }
            Err(CallError::Stopping) if call.needs_cleanup && !is_repeatable => {
                call.needs_cleanup = false;
                Box::pin(self.cancel_queue.new_hold_guard(call.hold.request).cancel_now(self.context.node())).await;
                Err(CallError::Stopping)
            }
            Err(CallError::HoldMismatch) => Err(CallError::invalid(
                "request_id",
                "already in use with a different name, namespace, mode, value, minimum hold, priority or principal: \
                 generate a new id for each use of a lock",
            )),
            Err(invalid @ CallError::InvalidField { .. }) => {
                call.hold.check_name(&self.context.limits(&call.hold.namespace))?;
                Err(invalid)
            }
            Err(error) => Err(error),
        }
    }
}

impl RunningLock<'_> {
    /// Returns a grant that is still valid, and whose client is still waiting for it.
    async fn acquire(&mut self) -> CallResult<OwnGrant> {
        let mut grant = self.wait_for_grant().await?;
        // The command took long to commit. A client that does short work without renewing expects the TTL that it
        // requested.
        if grant.validity.left() < Duration::from_millis(self.hold.ttl_ms * FRESH_TTL_PERCENT / 100) {
            grant = match Box::pin(self.send(Wait::Try, Some(grant.token))).await? {
                (State::Held(held), sent_at, _) => self.own_grant(&held, sent_at),
                _ => return Err(GRANT_ENDED),
            };
        }
        if grant.validity.left().is_zero() {
            return Err(GRANT_ENDED);
        }
        // A grant in a response that arrives too late would block the lock for its whole TTL.
        if has_passed(self.options.deadline) {
            return Err(CallError::DeadlineDequeued);
        }
        Ok(grant)
    }

    /// The last request is a try-lock, which either confirms a grant or leaves the queue. So is the first one if there
    /// is no room to wait.
    async fn wait_for_grant(&mut self) -> CallResult<OwnGrant> {
        loop {
            let wait = if self.has_time_to_wait() { self.queue_wait() } else { Wait::Try };
            // Boxed, so that a waiting call does not keep this memory.
            let (state, sent_at, subscription) = match Box::pin(self.send(wait, None)).await {
                Ok(sent) => sent,
                Err(CallError::RateLimited { .. }) if self.room.is_available() && self.has_time_to_wait() => continue,
                Err(no @ (CallError::Denied(_) | CallError::Rejected(Rejection::WaitCancelled { .. }))) => {
                    return Err(no);
                }
                // The deadline cut the last request short. The lock was busy until then.
                Err(_) if self.has_waited && has_passed(self.options.wait_end) => return Err(self.busy_error(None)),
                Err(error) => return Err(error),
            };
            match (state, subscription, wait) {
                (State::Held(held), ..) => return Ok(self.own_grant(&held, sent_at)),
                (State::Lost(lost), ..) => return Err(self.lost_error(&lost)),
                (State::Waiting(_), Some(mut subscription), Wait::For { wait_ms }) => {
                    self.has_waited = true;
                    let resend_at = sent_at + Duration::from_millis(wait_ms) / REQUESTS_PER_WAIT;
                    let resend_at = self.options.wait_end.map_or(resend_at, |end| end.min(resend_at));
                    if let Ok(HoldUpdate::NoLeader) = timeout_at(resend_at, subscription.wait_for_update()).await {
                        return Err(LEADER_LOST);
                    }
                }
                (State::Refused(refused), ..) => return Err(self.busy_error(refused.reason)),
                (State::Waiting(_), ..) => return Err(self.busy_error(None)),
            }
        }
    }

    fn has_time_to_wait(&self) -> bool {
        self.may_wait && !has_passed(self.options.wait_end)
    }

    /// Fails if there is no room for this call to wait.
    fn subscribe_to_grant(&mut self) -> CallResult<HoldSubscription> {
        if self.permit.is_none() {
            self.permit = Some(self.calls.try_reserve_wait(&self.room, &self.client, WaitNeed::Required)?);
        }
        self.calls.hold_subscribers.subscribe(SubscriptionKey::Request(self.hold.request))
    }

    /// Returns how long one request keeps the queue position. Where cleanup cannot shorten that, the TTL limits it.
    fn queue_wait(&self) -> Wait {
        let state = self.calls.context.state();
        let longest_ms = (POLL_TIMEOUT_MAX * REQUESTS_PER_WAIT).as_millis() as u64;
        let wait_ms = if state.level() >= LEVEL_LOCK_CALLS { longest_ms } else { self.hold.ttl_ms.min(longest_ms) };
        hold_wait(wait_ms, state.limits(&self.hold.namespace).wait_ms_max)
    }

    /// Sends the next request of the hold. Returns its outcome, the time from which a TTL in that counts, and a
    /// subscription if the request could wait.
    async fn send(
        &mut self,
        wait: Wait,
        token: Option<FencingToken>,
    ) -> CallResult<(State, Instant, Option<HoldSubscription>)> {
        let Self { calls, client, .. } = *self;
        self.sent_count += 1;
        let time = CallTiming::start_step(self.options.deadline, calls.context.options());
        let mut validated = {
            let state = calls.context.state();
            calls.prepare_hold(&state, self.command(wait, token, state.level()), Duration::ZERO, &client)?
        };
        let throttle_max = if wait != Wait::Try && self.room.is_available() {
            self.options.wait_end.map_or(POLL_TIMEOUT_MAX, time_until).min(POLL_TIMEOUT_MAX)
        } else {
            Duration::ZERO
        };
        // There is no cleanup until here, because it would let a rejected client write to the log.
        let time = calls.admit_hold(&mut validated, throttle_max, time, &client).await?;
        let needed_cleanup = std::mem::replace(&mut self.needs_cleanup, true);
        // Subscribe before submitting, because this node may apply the grant before the outcome arrives.
        let (state, subscription) = match (wait != Wait::Try).then(|| self.subscribe_to_grant()).transpose() {
            Ok(subscription) => (calls.run_hold(validated, time, client).await, subscription),
            Err(cause) => (Box::pin(calls.hold_without_wait(validated, cause, time, client)).await, None),
        };
        self.needs_cleanup = match state {
            Ok(State::Held(_) | State::Waiting(_)) | Err(CallError::Submit(SubmitError::OutcomeUnknown)) => true,
            Ok(State::Lost(_) | State::Refused(_)) | Err(CallError::Rejected(Rejection::WaitCancelled { .. })) => false,
            Err(_) => needed_cleanup,
        };
        Ok((state?, time.started_at(), subscription))
    }

    fn command(&self, wait: Wait, token: Option<FencingToken>, level: u32) -> Hold {
        // The calls of one hold share no counter, so each of their requests counts as the latest.
        let attempt = if self.is_repeatable { 0 } else { self.sent_count };
        let is_resumed = self.is_repeatable && self.has_waited;
        let node = self.calls.context.node().id().try_into().expect("a node number has 10 bits");
        let call = LockCall { id: self.id, node, is_resumed };
        Hold { call: (level >= LEVEL_LOCK_CALLS).then_some(call), ..self.hold.command(attempt, wait, token) }
    }

    fn own_grant(&self, held: &v1::HoldHeld, sent_at: Instant) -> OwnGrant {
        let v1::Grant { token, slot, .. } = held.grants[0];
        let validity = Validity::new(self.options.arrived_at, sent_at, held.ttl_ms);
        OwnGrant { token: FencingToken(token), slot, validity }
    }

    fn busy_error(&self, reason: Option<Reason>) -> CallError {
        let state = self.calls.context.state();
        let stored = state.stored_limit(&self.hold.namespace, &self.hold.lock.name);
        let is_paused = stored.is_some_and(|stored| stored.capacity() == 0);
        let detail = match reason {
            _ if is_paused && matches!(self.hold.lock.mode, Mode::Permits { .. }) => {
                ": its semaphore is paused".to_owned()
            }
            Some(Reason::Busy(busy)) => busy::describe(&busy),
            _ => busy::describe_from_state(&state, &self.hold),
        };
        CallError::LockBusy { name: self.hold.lock.name.clone(), detail }
    }

    fn lost_error(&self, lost: &v1::HoldLost) -> CallError {
        match lost.reason() {
            // The repeat of such a call is a new request, which may succeed.
            _ if !self.is_repeatable => GRANT_ENDED,
            v1::LossReason::Unspecified => REQUEST_FORGOTTEN,
            reason => lost_error(Some(self.hold.lock.name.clone()), reason, &lost.note, NEW_ID_REMEDY),
        }
    }
}

impl Drop for RunningLock<'_> {
    fn drop(&mut self) {
        let request = self.hold.request;
        match (self.needs_cleanup, self.is_repeatable) {
            (false, _) => {}
            (true, true) => self.calls.abandon_queue.push(AbandonedHold { request, call: Some(self.id) }),
            // Nobody else knows the id, so nobody can repeat the request or rely on its grant.
            (true, false) => drop(self.calls.cancel_queue.new_hold_guard(request)),
        }
    }
}

fn has_passed(time: Option<Instant>) -> bool {
    time.is_some_and(|time| time_until(time).is_zero())
}
