//! Taking locks, at once or after a wait, and giving up.
//!
//! **Tries on held locks.** A try needs no log entry where "held" is all that the log could answer: it is the first
//! attempt of an unknown id, and the holder is not due by the leader's clock. The leader tells its clock with the read
//! index, which a majority confirms (M23). The tables of this node say whether it is worth asking. So a try that may be
//! granted costs nothing more, and its command goes out at once. The random logs of `tests/reference` compare each
//! such refusal with what the log would have answered.
//!
//! **Waits.** A call registers its wait before it submits, because this node may apply the grant before the outcome
//! comes back. What ends a wait is in `waits`, what becomes of a call that breaks off in `cancel`.

use leasehold_consensus::SubmitError;
use leasehold_failpoints::failpoint;
use leasehold_proto::v1;
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_state_machine::{
    Acquire, CancelAcquire, HeldOutcome, LEVEL_MAX, LeaseRequest, LogTime, LossReason, Operation, Outcome, Role,
    Wait as WaitMode,
};
use tokio::time::timeout_at;

use super::cancel::CancelGuard;
use super::{CallHandler, CallTiming, WaitEnd, waits};
use crate::auth::ClientContext;
use crate::error::CallError;
use crate::{convert, validate};

/// An answer that was not handed out yet. Until then, dropping it gives up what was acquired.
#[derive(Debug)]
pub(crate) struct GuardedResponse {
    response: v1::AcquireResponse,
    guard: Option<CancelGuard>,
}

impl GuardedResponse {
    /// The answer. From here on the lease, or the client's own cancel, ends the grant.
    pub(crate) fn into_response(self) -> v1::AcquireResponse {
        if let Some(guard) = self.guard {
            guard.disarm();
        }
        self.response
    }

    /// The result in a word, for a counter.
    pub(crate) fn result_label(&self) -> &'static str {
        match &self.response.result {
            Some(AcquireResult::Granted(_)) => "ok",
            Some(AcquireResult::Held(_)) => "held",
            Some(AcquireResult::WaitEnded(_)) => "wait_ended",
            Some(AcquireResult::Ended(_)) => "ended",
            Some(AcquireResult::Deadlock(_)) => "deadlock",
            None => "none",
        }
    }

    /// Whether other holders are in the way.
    pub(crate) fn is_denied(&self) -> bool {
        matches!(self.response.result, Some(AcquireResult::Held(_) | AcquireResult::Deadlock(_)))
    }

    /// The answer, and the guard that gives up what was acquired, for callers that hand the answer out later.
    pub(crate) fn into_parts(self) -> (v1::AcquireResponse, Option<CancelGuard>) {
        (self.response, self.guard)
    }
}

/// An acquire that was checked, and not submitted yet.
pub(crate) struct ValidatedAcquire {
    pub(crate) acquire: Acquire,
    pub(crate) guard: CancelGuard,
    /// By the tables of this node the locks are held. So the leader may say so without a log entry.
    may_be_busy: bool,
    /// By the state of this node the client lacks permission. The guard is not armed until that is settled, because a
    /// cancel would let such a client write to the log.
    may_be_denied: bool,
}

impl ValidatedAcquire {
    /// Whether the outcome of its command is the answer. All others need more than one step.
    pub(crate) fn is_single_command(&self) -> bool {
        self.acquire.wait == WaitMode::Try && !self.may_be_busy && !self.may_be_denied
    }
}

/// The name under which an acquire is counted. Waits have their own, because their times say nothing of the node.
pub(crate) fn acquire_call_label(message: &v1::AcquireRequest) -> &'static str {
    if message.wait_ms.is_some() { "acquire_wait" } else { "acquire" }
}

/// What came first for an acquire that may wait.
enum AcquireProgress {
    Outcome(Result<Outcome, SubmitError>),
    WaitEnd(WaitEnd),
}

impl CallHandler {
    /// Checks a request to take locks. The caller has to submit what this returns.
    ///
    /// Dropping the guard before the answer is handed out gives the acquire up. There is one exception: an acquire with
    /// a request id of its client that is a convert or under a session. It lives with that lease until the client
    /// cancels it, because the client can come back for it (M28).
    pub(crate) fn validate_acquire(
        &self,
        mut message: v1::AcquireRequest,
        client: &ClientContext,
    ) -> Result<ValidatedAcquire, CallError> {
        self.check_health()?;
        let namespace = validate::namespace(std::mem::take(&mut message.namespace))?;
        let (request, lowest_unanswered, generated) = match message.request_id {
            Some(id) => (validate::request_id(id)?, message.lowest_unanswered, None),
            None => {
                let generated = self.request_ids.generate();
                (generated.id(), generated.lowest_unanswered(), Some(generated))
            }
        };
        let (acquire, may_be_busy, may_be_denied, level) = {
            let state = self.node.state();
            let limits = state.limits(&namespace);
            let acquire = validate::acquire(message, namespace, request, lowest_unanswered, &limits)?;
            let may_be_busy = acquire.wait == WaitMode::Try && state.precheck_try_lock(&acquire, LogTime(0)).is_some();
            let may_be_denied = client.check_role(&state, Role::Use, &acquire.namespace).is_err();
            (acquire, may_be_busy, may_be_denied, state.cluster().map_or(LEVEL_MAX, |_| state.level()))
        };
        if !matches!(acquire.lease, LeaseRequest::Convert { .. }) {
            // A convert adds no grant.
            self.check_can_grant(request)?;
            // A later attempt may ask for the answer to an earlier one.
            if acquire.attempt <= 1 {
                self.memory.check()?;
            }
        }
        failpoint!("acquire::submit::before", pass);
        let mut guard = self.cancel_queue.guard(request, acquire.attempt, level, generated);
        guard.set_armed(!may_be_denied && !survives_aborted_call(&acquire, &guard));
        Ok(ValidatedAcquire { acquire, guard, may_be_busy, may_be_denied })
    }

    /// Takes locks. Dropping the future, or its answer, gives up as [`Self::validate_acquire`] says.
    pub(crate) async fn acquire(
        &self,
        message: v1::AcquireRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> Result<GuardedResponse, CallError> {
        let validated = self.validate_acquire(message, &client)?;
        self.submit_acquire(validated, time, client).await
    }

    /// Submits an acquire, and waits for its answer.
    pub(crate) async fn submit_acquire(
        &self,
        validated: ValidatedAcquire,
        time: CallTiming,
        client: ClientContext,
    ) -> Result<GuardedResponse, CallError> {
        let ValidatedAcquire { acquire, mut guard, may_be_busy, may_be_denied } = validated;
        if may_be_denied {
            let lock = acquire.locks.first().map(|lock| &*lock.name);
            let authorized = Box::pin(self.authorize(&client, Role::Use, &acquire.namespace, time)).await;
            authorized.map_err(|error| error.with_lock(lock))?;
            guard.set_armed(!survives_aborted_call(&acquire, &guard));
        }
        if let WaitMode::For { .. } = acquire.wait {
            return Box::pin(self.acquire_with_wait(acquire, time, client, guard)).await;
        }
        if may_be_busy && Box::pin(self.is_busy_after_own_writes(&acquire, time)).await {
            match Box::pin(self.precheck_try_lock(&acquire, time, &client)).await {
                Ok(None) => {}
                Ok(Some(held)) => {
                    return Ok(unguarded_response(self.redact_acquire_response(&client, convert::held(held)), guard));
                }
                Err(error) => {
                    guard.disarm();
                    return Err(error);
                }
            }
        }
        let acquire = Operation::Acquire(acquire);
        let outcome = guard.submit(&self.node, client.principal, acquire, time.deadline()).await;
        self.response_for_outcome(outcome, guard, &client)
    }

    /// Whether the locks are still held once this node has applied its own writes. The client may just have released
    /// them through this node.
    pub(super) async fn is_busy_after_own_writes(&self, acquire: &Acquire, time: CallTiming) -> bool {
        self.wait_for_own_writes(time).await;
        self.node.state().precheck_try_lock(acquire, LogTime(0)).is_some()
    }

    /// Answers a try on a held lock without a log entry, where "held" is all that the log could say.
    pub(super) async fn precheck_try_lock(
        &self,
        acquire: &Acquire,
        time: CallTiming,
        client: &ClientContext,
    ) -> Result<Option<HeldOutcome>, CallError> {
        let Some(clock) = self.read_barrier(time).await? else { return Ok(None) };
        let state = self.node.state();
        client.check_role(&state, Role::Use, &acquire.namespace)?;
        Ok(state.precheck_try_lock(acquire, clock))
    }

    async fn acquire_with_wait(
        &self,
        acquire: Acquire,
        time: CallTiming,
        client: ClientContext,
        mut guard: CancelGuard,
    ) -> Result<GuardedResponse, CallError> {
        // Before the command is submitted: this node may apply the grant before the outcome comes back.
        let share = self.quotas.waits.try_acquire(self.quota_class(client.principal));
        let registered = share.and_then(|share| Ok((share, self.waits.register(acquire.request, acquire.attempt)?)));
        let (_share, mut wait) = match registered {
            Ok(registered) => registered,
            Err(error) => {
                guard.disarm();
                return Err(error);
            }
        };
        let queue = QueueKey::from_acquire(&acquire);
        let outlives_call = survives_aborted_call(&acquire, &guard);
        let progress = {
            let acquire = Operation::Acquire(acquire);
            let submit = guard.submit(&self.node, client.principal, acquire, time.deadline());
            tokio::select! {
                biased;
                outcome = submit => AcquireProgress::Outcome(outcome),
                end = wait.wait_for_end() => AcquireProgress::WaitEnd(end),
            }
        };
        let end = match progress {
            AcquireProgress::Outcome(Ok(Outcome::Queued(_))) => {
                match timeout_at(time.wait_deadline(), wait.wait_for_end()).await {
                    Ok(end) => end,
                    Err(_) if time.has_client_deadline() && outlives_call => {
                        return Err(CallError::ClientDeadlineStillQueued);
                    }
                    // Dropping the guard cancels the wait.
                    Err(_) if time.has_client_deadline() => return Err(CallError::ClientDeadline),
                    Err(_) => return Err(disarm_if_retryable(guard, CallError::WaitTooLong)),
                }
            }
            // A leader went away before it answered. The command was sent again, and the wait has ended meanwhile.
            AcquireProgress::Outcome(Ok(Outcome::Ended(ended))) => waits::wait_end_from_outcome(ended),
            AcquireProgress::Outcome(outcome) => return self.response_for_outcome(outcome, guard, &client),
            // The grant may belong to another send of the request. The node of that send gives the grant up, unless the
            // log has this send too. So wait until it has.
            AcquireProgress::WaitEnd(end @ WaitEnd::Granted(_)) => match guard.wait_for_outcome().await {
                None | Some(Ok(Outcome::Queued(_) | Outcome::Granted(_))) => end,
                Some(outcome) => return self.response_for_outcome(outcome, guard, &client),
            },
            AcquireProgress::WaitEnd(end) => end,
        };
        if end == WaitEnd::Stopping && guard.has_generated_id() {
            // The client will ask another node, under another id. Nothing else can cancel this wait.
            guard.cancel_now(&self.node).await;
            return Err(CallError::Stopping);
        }
        self.response_for_wait_end(end, &queue, guard, &client)
    }

    /// The answer to a caller whose acquire had this outcome.
    pub(crate) fn response_for_outcome(
        &self,
        outcome: Result<Outcome, SubmitError>,
        mut guard: CancelGuard,
        client: &ClientContext,
    ) -> Result<GuardedResponse, CallError> {
        guard.record_outcome(&outcome);
        match outcome {
            Ok(Outcome::Granted(granted)) => Ok(guarded_response(convert::granted(granted), guard)),
            Ok(Outcome::Held(held)) => {
                Ok(unguarded_response(self.redact_acquire_response(client, convert::held(held)), guard))
            }
            Ok(Outcome::Ended(ended)) => Ok(unguarded_response(convert::ended(ended), guard)),
            Ok(Outcome::Deadlock(deadlock)) => {
                Ok(unguarded_response(self.redact_acquire_response(client, convert::deadlock(deadlock)), guard))
            }
            Ok(Outcome::Refused(rejection)) => {
                guard.disarm();
                Err(rejection.into())
            }
            // A try that was queued, or the outcome of another command. Dropping the guard gives up whatever it did.
            Ok(_) => Err(CallError::UnexpectedOutcome { command: "Acquire" }),
            Err(error @ SubmitError::OutcomeUnknown) => Err(disarm_if_retryable(guard, error.into())),
            Err(error) => {
                guard.disarm();
                Err(error.into())
            }
        }
    }

    fn response_for_wait_end(
        &self,
        end: WaitEnd,
        queue: &QueueKey,
        mut guard: CancelGuard,
        client: &ClientContext,
    ) -> Result<GuardedResponse, CallError> {
        match end {
            WaitEnd::Granted(granted) => {
                guard.record_grant();
                Ok(guarded_response(convert::granted(granted), guard))
            }
            WaitEnd::Expired => Ok(unguarded_response(convert::wait_ended(self.queue_length(queue)), guard)),
            WaitEnd::Ended(ended) if ended.reason == LossReason::Cancelled => {
                // It may have ended because its caller was revoked.
                if let Err(revoked) = client.check_authenticated(&self.node.state()) {
                    guard.disarm();
                    return Err(revoked);
                }
                if guard.has_generated_id() {
                    // The other nodes took this one for gone, and cancelled its waits (see `orphans`).
                    guard.disarm();
                    return Err(CallError::WaitDropped);
                }
                Ok(unguarded_response(convert::ended(ended), guard))
            }
            WaitEnd::Ended(ended) => Ok(unguarded_response(convert::ended(ended), guard)),
            WaitEnd::Superseded { by } => {
                guard.disarm();
                Err(CallError::Superseded { by })
            }
            WaitEnd::NoLeader if guard.has_generated_id() => Err(CallError::WaitDropped),
            WaitEnd::NoLeader => Err(disarm_if_retryable(guard, CallError::WaitLeaderLost)),
            // The client asks another node, under the same request id.
            WaitEnd::Stopping => {
                guard.disarm();
                Err(CallError::Stopping)
            }
        }
    }

    fn queue_length(&self, queue: &QueueKey) -> u32 {
        let length = self.node.state().waiter_count(&queue.namespace, &queue.lock);
        u32::try_from(length).unwrap_or(u32::MAX)
    }

    /// Gives up a wait, or a grant.
    pub(crate) async fn cancel_acquire(
        &self,
        message: v1::CancelAcquireRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> Result<v1::CancelAcquireResponse, CallError> {
        self.check_health()?;
        let id = message.request_id.ok_or_else(|| CallError::invalid("request_id", "required"))?;
        let cancel = CancelAcquire {
            request: validate::request_id(id)?,
            attempt: validate::attempt(message.attempt),
            unless_renewed: false,
        };
        if client.principal.is_none() {
            // The log takes a cancel without a name for one of a node.
            client.check_authenticated(&self.node.state())?;
        }
        let cancel = Operation::CancelAcquire(cancel);
        match self.node.submit_as(client.principal, cancel, time.deadline()).await?.into_certain()? {
            Outcome::Cancelled(cancelled) => Ok(convert::cancelled(cancelled)),
            Outcome::Refused(rejection) => Err(rejection.into()),
            _ => Err(CallError::UnexpectedOutcome { command: "CancelAcquire" }),
        }
    }
}

/// The queue of the first lock of an acquire.
struct QueueKey {
    namespace: String,
    lock: String,
}

impl QueueKey {
    fn from_acquire(acquire: &Acquire) -> Self {
        let lock = acquire.locks.first().map(|lock| lock.name.clone()).unwrap_or_default();
        Self { namespace: acquire.namespace.clone(), lock }
    }
}

/// Whether an acquire is left alone when its call breaks off. Only this node can cancel one whose id it generated.
fn survives_aborted_call(acquire: &Acquire, guard: &CancelGuard) -> bool {
    uses_existing_lease(acquire) && !guard.has_generated_id()
}

/// Whether a broken call cancels nothing: the client has a session, or the grant that it converts, to come back to.
fn uses_existing_lease(acquire: &Acquire) -> bool {
    match acquire.lease {
        LeaseRequest::Own { .. } | LeaseRequest::Hold { .. } => false,
        LeaseRequest::Session { .. } | LeaseRequest::Convert { .. } => true,
    }
}

/// An answer that tells of a grant. The guard stays armed until the answer is handed out.
fn guarded_response(response: v1::AcquireResponse, guard: CancelGuard) -> GuardedResponse {
    failpoint!("grant::answer::before", pass);
    GuardedResponse { response, guard: Some(guard) }
}

/// An answer after which nothing is left to cancel.
fn unguarded_response(response: v1::AcquireResponse, guard: CancelGuard) -> GuardedResponse {
    guard.disarm();
    GuardedResponse { response, guard: None }
}

/// Leaves the acquire as it is, so that its client can ask again. Without a request id the client cannot: then dropping
/// the guard cancels the acquire.
fn disarm_if_retryable(guard: CancelGuard, error: CallError) -> CallError {
    if !guard.has_generated_id() {
        guard.disarm();
    }
    error
}
