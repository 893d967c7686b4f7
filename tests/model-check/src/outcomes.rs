//! Delivers command outcomes to clients and records them for the invariant checks.

use leasehold_state_machine::{CancelOutcome, LossReason, Outcome, Rejection, RenewOutcome};

use super::client::{AcquirePhase, CallId, Response, SessionState};
use super::coverage::CoveragePoint;
use super::deadlocks;
use super::delivery::Delivery;
use super::events::{grant_response, plan_of, respond_to_calls};
use super::invariant::Invariant::ValidCommandsAreAccepted;
use super::message::{Message, MessageKind, RequestKey, last_sent_call, session_id};
use super::run::Context;
use super::scenario::{AcquirePlan, OperatorAction, Scenario};
use super::seeded::SeededBug;
use super::state::{RequestHistory, State};
use super::transition::task_mut;

/// Handles the outcome of a delivered message.
pub(super) fn handle_outcome(run: &Context, state: &mut State, delivery: Delivery<'_>, outcome: &Outcome) {
    let message = delivery.message;
    match (&message.kind, outcome) {
        (MessageKind::Operator(OperatorAction::UnsetLimit), Outcome::Rejected(Rejection::MixedPermitLimits { .. }))
        | (MessageKind::Operator(_), Outcome::Done | Outcome::WaitsCancelled(0)) => {}
        (MessageKind::Operator(OperatorAction::CancelWait { client }), Outcome::WaitsCancelled(1)) => {
            state.request_history_mut((*client, 1)).is_wait_cancelled = true;
        }
        (_, Outcome::Rejected(rejection)) => handle_rejection(run, state, message, rejection),
        (MessageKind::Acquire { .. }, _) => handle_acquire_outcome(run, state, delivery, outcome),
        (MessageKind::OpenSession { client }, Outcome::SessionOpened(opened)) => match state.client(*client).session {
            SessionState::Opening { sent_at } => {
                let local_deadline = state.last_valid_step(&run.scenario, sent_at, opened.left_ms);
                state.client_mut(*client).session = SessionState::Open { local_deadline };
            }
            _ => run.coverage.record(CoveragePoint::DuplicateSessionOpen),
        },
        (MessageKind::Cancel { client, counter, attempt, .. }, Outcome::Cancelled(cancelled)) => {
            record_cancel_outcome(run, state, (*client, *counter), u32::from(*attempt), cancelled);
            handle_cancel_response(run, state, message, cancelled);
        }
        (MessageKind::Abandon { client, counter, call }, Outcome::Cancelled(cancelled)) => {
            record_cancel_outcome(run, state, (*client, *counter), u32::from(call.attempt), cancelled);
        }
        (MessageKind::Release { .. }, Outcome::Released(released)) => {
            let any = released.iter().any(|release| release.released);
            run.coverage.record(if any { CoveragePoint::Released } else { CoveragePoint::StaleRelease });
        }
        (MessageKind::Renew { client, lease, sent_at }, Outcome::Renewed(renewed)) => {
            handle_renew_response(run, state, *client, *lease, *sent_at, &renewed[0]);
        }
        (MessageKind::CloseLease { .. }, Outcome::LeaseClosed(closed)) => {
            if closed.closed {
                run.coverage.record(CoveragePoint::SessionClosed);
            }
        }
        (MessageKind::ForceRelease { .. }, Outcome::ForceReleased(force)) => {
            let point = if force.released { CoveragePoint::ForceReleased } else { CoveragePoint::StaleForceRelease };
            run.coverage.record(point);
        }
        (kind, outcome) => state.record_violation(ValidCommandsAreAccepted, format!("{kind:?} returned {outcome:?}")),
    }
}

fn handle_rejection(run: &Context, state: &mut State, message: &Message, rejection: &Rejection) {
    let is_client_error = matches!(
        rejection,
        Rejection::Invalid { .. }
            | Rejection::BodyMismatch
            | Rejection::WrongToken { .. }
            | Rejection::FormatLevel { .. }
            | Rejection::NotBootstrapped
            | Rejection::GracePeriod { .. }
            | Rejection::ClosedToRedis { .. }
            | Rejection::OutdatedAccessVersion { .. }
            | Rejection::Denied(_)
    );
    match message.kind {
        MessageKind::Acquire { client, counter, call, .. } if !is_client_error => {
            handle_acquire_rejection(run, state, (client, counter), call, rejection)
        }
        MessageKind::OpenSession { client } if !is_client_error => {
            if matches!(rejection, Rejection::NoSession { .. }) {
                if matches!(state.client(client).session, SessionState::Opening { .. }) {
                    state.client_mut(client).session = SessionState::Ended;
                }
                run.coverage.record(CoveragePoint::EndedSessionNotReopened);
            }
        }
        _ if matches!(rejection, Rejection::DeadlineExceeded { .. }) => {
            run.coverage.record(CoveragePoint::AttemptPastDeadline);
        }
        _ => state.record_violation(ValidCommandsAreAccepted, format!("{:?} is refused: {rejection}", message.kind)),
    }
}

fn handle_acquire_rejection(run: &Context, state: &mut State, key: RequestKey, call: CallId, rejection: &Rejection) {
    let attempt = u32::from(call.attempt);
    let current = is_current_attempt(state, key, attempt);
    match rejection {
        Rejection::DeadlineExceeded { .. } => return run.coverage.record(CoveragePoint::AttemptPastDeadline),
        Rejection::Superseded { .. } if !current => return run.coverage.record(CoveragePoint::AttemptSuperseded),
        Rejection::BelowLowWaterMark { .. } if !current => {
            return run.coverage.record(CoveragePoint::AttemptBelowLowWaterMark);
        }
        Rejection::Superseded { .. } | Rejection::BelowLowWaterMark { .. } => {
            let message = format!("attempt {attempt} of {key:?}, which its client awaits, is refused: {rejection}");
            return state.record_violation(ValidCommandsAreAccepted, message);
        }
        Rejection::PermitLimitConflict { .. } => run.coverage.record(CoveragePoint::PermitLimitConflict),
        Rejection::WaitCancelled { .. } => run.coverage.record(CoveragePoint::CancelledWaitRejected),
        Rejection::LimitReached { .. } => run.coverage.record(CoveragePoint::LimitReached),
        Rejection::NotHeld { .. } => run.coverage.record(CoveragePoint::ConversionOfLostGrant),
        _ => {}
    }
    record_applied_attempt(state, key, attempt);
    let grant_lost = matches!(rejection, Rejection::NotHeld { .. });
    respond_to_calls(state, key, |candidate| candidate == call, &Response::NotGranted { grant_lost });
}

/// Returns whether a task is awaiting the response to this attempt and has not sent a later one.
fn is_current_attempt(state: &State, (client, counter): RequestKey, attempt_number: u32) -> bool {
    let is_awaiting = |phase: &AcquirePhase| match phase {
        AcquirePhase::InFlight { last_call, .. } => {
            u32::from(last_call.id.attempt) == attempt_number
                && last_sent_call(&state.sent_messages, (client, counter)).attempt <= last_call.id.attempt
        }
        AcquirePhase::Cancelling { attempt } => u32::from(*attempt) == attempt_number,
        AcquirePhase::Ready | AcquirePhase::Finished { .. } => false,
    };
    let client_state = state.client(client);
    !client_state.crashed
        && client_state.tasks.iter().any(|task| task.request_counter == counter && is_awaiting(&task.phase))
}

fn record_applied_attempt(state: &mut State, key: RequestKey, attempt: u32) {
    if state.ghost.requests.get(&key).is_none_or(|history| history.highest_applied_attempt < attempt) {
        state.request_history_mut(key).highest_applied_attempt = attempt;
    }
}

/// Marks the call as one that its node must abandon if the call is aborted.
fn record_abandonable_call(scenario: &Scenario, state: &mut State, key: RequestKey, call: CallId, outcome: &Outcome) {
    let is_abandonable = matches!(outcome, Outcome::Queued(_) | Outcome::Granted(_));
    let is_recorded = |history: &RequestHistory| history.abandonable_calls.contains(&call);
    if is_abandonable
        && plan_of(scenario, state, key).is_some_and(AcquirePlan::is_abortable)
        && !state.ghost.requests.get(&key).is_some_and(is_recorded)
    {
        state.request_history_mut(key).abandonable_calls.insert(call);
    }
}

fn handle_acquire_outcome(run: &Context, state: &mut State, delivery: Delivery<'_>, outcome: &Outcome) {
    let MessageKind::Acquire { client, counter, call, .. } = delivery.message.kind else { return };
    let key = (client, counter);
    let attempt = u32::from(call.attempt);
    let is_new_attempt = state.ghost.requests.get(&key).is_none_or(|history| history.highest_applied_attempt < attempt);
    record_applied_attempt(state, key, attempt);
    record_abandonable_call(&run.scenario, state, key, call, outcome);
    let response = match outcome {
        Outcome::Queued(_) => return,
        Outcome::Granted(granted) => {
            if !is_new_attempt {
                run.coverage.record(CoveragePoint::GrantReplayedOnResend);
            }
            grant_response(&run.scenario, state, key, granted)
        }
        Outcome::Held(held) => {
            if held.holders.is_empty() && held.min_hold_left_ms > 0 {
                run.coverage.record(CoveragePoint::BlockedByReservation);
            }
            let is_delayed = held.delay_left_ms > 0;
            let point = if is_delayed { CoveragePoint::BlockedByLockDelay } else { CoveragePoint::TryLockDenied };
            run.coverage.record(point);
            Response::NotGranted { grant_lost: false }
        }
        Outcome::Ended(ended) => {
            run.coverage.record(match ended.reason {
                LossReason::Cancelled => CoveragePoint::AttemptAlreadyCancelled,
                _ => CoveragePoint::AttemptAlreadyEnded,
            });
            Response::NotGranted { grant_lost: ended.token.is_some() }
        }
        Outcome::Deadlock(deadlock) => {
            if is_new_attempt {
                deadlocks::check_reported_deadlock(run, state, delivery, deadlock);
            }
            Response::NotGranted { grant_lost: false }
        }
        outcome => return state.record_violation(ValidCommandsAreAccepted, format!("{key:?} returned {outcome:?}")),
    };
    respond_to_calls(state, key, |candidate| candidate == call, &response);
}

/// Records the effect of a cancel sent by a client or a node.
fn record_cancel_outcome(run: &Context, state: &mut State, key: RequestKey, attempt: u32, cancelled: &CancelOutcome) {
    run.coverage.record(match cancelled {
        CancelOutcome::LeftQueue => CoveragePoint::CancelDequeuedWaiter,
        CancelOutcome::GrantReleased => CoveragePoint::CancelReleasedGrant,
        CancelOutcome::Kept { .. } => CoveragePoint::CancelKeptConversion,
        CancelOutcome::Superseded => CoveragePoint::CancelSuperseded,
        CancelOutcome::NotFound => CoveragePoint::CancelNotFound,
    });
    let is_final =
        matches!(cancelled, CancelOutcome::LeftQueue | CancelOutcome::GrantReleased | CancelOutcome::NotFound);
    if is_final {
        record_applied_attempt(state, key, attempt);
        let history = state.request_history_mut(key);
        history.highest_rejected_attempt = history.highest_rejected_attempt.max(attempt);
    }
}

/// Delivers the response to a client's cancel.
fn handle_cancel_response(run: &Context, state: &mut State, message: &Message, cancelled: &CancelOutcome) {
    let MessageKind::Cancel { client, task, counter, attempt } = message.kind else { return };
    let task_state = &state.client(client).tasks[usize::from(task)];
    let is_awaited = task_state.request_counter == counter && task_state.phase == AcquirePhase::Cancelling { attempt };
    if state.client(client).crashed || !is_awaited {
        return;
    }
    match cancelled {
        CancelOutcome::Superseded => {
            let message = format!("the last cancel of {:?} came late", (client, counter));
            return state.record_violation(ValidCommandsAreAccepted, message);
        }
        CancelOutcome::Kept { token, mode } => {
            let lock = run.scenario.acquire_plan(client, task, task_state.acquire_index).locks[0].0;
            for held in task_mut(state, client, task).held_grants.iter_mut().filter(|held| held.lock == lock) {
                (held.token, held.mode) = (token.0, *mode);
            }
        }
        CancelOutcome::LeftQueue | CancelOutcome::GrantReleased | CancelOutcome::NotFound => {}
    }
    // After a cancel, the client uses a new request ID.
    task_mut(state, client, task).phase = AcquirePhase::Finished { attempt: u8::MAX, was_granted: false };
}

fn handle_renew_response(run: &Context, state: &mut State, client: u8, lease: u128, sent: u8, renewed: &RenewOutcome) {
    let session = session_id(client).0;
    if let RenewOutcome::Alive { left_ms, .. } = renewed
        && lease == session
        && let Some(until) = state.last_valid_step(&run.scenario, state.now, *left_ms)
    {
        state.ghost_mut().session_deadlines.insert(client, until);
    }
    if state.client(client).crashed {
        return;
    }
    match renewed {
        RenewOutcome::Alive { left_ms, forced } => {
            run.coverage.record(CoveragePoint::LeaseRenewed);
            if *forced > 0 {
                run.coverage.record(CoveragePoint::RenewalReportsForceRelease);
            }
            let local_deadline = state.last_valid_step(&run.scenario, sent, *left_ms);
            let live_tokens = state.live_tokens();
            let client_state = state.client_mut(client);
            if run.scenario.seeded_bug != Some(SeededBug::IgnoresForceRelease) {
                client_state.reconcile_force_releases(lease, *forced, &live_tokens);
            }
            client_state.record_renewal(lease, session, local_deadline);
        }
        RenewOutcome::Gone { .. } => {
            run.coverage.record(CoveragePoint::StaleRenewal);
            let client_state = state.client_mut(client);
            if lease == session {
                client_state.session = SessionState::Ended;
            }
            client_state.remove_grants_of_lease(lease);
        }
        renewed => state.record_violation(ValidCommandsAreAccepted, format!("a renewal returned {renewed:?}")),
    }
}
