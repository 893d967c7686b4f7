//! Delivers an entry's events to waiting calls and records them for the invariant checks.

use leasehold_state_machine::{Event, EventKind, GrantOutcome, LossReason};

use super::client::{AcquirePhase, CallId, Response, Task};
use super::coverage::CoveragePoint;
use super::invariant::Invariant;
use super::message::{MessageKind, RequestKey, request_key, session_id};
use super::run::Context;
use super::scenario::{AcquirePlan, LOCK_NAMES, LeasePlan, LockIndex, SHARED, Scenario};
use super::seeded::SeededBug;
use super::state::{RequestHistory, State};
use super::view::{MachineView, RequestStatus};

/// Handles the events of one entry in order.
pub(super) fn handle_events(run: &Context, state: &mut State, before: &MachineView, events: &[Event]) {
    let scenario = &run.scenario;
    let mut granted_waiter_count = 0;
    for event in events {
        match &event.kind {
            EventKind::Granted { request, attempt, grant, .. } => {
                let key = request_key(*request);
                let waited = matches!(before.request_status(key), Some(RequestStatus::Waiting { .. }));
                granted_waiter_count += usize::from(waited);
                run.coverage.record(if waited { CoveragePoint::GrantAfterWait } else { CoveragePoint::ImmediateGrant });
                check_waiter_not_expired(state, key, grant);
                check_and_record_grant(run, state, key, *attempt, grant, waited);
                respond_to_waiting_calls(run, state, key, *attempt, grant);
            }
            EventKind::WaitEnded { request, attempt, reason, timed_out, .. } => {
                let key = request_key(*request);
                state.request_history_mut(key).wait_deadline = None;
                if *timed_out {
                    run.coverage.record(CoveragePoint::WaitTimedOut);
                } else if *reason == LossReason::Expired && !state.client(key.0).tasks.is_empty() {
                    run.coverage.record(CoveragePoint::SessionExpiredWithWaiter);
                }
                let grant_lost = !timed_out && *reason != LossReason::Cancelled;
                let response = Response::NotGranted { grant_lost };
                respond_to_calls(state, key, |call| u32::from(call.attempt) == *attempt, &response);
            }
            EventKind::Queued { request, attempt, .. } => {
                record_wait_deadline(scenario, state, request_key(*request));
                if *attempt > 1 {
                    run.coverage.record(CoveragePoint::WaitDeadlineReset);
                }
            }
            EventKind::GrantEnded { name, token, reason, .. } => {
                if *reason == LossReason::Expired {
                    run.coverage.record(CoveragePoint::LeaseExpired);
                }
                record_lost_grant(run, state, before, name, token.0, *reason);
            }
            EventKind::SessionOpened { lease, .. } => {
                run.coverage.record(CoveragePoint::SessionOpened);
                let client = (lease.0 >> 64) as u8 - 1;
                let ttl = scenario.clients[usize::from(client)].session.map_or(0, |session| session.ttl_steps);
                let until = (state.now + ttl).min(scenario.steps_max);
                state.ghost_mut().session_deadlines.insert(client, until);
                if state.ghost.ended_sessions.contains(&client) {
                    state.record_violation(Invariant::NothingOutlivesItsLease, format!("session {lease} came back"));
                }
            }
            EventKind::SessionEnded { lease, reason, .. } => {
                let client = (lease.0 >> 64) as u8 - 1;
                state.ghost_mut().ended_sessions.insert(client);
                state.ghost_mut().session_deadlines.remove(&client);
                if *reason == LossReason::Expired {
                    run.coverage.record(CoveragePoint::LeaseExpired);
                }
            }
            EventKind::Converted { .. } | EventKind::ValueSet { .. } | EventKind::WaitAbandoned { .. } => {}
        }
    }
    if granted_waiter_count > 1 {
        run.coverage.record(CoveragePoint::MultipleGrantsInOneEntry);
    }
    record_cancelled_grants(state);
    record_crashed_client_expiry(run, state, before, events);
}

/// Responds to the calls that wait for this grant, which their nodes see in the log. If the request may have been sent
/// more than once, a node responds only after the command that it proposed has been applied, because until then another
/// node could still undo the grant. A try-lock receives only the outcome of its own command.
fn respond_to_waiting_calls(run: &Context, state: &mut State, key: RequestKey, attempt: u32, granted: &GrantOutcome) {
    let scenario = &run.scenario;
    let Some(plan) = plan_of(scenario, state, key).filter(|plan| plan.wait_steps > 0) else { return };
    let response = grant_response(scenario, state, key, granted);
    let respond_to_all = plan.sends_per_attempt_max == 0 || scenario.seeded_bug == Some(SeededBug::RespondsBeforeApply);
    let applied = state.ghost.requests.get(&key).map(|history| history.abandonable_calls.clone()).unwrap_or_default();
    let is_recipient = |call: CallId| u32::from(call.attempt) == attempt && (respond_to_all || applied.contains(&call));
    respond_to_calls(state, key, is_recipient, &response);
}

fn record_wait_deadline(scenario: &Scenario, state: &mut State, key: RequestKey) {
    let Some(plan) = plan_of(scenario, state, key) else { return };
    state.request_history_mut(key).wait_deadline = Some((state.now + plan.wait_steps).min(scenario.steps_max));
}

/// Checks that neither the granted wait nor its session is past its deadline.
fn check_waiter_not_expired(state: &mut State, key: RequestKey, granted: &GrantOutcome) {
    let wait_deadline = state.request_history_mut(key).wait_deadline.take();
    let session_deadline = state.ghost.session_deadlines.get(&key.0).copied().filter(|_| granted.lease.is_session());
    let now = state.now;
    for until in [wait_deadline, session_deadline].into_iter().flatten().filter(|until| *until < now) {
        let message = format!("{key:?} was granted, and was over after {until}");
        state.record_violation(Invariant::ExpiredWaitersAreNotGranted, message);
    }
}

/// Marks grants that were undone by a cancel, after which a later attempt may be granted.
fn record_cancelled_grants(state: &mut State) {
    let cancelled_grant = |(key, history): (&RequestKey, &RequestHistory)| {
        let status = state.machine_state.view.request_status(*key);
        let cancelled = matches!(status, Some(RequestStatus::Ended { reason: LossReason::Cancelled, .. }));
        (cancelled && history.granted_attempt.is_some() && !history.is_grant_cancelled).then_some(*key)
    };
    let cancelled_grant: Vec<RequestKey> = state.ghost.requests.iter().filter_map(cancelled_grant).collect();
    for key in cancelled_grant {
        state.request_history_mut(key).is_grant_cancelled = true;
    }
}

fn record_crashed_client_expiry(run: &Context, state: &State, before: &MachineView, events: &[Event]) {
    let expired = events.iter().filter_map(|event| match &event.kind {
        EventKind::GrantEnded { token, reason: LossReason::Expired, .. } => request_of_token(before, token.0),
        _ => None,
    });
    if expired.into_iter().any(|(client, _)| state.client(client).crashed) {
        run.coverage.record(CoveragePoint::CrashedClientLeaseExpired);
    }
}

/// Returns the request that was granted this token.
pub(super) fn request_of_token(view: &MachineView, token: u64) -> Option<RequestKey> {
    let owns =
        |status: &RequestStatus| matches!(status, RequestStatus::Granted { tokens, .. } if tokens.contains(&token));
    view.requests.iter().find(|(_, status)| owns(status)).map(|(key, _)| *key)
}

/// Returns the task index and acquire index of a request.
pub(super) fn plan_indexes_of(state: &State, key: RequestKey) -> Option<(u8, u8)> {
    state.sent_messages.iter().find_map(|message| match message.kind {
        MessageKind::Acquire { client, task, acquire_index, counter, .. } if (client, counter) == key => {
            Some((task, acquire_index))
        }
        _ => None,
    })
}

pub(super) fn plan_of<'a>(scenario: &'a Scenario, state: &State, key: RequestKey) -> Option<&'a AcquirePlan> {
    plan_indexes_of(state, key).map(|(task, acquire_index)| scenario.acquire_plan(key.0, task, acquire_index))
}

pub(super) fn lock_index(name: &str) -> LockIndex {
    LOCK_NAMES.iter().position(|lock| *lock == name).map_or(LockIndex::MAX, |index| index as LockIndex)
}

fn check_and_record_grant(
    run: &Context,
    state: &mut State,
    key: RequestKey,
    attempt: u32,
    granted: &GrantOutcome,
    waited: bool,
) {
    let Some(plan) = plan_of(&run.scenario, state, key) else {
        return state.record_violation(Invariant::OneEffectPerRequest, format!("{key:?} was granted, and never asked"));
    };
    let downgrade = plan.lease == LeasePlan::Convert && plan.locks[0].1 == SHARED;
    if plan.lease == LeasePlan::Convert {
        run.coverage.record(match (downgrade, waited) {
            (true, _) => CoveragePoint::Downgraded,
            (false, false) => CoveragePoint::Upgraded,
            (false, true) => CoveragePoint::UpgradedAfterWait,
        });
    }
    for grant in granted.grants.iter() {
        let (token, highest_token) = (grant.token.0, state.ghost.highest_token);
        if token <= highest_token {
            let message = format!("token {token} was given out after {highest_token}");
            state.record_violation(Invariant::TokensIncrease, message);
        }
        state.ghost_mut().highest_token = highest_token.max(token);
        let delay = state.ghost.lock_delay_deadlines[usize::from(lock_index(&grant.name))];
        if delay >= Some(state.now) && !downgrade {
            let message = format!("{} was granted within its lock-delay: {delay:?}", grant.name);
            state.record_violation(Invariant::LockDelaysAreEnforced, message);
        }
    }
    let history = state.request_history_mut(key);
    let was_cancelled = std::mem::take(&mut history.is_grant_cancelled);
    match history.granted_attempt.replace(attempt) {
        Some(previous) if !was_cancelled || previous >= attempt => {
            let message = format!("{key:?} was granted to attempt {previous}, and again to attempt {attempt}");
            state.record_violation(Invariant::OneEffectPerRequest, message);
        }
        Some(_) => run.coverage.record(CoveragePoint::GrantAfterCancel),
        None => {}
    }
}

fn record_lost_grant(
    run: &Context,
    state: &mut State,
    before: &MachineView,
    name: &str,
    token: u64,
    reason: LossReason,
) {
    if reason == LossReason::Forced {
        state.ghost_mut().force_released_tokens.insert(token);
    }
    let starts_delay = matches!(reason, LossReason::Forced | LossReason::Expired);
    let request = request_of_token(before, token).or_else(|| request_of_token(&state.machine_state.view, token));
    let Some(key) = request else { return };
    let Some((task, acquire_index)) = plan_indexes_of(state, key) else { return };
    let plan_at = |acquire_index| run.scenario.acquire_plan(key.0, task, acquire_index);
    let plan = plan_at(acquire_index);
    // A conversion keeps the lock delay of the original grant.
    let delay = if plan.lease == LeasePlan::Convert { plan_at(0).lock_delay_steps } else { plan.lock_delay_steps };
    if starts_delay && delay > 0 {
        let until = Some(state.now + delay);
        let last = &mut state.ghost_mut().lock_delay_deadlines[usize::from(lock_index(name))];
        *last = (*last).max(until);
    }
}

/// Builds the response for a granted call.
pub(super) fn grant_response(scenario: &Scenario, state: &State, key: RequestKey, granted: &GrantOutcome) -> Response {
    let grants = granted.grants.iter().map(|grant| (lock_index(&grant.name), grant.mode, grant.token.0)).collect();
    let phase = state.client(key.0).tasks.iter().find(|task| task.request_counter == key.1).map(|task| &task.phase);
    let is_session_lease = granted.lease == session_id(key.0);
    let local_deadline = match phase {
        // Measuring from the last call is safe even if the response is for an earlier one, because `left_ms` counts
        // from the current log time.
        Some(AcquirePhase::InFlight { last_call, .. }) if !granted.confirm && !is_session_lease => {
            state.last_valid_step(scenario, last_call.sent_at, granted.left_ms)
        }
        _ => None,
    };
    Response::Granted { lease: granted.lease.0, grants, local_deadline, force_release_count: granted.forced }
}

/// Queues a response for the selected calls. Only open calls without a response receive it.
pub(super) fn respond_to_calls(
    state: &mut State,
    (client, counter): RequestKey,
    is_recipient: impl Fn(CallId) -> bool,
    response: &Response,
) {
    let is_awaiting =
        |task: &Task| task.request_counter == counter && task.phase.calls().any(|call| call.response.is_none());
    let client_state = state.client(client);
    if client_state.crashed || !client_state.tasks.iter().any(is_awaiting) {
        return;
    }
    for task in state.client_mut(client).tasks.iter_mut().filter(|task| task.request_counter == counter) {
        for call in task.phase.calls_mut().filter(|call| call.response.is_none() && is_recipient(call.id)) {
            call.response = Some(response.clone());
        }
    }
}
