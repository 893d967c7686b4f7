//! The model's transition function.

use std::sync::Arc;

use super::action::Action;
use super::checks;
use super::client::{AcquirePhase, Call, CallId, Response, SessionState, Task};
use super::delivery;
use super::message::{Message, MessageKind, last_sent_call, session_id};
use super::run::Context;
use super::scenario::{AcquirePlan, LeasePlan, SHARED, Scenario};
use super::seeded::SeededBug;
use super::state::State;

/// Returns the state after `action`, or `None` if nothing changed.
pub(super) fn apply_action(run: &Context, before: &State, action: &Action) -> Option<State> {
    let scenario = &run.scenario;
    let mut state = before.clone();
    match action {
        Action::Deliver { message, time_steps } => delivery::apply_entry(run, &mut state, Some(message), *time_steps),
        Action::Tick { time_steps } => delivery::apply_entry(run, &mut state, None, *time_steps),
        client_action => apply_client_action(scenario, &mut state, client_action),
    }
    checks::check_client_invariants(scenario, &mut state);
    (state != *before).then_some(state)
}

fn apply_client_action(scenario: &Scenario, state: &mut State, action: &Action) {
    match *action {
        Action::OpenSession { client } => {
            state.client_mut(client).session = SessionState::Opening { sent_at: state.now };
            send(scenario, state, MessageKind::OpenSession { client });
        }
        Action::CloseLease { client, lease } => {
            let target = state.client_mut(client);
            if lease == session_id(client).0 {
                target.session = SessionState::Ended;
            }
            target.remove_grants_of_lease(lease);
            send(scenario, state, MessageKind::CloseLease { client, lease });
        }
        Action::Crash { client } => crash(scenario, state, client),
        Action::Acquire { client, task } => start_acquire(scenario, state, client, task),
        Action::Retry { client, task, after_abort } => send_next_attempt(scenario, state, client, task, after_abort),
        Action::Cancel { client, task } => {
            let counter = task_mut(state, client, task).request_counter;
            let attempt = last_sent_call(&state.sent_messages, (client, counter)).attempt;
            task_mut(state, client, task).phase = AcquirePhase::Cancelling { attempt };
            send(scenario, state, MessageKind::Cancel { client, task, counter, attempt });
        }
        Action::Resend { client, task, call } => {
            let new = Call::new(call, state.now);
            if let AcquirePhase::InFlight { last_call, earlier_calls } = &mut task_mut(state, client, task).phase {
                earlier_calls.push(std::mem::replace(last_call, new));
                send_acquire(scenario, state, client, task, call);
            }
        }
        Action::AbortCall { client, task, call } => abort_call(scenario, state, client, task, call),
        Action::ReceiveResponse { client, task, call } => receive_response(scenario, state, client, task, call),
        Action::Release { client, task, ref tokens } => {
            let target = task_mut(state, client, task);
            let locks = target.held_grants.iter().filter(|held| tokens.contains(&held.token));
            let locks = locks.map(|held| (held.lock, held.token)).collect();
            target.held_grants.retain(|held| !tokens.contains(&held.token));
            send(scenario, state, MessageKind::Release { client, locks });
        }
        Action::Renew { client, lease } => {
            state.client_mut(client).renewals_sent += 1;
            let sent_at = state.now;
            send(scenario, state, MessageKind::Renew { client, lease, sent_at });
        }
        Action::ForceRelease { client, lock, token } => {
            state.client_mut(client).has_force_released = true;
            send(scenario, state, MessageKind::ForceRelease { client, lock, token });
        }
        Action::Deliver { .. } | Action::Tick { .. } => {}
    }
}

pub(super) fn task_mut(state: &mut State, client: u8, task: u8) -> &mut Task {
    &mut state.client_mut(client).tasks[usize::from(task)]
}

fn send(scenario: &Scenario, state: &mut State, kind: MessageKind) {
    let sent_at = if scenario.can_request_ids_expire() { state.now } else { 0 };
    Arc::make_mut(&mut state.sent_messages).insert(Message { sent_at, kind });
}

/// Crashes a client. The nodes handling its open calls detect that and abandon them.
fn crash(scenario: &Scenario, state: &mut State, client: u8) {
    for task in 0..scenario.clients[usize::from(client)].tasks.len() as u8 {
        let Task { acquire_index, request_counter, ref phase, .. } = *task_mut(state, client, task);
        let plan = scenario.acquire_plan(client, task, acquire_index);
        let open_calls: Vec<CallId> = phase.calls().map(|call| call.id).filter(|_| plan.is_abortable()).collect();
        for call in open_calls {
            send(scenario, state, MessageKind::Abandon { client, counter: request_counter, call });
        }
    }
    state.client_mut(client).crash(session_id(client).0);
}

/// Aborts a call. Its node eventually detects that and abandons it.
fn abort_call(scenario: &Scenario, state: &mut State, client: u8, task: u8, call: CallId) {
    let counter = task_mut(state, client, task).request_counter;
    let attempts = last_sent_call(&state.sent_messages, (client, counter)).attempt;
    task_mut(state, client, task).phase.remove_call(call, attempts);
    send(scenario, state, MessageKind::Abandon { client, counter, call });
}

fn start_acquire(scenario: &Scenario, state: &mut State, client: u8, task: u8) {
    let client_state = state.client_mut(client);
    let counter = client_state.next_request_counter;
    if scenario.seeded_bug != Some(SeededBug::ReusesRequestIds) {
        client_state.next_request_counter += 1;
    }
    let task_state = &mut client_state.tasks[usize::from(task)];
    if task_state.phase != AcquirePhase::Ready {
        task_state.acquire_index += 1;
    }
    task_state.request_counter = counter;
    task_state.phase = AcquirePhase::Finished { attempt: 0, was_granted: false };
    let plan = scenario.acquire_plan(client, task, task_state.acquire_index);
    // A downgrade can take effect at any time after it is sent.
    if plan.lease == LeasePlan::Convert && scenario.seeded_bug != Some(SeededBug::AppliesDowngradeLate) {
        let (lock, mode) = plan.locks[0];
        for held in task_state.held_grants.iter_mut().filter(|held| mode == SHARED && held.lock == lock) {
            held.mode = mode;
        }
    }
    send_next_attempt(scenario, state, client, task, false);
}

/// Sends the next attempt of the task's acquire. Responses to earlier attempts are ignored from now on.
fn send_next_attempt(scenario: &Scenario, state: &mut State, client: u8, task: u8, after_abort: bool) {
    let sent = state.now;
    let task_state = task_mut(state, client, task);
    let counter = task_state.request_counter;
    let last_call = match task_state.phase {
        AcquirePhase::InFlight { ref last_call, .. } => last_call.id,
        AcquirePhase::Finished { attempt, .. } => CallId { attempt, duplicate_index: 0 },
        AcquirePhase::Ready | AcquirePhase::Cancelling { .. } => return,
    };
    let call = CallId { attempt: last_call.attempt + 1, duplicate_index: 0 };
    task_state.phase = AcquirePhase::InFlight { last_call: Call::new(call, sent), earlier_calls: Vec::new() };
    if after_abort {
        send(scenario, state, MessageKind::Abandon { client, counter, call: last_call });
    }
    send_acquire(scenario, state, client, task, call);
}

fn send_acquire(scenario: &Scenario, state: &mut State, client: u8, task: u8, call: CallId) {
    let task_state = task_mut(state, client, task);
    let (acquire_index, counter) = (task_state.acquire_index, task_state.request_counter);
    let plan = scenario.acquire_plan(client, task, acquire_index);
    let held = task_state.held_grants.iter().find(|held| held.lock == plan.locks[0].0);
    let converted_token = held.map(|held| held.token).filter(|_| plan.lease == LeasePlan::Convert);
    let lowest_unanswered = if scenario.sends_low_water_mark { state.client(client).lowest_unanswered() } else { 0 };
    let kind = MessageKind::Acquire { client, task, acquire_index, counter, call, lowest_unanswered, converted_token };
    send(scenario, state, kind);
}

/// Delivers a response to a task. On a grant, the task aborts its other calls; otherwise it keeps waiting on them.
fn receive_response(scenario: &Scenario, state: &mut State, client: u8, task: u8, call: CallId) {
    let task_state = task_mut(state, client, task);
    let (counter, plan) = (task_state.request_counter, scenario.acquire_plan(client, task, task_state.acquire_index));
    let open_call = task_state.phase.calls().find(|open| open.id == call);
    let Some(response) = open_call.and_then(|open| open.response.clone()) else { return };
    let attempts = if plan.sends_per_attempt_max > 0 {
        last_sent_call(&state.sent_messages, (client, counter)).attempt
    } else {
        call.attempt
    };
    let task_state = task_mut(state, client, task);
    task_state.phase.remove_call(call, attempts);
    if matches!(response, Response::Granted { .. }) {
        let others: Vec<CallId> = task_state.phase.calls().map(|other| other.id).collect();
        others.into_iter().for_each(|other| abort_call(scenario, state, client, task, other));
        task_mut(state, client, task).phase = AcquirePhase::Finished { attempt: attempts, was_granted: true };
    }
    let task_state = task_mut(state, client, task);
    match response {
        Response::NotGranted { grant_lost } => {
            let converted = plan.locks[0].0;
            let is_grant_lost = grant_lost && plan.lease == LeasePlan::Convert;
            task_state.held_grants.retain(|held| !is_grant_lost || held.lock != converted);
            let history = state.request_history_mut((client, counter));
            history.highest_rejected_attempt = history.highest_rejected_attempt.max(u32::from(call.attempt));
        }
        Response::Granted { lease, mut grants, local_deadline, force_release_count } => {
            let local_deadline = deadline_with_seeded_bug(scenario, plan, state.now, local_deadline);
            let live_tokens = state.live_tokens();
            let client_state = state.client_mut(client);
            let must_recheck = client_state.reconcile_force_releases(lease, force_release_count, &live_tokens)
                && scenario.seeded_bug != Some(SeededBug::IgnoresForceRelease);
            grants.retain(|grant| !must_recheck || live_tokens.contains(&grant.2));
            let has_session_ended = plan.lease == LeasePlan::Session && !client_state.has_session();
            let task_state = &mut client_state.tasks[usize::from(task)];
            match plan.lease {
                // The client has seen its session end, so this grant has ended too.
                LeasePlan::Session if has_session_ended => {}
                LeasePlan::Session | LeasePlan::Dedicated(_) => task_state.add_grants(lease, &grants, local_deadline),
                LeasePlan::Convert => {
                    task_state.apply_conversion(lease, plan.locks[0].0, grants.first().copied(), local_deadline)
                }
            }
        }
    }
}

/// Returns the local deadline of a grant, as altered by the seeded bug, if any.
fn deadline_with_seeded_bug(scenario: &Scenario, plan: &AcquirePlan, now: u8, deadline: Option<u8>) -> Option<u8> {
    let LeasePlan::Dedicated(ttl) = plan.lease else { return deadline };
    match scenario.seeded_bug {
        Some(SeededBug::MeasuresLeaseFromResponse) if deadline.is_some() => Some(now + ttl),
        Some(SeededBug::SkipsGrantConfirmation) if deadline.is_none() => Some(now + ttl),
        _ => deadline,
    }
}
