//! Holds: a single call that a client repeats to acquire locks, renew them, and detect their loss (RULES.md, M95 to
//! M98).
//!
//! Each request is one command. A long poll then waits on this node until the hold is granted or lost. The TTL in its
//! response is based only on the renewal that its own command made, so a lagging node never reports more TTL than the
//! client has.

mod anonymous;
mod loss_poll;

use std::time::Duration;

use leasehold_consensus::SubmitOutcome;
use leasehold_consensus::clock::last_tick;
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_proto::v1::hold_refused::Reason;
use leasehold_proto::v1::hold_response::State;
use leasehold_proto::v1::{self, EndHoldRequest};
use leasehold_state_machine::{
    EndHold, EndedOutcome, FencingToken, GrantOutcome, Hold, LEVEL_LOCK_CALLS, LeaseRequest, LogTime, LossReason,
    Operation, Outcome, Rejection, RequestId, RequestView, StateMachine, Wait,
};
use tokio::time::{Instant, timeout_at};

pub(crate) use self::loss_poll::LossPoll;
use super::admission::{Admission, Request};
use super::hold_subscribers::{HoldSubscription, HoldUpdate, SubscriptionKey};
use super::release::recordable_exit_status;
use super::{LockCalls, WaitRoom};
use crate::auth::ClientContext;
use crate::calls::context::{CallTiming, POLL_TIMEOUT_MAX, SubmitReply};
use crate::calls::statistics::CountedCall;
use crate::error::{CallError, CallResult};
use crate::quota::WaitNeed;
use crate::{convert, grant_log, validate};

/// Margin for clock drift, in thousandths of the TTL. Clients normally subtract it from every TTL themselves, but for
/// holds the node does so.
const DRIFT_MARGIN_PER_MILLE: u64 = 2;
/// A long poll of at least [`ALIGNED_POLL_MIN`] ends at the last of these ticks before its timeout. The standbys of a
/// node then get their responses together, and their next requests share a message to the leader.
const POLL_TICK: Duration = Duration::from_millis(200);
const ALIGNED_POLL_MIN: Duration = Duration::from_secs(2);

pub(crate) struct ValidatedHold {
    hold: Hold,
    ttl_ms: u64,
    /// How long the response may wait for a grant or a loss.
    poll_timeout: Duration,
    /// Whether this is a try-lock on a lock that is held according to the local state.
    appears_held: bool,
    /// See [`Admission`].
    is_admitted: bool,
    counted: CountedCall,
    pub(crate) room: WaitRoom,
}

/// The parts of a hold request that are needed to build its response.
pub(crate) struct HoldContext {
    request: RequestId,
    names_token: bool,
    ttl_ms: u64,
    namespace: String,
    names: Vec<String>,
    /// How long a waiting request keeps its queue position.
    queue_ttl_ms: u64,
    counted: CountedCall,
}

impl ValidatedHold {
    /// Returns whether [`Self::into_command`] and [`LockCalls::hold_state`] can be used instead of
    /// [`LockCalls::run_hold`].
    pub(crate) fn is_single_command(&self) -> bool {
        self.poll_timeout.is_zero() && !self.appears_held && self.is_admitted
    }

    pub(crate) fn into_command(self) -> (Operation, HoldContext) {
        let acquire = &self.hold.acquire;
        let pending = HoldContext {
            request: acquire.request,
            names_token: self.hold.token.is_some(),
            ttl_ms: self.ttl_ms,
            namespace: acquire.namespace.clone(),
            names: acquire.locks.iter().map(|lock| lock.name.clone()).collect(),
            queue_ttl_ms: if let Wait::For { wait_ms } = acquire.wait { wait_ms } else { 0 },
            counted: self.counted,
        };
        (Operation::Hold(self.hold), pending)
    }
}

impl HoldContext {
    fn waiting_state(&self, ahead: u32) -> State {
        State::Waiting(v1::HoldWaiting { ttl_ms: minus_drift(self.queue_ttl_ms), ahead })
    }
}

impl LockCalls {
    /// Acquires or renews the locks of a hold.
    pub(crate) async fn hold(
        &self,
        message: v1::HoldRequest,
        room: WaitRoom,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::HoldResponse> {
        let priority = message.priority;
        let validated = ValidatedHold { room, ..self.validate_hold(message, &client)? };
        Ok(v1::HoldResponse { state: Some(self.run_hold(validated, time, client).await?), priority })
    }

    pub(crate) fn validate_hold(&self, message: v1::HoldRequest, client: &ClientContext) -> CallResult<ValidatedHold> {
        let wait = Duration::from_millis(message.wait_ms.unwrap_or(0));
        let namespace = validate::namespace(message.namespace.clone())?;
        let state = self.context.state();
        let wait_ms_max = state.limits(&namespace).wait_ms_max;
        let hold = validate::hold_request(message, namespace, client.address, wait_ms_max)?;
        self.prepare_hold(&state, hold, wait, client)
    }

    /// Checks one request of a hold against the local state. Its response may take up to `wait`.
    pub(super) fn prepare_hold(
        &self,
        state: &StateMachine,
        hold: Hold,
        wait: Duration,
        client: &ClientContext,
    ) -> CallResult<ValidatedHold> {
        let Admission { is_admitted, counted } = self.admit(state, Request::Hold(&hold), client)?;
        if hold.token.is_none() {
            grant_log::log_request(&hold.acquire, client);
        }
        let appears_held = hold.token.is_none()
            && hold.acquire.wait == Wait::Try
            && state.precheck_try_lock(&hold.acquire, LogTime(0)).is_some();
        let LeaseRequest::Hold { ttl_ms } = hold.acquire.lease else { unreachable!("always a hold request") };
        let poll_timeout = wait.min(Duration::from_millis(ttl_ms / 3)).min(POLL_TIMEOUT_MAX);
        Ok(ValidatedHold { hold, ttl_ms, poll_timeout, appears_held, is_admitted, counted, room: WaitRoom::default() })
    }

    pub(crate) async fn run_hold(
        &self,
        mut validated: ValidatedHold,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<State> {
        // The rare paths are boxed, to keep the future of the common one small.
        let has_room = validated.room.is_available();
        let wait_max = if has_room { validated.poll_timeout } else { Duration::ZERO };
        let time = match self.admit_hold(&mut validated, wait_max, time, &client).await {
            // Clients treat an error as the failure of a node, whereas `waiting` makes them repeat the request.
            Err(CallError::RateLimited { .. }) if has_room && validated.hold.acquire.wait != Wait::Try => {
                return Ok(State::Waiting(v1::HoldWaiting::default()));
            }
            admitted => admitted?,
        };
        if validated.appears_held
            && let Some(denied) = Box::pin(self.deny_if_held(&validated, time, &client)).await?
        {
            return Ok(denied);
        }
        if !validated.poll_timeout.is_zero() {
            return Box::pin(self.long_poll(validated, time, client)).await;
        }
        let (operation, pending) = validated.into_command();
        let submitted = self.submit_hold(operation, &pending, time, &client).await;
        self.hold_state(&pending, submitted, &client)
    }

    /// Confirms the admission of a hold that the local state did not admit, and waits for up to `wait_max` if it is
    /// throttled. Returns the deadlines for the rest of the call.
    pub(super) async fn admit_hold(
        &self,
        validated: &mut ValidatedHold,
        wait_max: Duration,
        mut time: CallTiming,
        client: &ClientContext,
    ) -> CallResult<CallTiming> {
        if let ValidatedHold { is_admitted: false, hold, counted, .. } = &*validated {
            time = Box::pin(self.confirm_admission(Request::Hold(hold), counted, wait_max, time, client)).await?;
            validated.is_admitted = true;
        }
        Ok(time)
    }

    async fn submit_hold(
        &self,
        operation: Operation,
        pending: &HoldContext,
        time: CallTiming,
        client: &ClientContext,
    ) -> SubmitReply {
        let submitted = self.context.submit_audited(client, operation, time.deadline()).await;
        if pending.may_be_anonymous(&submitted, client) {
            return Box::pin(self.renew_anonymous_hold(pending, submitted, time, client)).await;
        }
        submitted
    }

    /// Denies a try-lock without a log entry if `Held` is its only possible outcome (M23).
    async fn deny_if_held(
        &self,
        validated: &ValidatedHold,
        time: CallTiming,
        client: &ClientContext,
    ) -> CallResult<Option<State>> {
        let ValidatedHold { hold, counted, .. } = validated;
        if !self.is_still_held(&hold.acquire, time).await {
            return Ok(None);
        }
        let held = self.precheck_try_lock(&hold.acquire, time, client).await?;
        let held = held.inspect(|held| self.statistics.count_failed_try(counted, &held.name));
        Ok(held.map(|held| self.denied_state(client, convert::held_response(held))))
    }

    /// Submits a hold, and then waits for its grant or its loss.
    async fn long_poll(
        &self,
        mut validated: ValidatedHold,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<State> {
        let room = std::mem::take(&mut validated.room);
        let ValidatedHold { ref hold, ttl_ms, poll_timeout, .. } = validated;
        let (request, is_renewal) = (hold.acquire.request, hold.token.is_some());
        // Subscribe before submitting, because this node may apply the grant before the outcome arrives.
        let waiting = if is_renewal {
            None
        } else {
            let subscribed = self
                .try_reserve_wait(&room, &client, WaitNeed::Required)
                .and_then(|permit| Ok((permit, self.hold_subscribers.subscribe(SubscriptionKey::Request(request))?)));
            match subscribed {
                Ok((permit, subscription)) => Some((permit, subscription, hold.clone())),
                Err(cause) => return Box::pin(self.hold_without_wait(validated, cause, time, client)).await,
            }
        };
        let tick = if poll_timeout < ALIGNED_POLL_MIN { Duration::ZERO } else { POLL_TICK };
        let poll_deadline = last_tick(self.started_at, tick, time.started_at() + poll_timeout);
        let (operation, pending) = validated.into_command();
        let HoldContext { namespace, names, queue_ttl_ms, counted, .. } = &pending;
        match (self.submit_hold(operation, &pending, time, &client).await, waiting) {
            (Ok(SubmitOutcome::Certain(Outcome::Granted(granted))), None) => {
                let subscription = self.hold_subscribers.subscribe(SubscriptionKey::Lease(granted.lease));
                // The subscription reports a loss from now on. Check the state for one that has already happened.
                let view = self.context.state().request_status(request);
                // A lagging node may still have the end of an earlier wait of this hold, which is not a loss.
                if let RequestView::Ended { outcome, .. } = view
                    && granted.grants.iter().any(|grant| outcome.token == Some(grant.token))
                {
                    return Ok(self.lost_state_with_note(outcome, namespace, names));
                }
                let held = held_state(&granted, names, granted.left_ms, &client);
                // Admission does not authorize a renewal. Only its outcome shows that the client may use room to wait.
                let permit = self.try_reserve_wait(&room, &client, WaitNeed::Optional);
                // The renewal is committed. If the call cannot wait (a limit or shutdown), respond immediately.
                let (Ok(subscription), Ok(_)) = (subscription, &permit) else { return Ok(held) };
                Ok(wait_for_loss(subscription, poll_deadline, held).await)
            }
            (Ok(SubmitOutcome::Certain(Outcome::Queued(queued))), Some((_permit, mut subscription, hold))) => {
                self.statistics.count_queued(counted, &names[0]);
                Ok(match timeout_at(poll_deadline, subscription.wait_for_update()).await {
                    // Until it is renewed, `apply` assumes that the client has not received this grant (M117).
                    Ok(HoldUpdate::Granted(granted, _)) if granted.min_hold_ms > 0 => {
                        match self.extend_to_full_ttl(hold, &granted, &client).await {
                            Some(renewed) => held_state(&renewed, names, ttl_ms.min(renewed.left_ms), &client),
                            None => State::Waiting(v1::HoldWaiting::default()),
                        }
                    }
                    // No extension is needed. This request extended the queue deadline by at least the full TTL, and
                    // the granted lease lasts until that deadline.
                    Ok(HoldUpdate::Granted(granted, at))
                        if ttl_ms <= *queue_ttl_ms && at.plus_ms(granted.left_ms) >= queued.deadline =>
                    {
                        held_state(&granted, names, ttl_ms, &client)
                    }
                    Ok(HoldUpdate::Granted(granted, _)) => {
                        let granted = self.extend_to_full_ttl(hold, &granted, &client).await.unwrap_or(granted);
                        held_state(&granted, names, ttl_ms.min(granted.left_ms), &client)
                    }
                    Ok(HoldUpdate::WaitEnded(reason @ LossReason::Released)) => lost_state(Some(reason), String::new()),
                    Ok(HoldUpdate::WaitEnded(_)) => {
                        self.check_not_cancelled(request)?;
                        State::Waiting(v1::HoldWaiting::default())
                    }
                    Ok(HoldUpdate::NoLeader) => return Err(CallError::LeaderLostStillQueued),
                    // Waiters ahead of this one may have left in the meantime.
                    _ => pending.waiting_state(
                        self.context.state().count_waiters_ahead(request).unwrap_or(u32::MAX).min(queued.ahead),
                    ),
                })
            }
            (submitted, _) => self.hold_state(&pending, submitted, &client),
        }
    }

    /// Serves an admitted request that could not start its wait because of `cause`.
    pub(super) async fn hold_without_wait(
        &self,
        mut validated: ValidatedHold,
        cause: CallError,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<State> {
        self.fall_back_to_try(&mut validated.hold.acquire, &cause, time).await?;
        let (operation, pending) = validated.into_command();
        let submitted = self.submit_hold(operation, &pending, time, &client).await;
        match self.hold_state(&pending, submitted, &client)? {
            State::Refused(_) => Err(cause),
            state => Ok(state),
        }
    }

    /// Converts the outcome of a hold command into the state to report.
    pub(crate) fn hold_state(
        &self,
        pending: &HoldContext,
        submitted: SubmitReply,
        client: &ClientContext,
    ) -> CallResult<State> {
        match submitted?.into_certain()? {
            Outcome::Granted(granted) => Ok(held_state(&granted, &pending.names, granted.left_ms, client)),
            Outcome::Queued(queued) => {
                self.statistics.count_queued(&pending.counted, &pending.names[0]);
                Ok(pending.waiting_state(queued.ahead))
            }
            Outcome::Ended(ended) => Ok(self.lost_state_with_note(ended, &pending.namespace, &pending.names)),
            Outcome::Held(held) => {
                self.statistics.count_failed_try(&pending.counted, &held.name);
                Ok(self.denied_state(client, convert::held_response(held)))
            }
            Outcome::Deadlock(deadlock) => {
                grant_log::log_deadlock(&deadlock);
                Ok(self.denied_state(client, convert::deadlock_response(deadlock)))
            }
            Outcome::Rejected(Rejection::NotHeld { reason, .. }) => Ok(lost_state(reason, String::new())),
            // This request was delayed, and a later one has superseded it.
            Outcome::Rejected(Rejection::Superseded { .. }) => Ok(State::Waiting(v1::HoldWaiting::default())),
            Outcome::Rejected(Rejection::BodyMismatch) => Err(CallError::HoldMismatch),
            other => Err(CallError::from_outcome(other, "Hold")),
        }
    }

    /// Extends the lease of a waiter that was just granted to the full TTL. This is safe because the client is still
    /// waiting for the response. Returns `None` if that fails; the client's next request then extends it.
    async fn extend_to_full_ttl(
        &self,
        hold: Hold,
        granted: &GrantOutcome,
        client: &ClientContext,
    ) -> Option<GrantOutcome> {
        // Use a new deadline, because the wait may have used up the call's own.
        let time = CallTiming::start(None, self.context.options());
        let renewal = Operation::Hold(Hold { token: granted.grants.first().map(|grant| grant.token), ..hold });
        match self.context.submit_audited(client, renewal, time.deadline()).await {
            Ok(SubmitOutcome::Certain(Outcome::Granted(extended))) => Some(extended),
            _ => None,
        }
    }

    fn denied_state(&self, client: &ClientContext, response: v1::AcquireResponse) -> State {
        let reason = match self.context.redact_acquire_response(client, response).result {
            Some(AcquireResult::Busy(busy)) => Some(Reason::Busy(busy)),
            Some(AcquireResult::Deadlock(deadlock)) => Some(Reason::Deadlock(deadlock)),
            _ => None,
        };
        State::Refused(v1::HoldRefused { reason })
    }

    fn lost_state_with_note(&self, ended: EndedOutcome, namespace: &str, names: &[String]) -> State {
        let note = ended.token.and_then(|first| {
            let tokens = first.0..first.0 + names.len() as u64;
            let state = self.context.state();
            names.iter().find_map(|name| force_release_note(&state, namespace, name, &tokens))
        });
        lost_state(Some(ended.reason), note.unwrap_or_default())
    }

    /// Ends a hold, even if the cluster has not seen it yet.
    pub(crate) async fn end_hold(
        &self,
        message: EndHoldRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::EndHoldResponse> {
        let end = self.validate_end_hold(&message, &client)?;
        end_hold_response(self.context.submit_audited(&client, end, time.deadline()).await)
    }

    pub(crate) fn validate_end_hold(&self, message: &EndHoldRequest, client: &ClientContext) -> CallResult<Operation> {
        self.prepare_end_hold(validate::hold_id(&message.id)?, None, message.exit_status, client)
    }

    pub(super) fn prepare_end_hold(
        &self,
        request: RequestId,
        token: Option<FencingToken>,
        exit_status: Option<i32>,
        client: &ClientContext,
    ) -> CallResult<Operation> {
        self.admit_end(request, client)?;
        let exit_status = recordable_exit_status(exit_status, || self.context.state().level());
        let token = token.filter(|_| self.context.state().level() >= LEVEL_LOCK_CALLS);
        Ok(Operation::EndHold(EndHold { request, exit_status, token }))
    }
}

/// Returns the metric label of a hold request. Those that may be delayed on purpose have labels of their own.
pub(crate) fn hold_label(may_wait: bool, names_token: bool) -> &'static str {
    match (may_wait, names_token) {
        (true, _) => "hold_wait",
        (false, true) => "renew",
        (false, false) => "hold",
    }
}

pub(crate) fn end_hold_response(submitted: SubmitReply) -> CallResult<v1::EndHoldResponse> {
    let outcome = match submitted? {
        // Every attempt of `EndHold` reports how the hold ended, even if an earlier attempt ended it.
        SubmitOutcome::Ambiguous(outcome @ Outcome::Released(_)) => outcome,
        submitted => submitted.into_certain()?,
    };
    match outcome {
        Outcome::Released(released) => {
            let lock = released.first();
            let reason = convert::loss_reason(lock.and_then(|lock| lock.reason)).into();
            Ok(v1::EndHoldResponse { released: lock.is_some_and(|lock| lock.released), reason })
        }
        other => Err(CallError::from_outcome(other, "EndHold")),
    }
}

/// Waits until the held locks are lost. Returns `held` if that has not happened by `deadline`, or if the node
/// loses its leader: an error would keep the client from counting a renewal that is committed.
async fn wait_for_loss(mut subscription: HoldSubscription, deadline: Instant, held: State) -> State {
    match timeout_at(deadline, subscription.wait_for_update()).await {
        Ok(HoldUpdate::Lost { reason, note }) => lost_state(Some(reason), note),
        _ => held,
    }
}

fn force_release_note(
    state: &StateMachine,
    namespace: &str,
    name: &str,
    tokens: &std::ops::Range<u64>,
) -> Option<String> {
    let loss = state.get_lock_truncated(namespace, name, 0)?.last_lost?;
    (tokens.contains(&loss.token.0) && !loss.note.is_empty()).then_some(loss.note)
}

/// Builds the held state, with the grants in the order of `names`. That order may differ between the requests of a
/// hold.
fn held_state(granted: &GrantOutcome, names: &[String], ttl_ms: u64, client: &ClientContext) -> State {
    grant_log::log_delivery(granted, client);
    let mut grants = convert::grants(&granted.grants);
    grants.sort_by_key(|grant| names.iter().position(|name| *name == grant.name));
    State::Held(v1::HoldHeld { grants, ttl_ms: minus_drift(ttl_ms), min_hold_ms: granted.min_hold_ms })
}

fn lost_state(reason: Option<LossReason>, note: String) -> State {
    State::Lost(v1::HoldLost { reason: convert::loss_reason(reason).into(), note })
}

/// Returns the TTL minus the margin for clock drift.
pub(super) fn minus_drift(ttl_ms: u64) -> u64 {
    ttl_ms.saturating_sub((ttl_ms * DRIFT_MARGIN_PER_MILLE).div_ceil(1_000))
}
