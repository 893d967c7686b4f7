//! Acquiring locks, with or without waiting, and canceling acquires.
//!
//! **Try-locks on held locks.** A try-lock needs no log entry if `Held` is its only possible outcome. That is the case
//! if it is the first attempt of an unknown request id, and the holder's lease has not expired by the leader's clock.
//! The leader returns its clock with the read index, which a quorum confirms (M23). This path is taken only if the
//! local state shows the lock as held, so a try-lock that may succeed is submitted immediately at no extra cost. The
//! tests in `tests/reference` use randomized logs to compare each such denial with the outcome that the log would have
//! produced.
//!
//! **Waits.** A call registers its wait before it submits the command, because this node may apply the grant before the
//! outcome arrives. See `waits` for how a wait ends, and `cancel` for aborted calls.

mod response;

use std::time::Duration;

use futures_util::FutureExt as _;
use leasehold_consensus::SubmitError;
use leasehold_failpoints::failpoint;
use leasehold_proto::v1;
use leasehold_state_machine::{
    Acquire, CancelAcquire, HeldOutcome, LeaseRequest, LogTime, LossReason, Operation, Outcome, RequestId, Role,
    Wait as WaitMode,
};
use tokio::time::timeout_at;

pub(crate) use self::response::GuardedResponse;
use self::response::{disarm_if_retryable, granted_response, unguarded_error, unguarded_response};
use super::admission::{Admission, Request};
use super::cancel::CancelGuard;
use super::waits::WaitEnd;
use super::{LockCalls, WaitRoom, waits};
use crate::auth::ClientContext;
use crate::calls::context::CallTiming;
use crate::calls::statistics::CountedCall;
use crate::error::{CallError, CallResult};
use crate::quota::WaitNeed;
use crate::{convert, grant_log, validate};

/// An acquire that has been validated but not submitted.
pub(crate) struct ValidatedAcquire {
    pub(crate) acquire: Acquire,
    pub(crate) guard: CancelGuard,
    pub(crate) counted: CountedCall,
    /// Whether this is a try-lock that the local state would deny. If so, it may not need a log entry.
    appears_held: bool,
    /// See [`Admission`]. The guard stays disarmed until the acquire is admitted, because a cancel would let a rejected
    /// client write to the log.
    pub(crate) is_admitted: bool,
    pub(crate) room: WaitRoom,
}

impl ValidatedAcquire {
    /// Returns whether the response follows directly from the outcome of one command, with no further steps.
    pub(crate) fn is_single_command(&self) -> bool {
        self.acquire.wait == WaitMode::Try && !self.appears_held && self.is_admitted && !self.is_conversion()
    }

    fn is_conversion(&self) -> bool {
        matches!(self.acquire.lease, LeaseRequest::Convert { .. })
    }
}

/// Returns the value of the `call` label for metrics. Waiting acquires have their own, because their latency does not
/// reflect the node's performance.
pub(crate) fn acquire_call_label(message: &v1::AcquireRequest) -> &'static str {
    if message.wait_ms.is_some() { "acquire_wait" } else { "acquire" }
}

/// Indicates whether the command or the wait of a waiting acquire completed first.
enum AcquireEvent {
    Outcome(Result<Outcome, SubmitError>),
    WaitEnded(WaitEnd),
}

impl LockCalls {
    /// Validates an acquire request. The caller must submit the result.
    ///
    /// Dropping the result's guard before the response is delivered cancels the acquire. The exception is an acquire
    /// that has a client-supplied request id and uses an existing lease (a conversion, or an acquire under a session).
    /// The client can retry such a request, so it lasts as long as that lease unless the client cancels it (M28).
    pub(crate) fn validate_acquire(
        &self,
        mut message: v1::AcquireRequest,
        client: &ClientContext,
    ) -> CallResult<ValidatedAcquire> {
        let namespace = validate::namespace(std::mem::take(&mut message.namespace))?;
        let (request, lowest_unanswered, generated) = match message.request_id {
            Some(id) => (validate::request_id(id)?, message.lowest_unanswered, None),
            None => {
                let generated = self.request_ids.generate();
                (generated.id(), generated.lowest_unanswered(), Some(generated))
            }
        };
        let acquire = validate::acquire_request(message, namespace, request, lowest_unanswered)?;
        let state = self.context.state();
        let Admission { is_admitted, counted } = self.admit(&state, Request::Acquire(&acquire), client)?;
        grant_log::log_request(&acquire, client);
        let appears_held = acquire.wait == WaitMode::Try && state.precheck_try_lock(&acquire, LogTime(0)).is_some();
        drop(state);
        failpoint!("acquire::submit::before", pass);
        let mut guard = self.cancel_queue.new_guard(request, acquire.attempt, generated);
        guard.set_armed(is_admitted && !survives_aborted_call(&acquire, &guard));
        Ok(ValidatedAcquire { acquire, guard, counted, appears_held, is_admitted, room: WaitRoom::default() })
    }

    /// Acquires locks. Dropping the future or its result cancels the acquire, as described for
    /// [`Self::validate_acquire`].
    pub(crate) async fn acquire(
        &self,
        message: v1::AcquireRequest,
        room: WaitRoom,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<GuardedResponse> {
        let validated = ValidatedAcquire { room, ..self.validate_acquire(message, &client)? };
        self.submit_acquire(validated, time, client).await
    }

    /// Submits a validated acquire and waits for the result.
    pub(crate) fn submit_acquire(
        &self,
        validated: ValidatedAcquire,
        time: CallTiming,
        client: ClientContext,
    ) -> impl Future<Output = CallResult<GuardedResponse>> {
        if validated.is_conversion() {
            Box::pin(self.run_conversion(validated, time, client)).left_future()
        } else {
            self.run_acquire(validated, time, client).right_future()
        }
    }

    async fn run_conversion(
        &self,
        validated: ValidatedAcquire,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<GuardedResponse> {
        let operation = Operation::Acquire(validated.acquire.clone());
        let mut audits = Vec::new();
        if self.context.may_override_owner(&client, &operation) {
            audits = self.context.begin_override_audits(&client, &operation, time.deadline()).await?;
        }
        let converted = self.run_acquire(validated, time, client).await;
        for (_, audit) in audits {
            audit.finish_override(converted.as_ref().map(|it| it.result_label() == "ok").map_err(Clone::clone));
        }
        converted
    }

    async fn run_acquire(
        &self,
        validated: ValidatedAcquire,
        mut time: CallTiming,
        client: ClientContext,
    ) -> CallResult<GuardedResponse> {
        let ValidatedAcquire { mut acquire, mut guard, counted, appears_held, is_admitted, room } = validated;
        if !is_admitted {
            let confirmed = Box::pin(self.confirm_acquire(&mut acquire, &room, &counted, time, &client)).await?;
            let Some(admitted) = confirmed else {
                return self.response_for_wait_end(
                    WaitEnd::TimedOut,
                    &QueueKey::from_acquire(&acquire),
                    guard,
                    &client,
                );
            };
            time = admitted;
            guard.set_armed(!survives_aborted_call(&acquire, &guard));
        }
        if let WaitMode::For { .. } = acquire.wait {
            return Box::pin(self.acquire_with_wait(acquire, room, time, client, guard, counted)).await;
        }
        if appears_held && Box::pin(self.is_still_held(&acquire, time)).await {
            match Box::pin(self.precheck_try_lock(&acquire, time, &client)).await {
                Ok(None) => {}
                Ok(Some(held)) => {
                    self.statistics.count_failed_try(&counted, &held.name);
                    return Ok(unguarded_response(
                        self.context.redact_acquire_response(&client, convert::held_response(held)),
                        guard,
                    ));
                }
                Err(error) => return Err(unguarded_error(error, guard)),
            }
        }
        let acquire = Operation::Acquire(acquire);
        let outcome = guard.submit(self.context.node(), client.sender(), acquire, time.deadline()).await;
        self.response_for_outcome(outcome, guard, &counted, &client)
    }

    /// Confirms the admission of an acquire, and subtracts the time that this took from its wait. Returns `None` if the
    /// wait ended while the acquire was throttled.
    async fn confirm_acquire(
        &self,
        acquire: &mut Acquire,
        room: &WaitRoom,
        counted: &CountedCall,
        time: CallTiming,
        client: &ClientContext,
    ) -> CallResult<Option<CallTiming>> {
        if !room.is_available() {
            let request = Request::Acquire(acquire);
            return self.confirm_admission(request, counted, Duration::ZERO, time, client).await.map(Some);
        }
        let wait = Duration::from_millis(if let WaitMode::For { wait_ms } = acquire.wait { wait_ms } else { 0 });
        let confirmed = self.confirm_admission(Request::Acquire(acquire), counted, wait, time, client).await;
        if let WaitMode::For { wait_ms } = &mut acquire.wait {
            let left = wait.saturating_sub(time.elapsed());
            // A response covers all earlier attempts, so without a log entry only the first can get one (as in M23).
            if left.is_zero() && acquire.attempt == 1 && matches!(confirmed, Err(CallError::RateLimited { .. })) {
                return Ok(None);
            }
            *wait_ms = (*wait_ms).min(left.as_millis() as u64 + 1);
        }
        confirmed.map(Some)
    }

    /// Returns whether the locks are still held after this node has applied its own writes. The client may have just
    /// released them through this node.
    pub(super) async fn is_still_held(&self, acquire: &Acquire, time: CallTiming) -> bool {
        self.context.wait_for_own_writes(time).await;
        self.context.state().precheck_try_lock(acquire, LogTime(0)).is_some()
    }

    /// Denies a try-lock without a log entry if `Held` is its only possible outcome. Returns `None` if the try-lock
    /// must be submitted.
    pub(super) async fn precheck_try_lock(
        &self,
        acquire: &Acquire,
        time: CallTiming,
        client: &ClientContext,
    ) -> Result<Option<HeldOutcome>, CallError> {
        let Some(clock) = self.context.read_barrier(time).await? else { return Ok(None) };
        let state = self.context.state();
        client.check_role(&state, Role::Use, &acquire.namespace)?;
        Ok(state.precheck_try_lock(acquire, clock))
    }

    async fn acquire_with_wait(
        &self,
        acquire: Acquire,
        room: WaitRoom,
        time: CallTiming,
        client: ClientContext,
        mut guard: CancelGuard,
        counted: CountedCall,
    ) -> CallResult<GuardedResponse> {
        // Register before submitting, because this node may apply the grant before the outcome arrives.
        let registered = self
            .try_reserve_wait(&room, &client, WaitNeed::Required)
            .and_then(|permit| Ok((permit, self.wait_registry.register(acquire.request, acquire.attempt)?)));
        let (_permit, mut wait) = match registered {
            Ok(registered) => registered,
            Err(cause) => {
                return Box::pin(self.acquire_without_wait(acquire, cause, time, client, guard, counted)).await;
            }
        };
        let queue = QueueKey::from_acquire(&acquire);
        let outlives_call = survives_aborted_call(&acquire, &guard);
        let progress = {
            let acquire = Operation::Acquire(acquire);
            let submit = guard.submit(self.context.node(), client.sender(), acquire, time.deadline());
            tokio::select! {
                biased;
                outcome = submit => AcquireEvent::Outcome(outcome),
                end = wait.wait_for_end() => AcquireEvent::WaitEnded(end),
            }
        };
        let end = match progress {
            AcquireEvent::Outcome(Ok(Outcome::Queued(_))) => {
                self.statistics.count_queued(&counted, &queue.lock);
                match timeout_at(time.wait_deadline(), wait.wait_for_end()).await {
                    Ok(end) => end,
                    Err(_) if time.has_client_deadline() && outlives_call => {
                        return Err(CallError::DeadlineStillQueued);
                    }
                    // Dropping the guard cancels the wait.
                    Err(_) if time.has_client_deadline() => return Err(CallError::DeadlineDequeued),
                    Err(_) => return Err(disarm_if_retryable(guard, CallError::WaitTooLong)),
                }
            }
            // The command was resent after a leader failure, and the wait ended in the meantime.
            AcquireEvent::Outcome(Ok(Outcome::Ended(ended))) => waits::wait_end_from_outcome(ended),
            AcquireEvent::Outcome(outcome) => return self.response_for_outcome(outcome, guard, &counted, &client),
            // The client may have sent this request through another node too, and the grant may stem from that copy.
            // That node may abandon the grant unless our copy is also in the log, so wait for the outcome of ours.
            AcquireEvent::WaitEnded(end @ WaitEnd::Granted(_)) => match guard.wait_for_outcome().await {
                Some(Ok(Outcome::Queued(_))) => {
                    self.statistics.count_queued(&counted, &queue.lock);
                    end
                }
                None | Some(Ok(Outcome::Granted(_))) => end,
                Some(outcome) => return self.response_for_outcome(outcome, guard, &counted, &client),
            },
            AcquireEvent::WaitEnded(end) => end,
        };
        if end == WaitEnd::Stopping && guard.has_generated_id() {
            // The client will retry on another node under a different request id, so this node has to cancel the wait.
            guard.cancel_now(self.context.node()).await;
            return Err(CallError::Stopping);
        }
        self.response_for_wait_end(end, &queue, guard, &client)
    }

    /// Serves an acquire that could not start its wait because of `cause`.
    async fn acquire_without_wait(
        &self,
        mut acquire: Acquire,
        cause: CallError,
        time: CallTiming,
        client: ClientContext,
        mut guard: CancelGuard,
        counted: CountedCall,
    ) -> CallResult<GuardedResponse> {
        if let Err(error) = self.fall_back_to_try(&mut acquire, &cause, time).await {
            return Err(unguarded_error(error, guard));
        }
        let queue = QueueKey::from_acquire(&acquire);
        match guard.submit(self.context.node(), client.sender(), Operation::Acquire(acquire), time.deadline()).await {
            // Only a copy of this attempt, sent through another node, can have been queued.
            Ok(Outcome::Held(_) | Outcome::Queued(_)) => Err(unguarded_error(cause, guard)),
            Ok(Outcome::Ended(ended)) => {
                self.response_for_wait_end(waits::wait_end_from_outcome(ended), &queue, guard, &client)
            }
            outcome => self.response_for_outcome(outcome, guard, &counted, &client),
        }
    }

    /// Converts the outcome of an acquire into its response.
    pub(crate) fn response_for_outcome(
        &self,
        outcome: Result<Outcome, SubmitError>,
        mut guard: CancelGuard,
        counted: &CountedCall,
        client: &ClientContext,
    ) -> CallResult<GuardedResponse> {
        guard.record_outcome(&outcome);
        let redact = |response| self.context.redact_acquire_response(client, response);
        match outcome {
            Ok(Outcome::Granted(granted)) => Ok(granted_response(granted, guard, client)),
            Ok(Outcome::Held(held)) => {
                self.statistics.count_failed_try(counted, &held.name);
                Ok(unguarded_response(redact(convert::held_response(held)), guard))
            }
            Ok(Outcome::Ended(ended)) => Ok(unguarded_response(convert::ended_response(ended), guard)),
            Ok(Outcome::Deadlock(deadlock)) => {
                grant_log::log_deadlock(&deadlock);
                Ok(unguarded_response(redact(convert::deadlock_response(deadlock)), guard))
            }
            Ok(Outcome::Rejected(rejection)) => Err(unguarded_error(rejection.into(), guard)),
            // A queued try-lock, or the outcome of a different command. Dropping the guard undoes any effect.
            Ok(_) => Err(CallError::UnexpectedOutcome { command: "Acquire" }),
            Err(error @ SubmitError::OutcomeUnknown) => Err(disarm_if_retryable(guard, error.into())),
            Err(error) => Err(unguarded_error(error.into(), guard)),
        }
    }

    fn response_for_wait_end(
        &self,
        end: WaitEnd,
        queue: &QueueKey,
        guard: CancelGuard,
        client: &ClientContext,
    ) -> CallResult<GuardedResponse> {
        match end {
            WaitEnd::Granted(granted) => Ok(granted_response(granted, guard, client)),
            WaitEnd::TimedOut => Ok(unguarded_response(convert::wait_ended_response(self.queue_length(queue)), guard)),
            WaitEnd::RequestEnded(ended) if ended.reason == LossReason::Cancelled => {
                if let Err(cancelled) = self.check_not_cancelled(queue.request) {
                    return Err(unguarded_error(cancelled, guard));
                }
                // The wait may have been canceled because its principal was revoked.
                if let Err(revoked) = client.check_authenticated(&self.context.state()) {
                    return Err(unguarded_error(revoked, guard));
                }
                if guard.has_generated_id() {
                    // The leader considered this node down and canceled its waits (see `orphans`).
                    return Err(unguarded_error(CallError::LeaderLostDequeued, guard));
                }
                Ok(unguarded_response(convert::ended_response(ended), guard))
            }
            WaitEnd::RequestEnded(ended) => Ok(unguarded_response(convert::ended_response(ended), guard)),
            WaitEnd::Superseded { by_attempt } => Err(unguarded_error(CallError::Superseded { by_attempt }, guard)),
            WaitEnd::NoLeader if guard.has_generated_id() => Err(CallError::LeaderLostDequeued),
            WaitEnd::NoLeader => Err(disarm_if_retryable(guard, CallError::LeaderLostStillQueued)),
            // The client retries on another node with the same request id.
            WaitEnd::Stopping => Err(unguarded_error(CallError::Stopping, guard)),
        }
    }

    fn queue_length(&self, queue: &QueueKey) -> u32 {
        let length = self.context.state().waiter_count(&queue.namespace, &queue.lock);
        u32::try_from(length).unwrap_or(u32::MAX)
    }

    /// Cancels an acquire, whether it is queued or already granted.
    pub(crate) async fn cancel_acquire(
        &self,
        message: v1::CancelAcquireRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::CancelAcquireResponse> {
        let id = message.request_id.ok_or_else(|| CallError::invalid("request_id", "required"))?;
        let (request, attempt) = (validate::request_id(id)?, validate::attempt(message.attempt));
        self.admit_end(request, &client)?;
        let cancel = Operation::CancelAcquire(CancelAcquire { request, attempt, unless_renewed: false });
        match self.context.submit_audited(&client, cancel, time.deadline()).await?.into_certain()? {
            Outcome::Cancelled(cancelled) => Ok(convert::cancel_response(cancelled)),
            other => Err(CallError::from_outcome(other, "CancelAcquire")),
        }
    }
}

/// Identifies an acquire, and the wait queue of its first lock.
struct QueueKey {
    request: RequestId,
    namespace: String,
    lock: String,
}

impl QueueKey {
    fn from_acquire(acquire: &Acquire) -> Self {
        let lock = acquire.locks.first().map(|lock| lock.name.clone()).unwrap_or_default();
        Self { request: acquire.request, namespace: acquire.namespace.clone(), lock }
    }
}

/// Returns whether an acquire stays in effect when its call is aborted. One with a generated request id never does,
/// because the client could not cancel it.
fn survives_aborted_call(acquire: &Acquire, guard: &CancelGuard) -> bool {
    uses_existing_lease(acquire) && !guard.has_generated_id()
}

/// Returns whether the acquire uses the lease of a session or of the grant that it converts. That lease outlives the
/// call.
fn uses_existing_lease(acquire: &Acquire) -> bool {
    match acquire.lease {
        LeaseRequest::Dedicated { .. } | LeaseRequest::Hold { .. } => false,
        LeaseRequest::Session { .. } | LeaseRequest::Convert { .. } => true,
    }
}
