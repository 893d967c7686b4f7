//! The actions that are enabled in a state.

use std::fmt;

use leasehold_state_machine::CALL_MS_MAX;

use super::client::{AcquirePhase, CallId, HeldGrant, SessionState, Task};
use super::message::{Message, last_sent_call, session_id};
use super::scenario::{AcquirePlan, LeasePlan, LockIndex, Scenario};
use super::state::State;

/// One transition. Clients and tasks are identified by their index in the plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Action {
    /// A client opens a session that was not open initially.
    OpenSession { client: u8 },
    /// A client closes its session or a dedicated lease.
    CloseLease { client: u8, lease: u128 },
    /// A client crashes and never recovers.
    Crash { client: u8 },
    /// A task sends its next acquire.
    Acquire { client: u8, task: u8 },
    /// A task sends the next attempt. With `after_abort`, the previous call was aborted and its node cancels that
    /// attempt.
    Retry { client: u8, task: u8, after_abort: bool },
    /// A task sends its acquire through another node while its earlier calls stay open.
    Resend { client: u8, task: u8, call: CallId },
    /// A call is dropped, times out or loses its connection, and its node detects that.
    AbortCall { client: u8, task: u8, call: CallId },
    /// A task cancels its acquire.
    Cancel { client: u8, task: u8 },
    /// A task receives an in-flight response.
    ReceiveResponse { client: u8, task: u8, call: CallId },
    /// A task releases some of its grants.
    Release { client: u8, task: u8, tokens: Vec<u64> },
    /// A client renews its session or a dedicated lease.
    Renew { client: u8, lease: u128 },
    /// A client looks up a holder or reservation of the lock and force-releases it.
    ForceRelease { client: u8, lock: LockIndex, token: u64 },
    /// A message is applied in an entry that advances time by `time_steps`.
    Deliver { message: Message, time_steps: u8 },
    /// Time advances by `time_steps`.
    Tick { time_steps: u8 },
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Deliver { message, time_steps: 0 } => write!(f, "arrives: {:?}", message.kind),
            Self::Deliver { message, time_steps } => {
                write!(f, "arrives with {time_steps} step of time: {:?}", message.kind)
            }
            Self::Tick { time_steps } => write!(f, "time moves by {time_steps}"),
            other => write!(f, "{other:?}"),
        }
    }
}

/// Collects all enabled actions. There are none after a violation.
pub(super) fn enabled_actions(scenario: &Scenario, state: &State, actions: &mut Vec<Action>) {
    if state.violation.is_some() {
        return;
    }
    for (client, _) in (0..).zip(&state.clients).filter(|(_, client)| !client.crashed) {
        push_client_actions(scenario, state, client, actions);
    }
    let may_tick = state.now < scenario.steps_max;
    for message in state.sent_messages.iter().filter(|message| state.is_deliverable(message)) {
        actions.push(Action::Deliver { message: message.clone(), time_steps: 0 });
        if may_tick && scenario.commands_advance_time {
            actions.push(Action::Deliver { message: message.clone(), time_steps: 1 });
        }
    }
    if may_tick {
        actions.push(Action::Tick { time_steps: 1 });
    }
}

fn push_client_actions(scenario: &Scenario, state: &State, client: u8, out: &mut Vec<Action>) {
    let (client_state, plan) = (state.client(client), &scenario.clients[usize::from(client)]);
    let leases = || client_state.renewable_leases(session_id(client).0).into_iter();
    if client_state.session == SessionState::Unopened {
        out.push(Action::OpenSession { client });
    }
    if plan.may_close {
        out.extend(leases().map(|lease| Action::CloseLease { client, lease }));
    }
    if plan.may_crash {
        out.push(Action::Crash { client });
    }
    if client_state.renewals_sent < plan.renewals_max {
        out.extend(leases().map(|lease| Action::Renew { client, lease }));
    }
    if let Some(lock) = plan.force_release_target.filter(|_| !client_state.has_force_released) {
        let target = &state.machine_state.view.locks[usize::from(lock)];
        let reserved = target.reservations.iter().map(|reservation| reservation.token.0);
        let tokens = target.holders.iter().map(|holder| holder.token).chain(reserved);
        out.extend(tokens.map(|token| Action::ForceRelease { client, lock, token }));
    }
    for task in 0..client_state.tasks.len() as u8 {
        push_task_actions(scenario, state, client, task, out);
    }
}

fn push_task_actions(scenario: &Scenario, state: &State, client: u8, task: u8, out: &mut Vec<Action>) {
    let task_state = &state.client(client).tasks[usize::from(task)];
    let plan = scenario.acquire_plan(client, task, task_state.acquire_index);
    let may_send_current = || may_acquire(scenario, state, client, task, task_state.acquire_index);
    match &task_state.phase {
        AcquirePhase::Ready if may_send_current() => out.push(Action::Acquire { client, task }),
        AcquirePhase::Ready | AcquirePhase::Cancelling { .. } => {}
        AcquirePhase::InFlight { last_call, .. } => {
            // A client never retries a request ID that has been idle for longer than the maximum call duration.
            let is_within_call_limit = scenario.steps_to_ms(state.now - last_call.sent_at) <= CALL_MS_MAX;
            if is_within_call_limit && plan.sends_per_attempt_max > 0 {
                push_resend_actions(state, client, task, task_state.request_counter, plan, out);
            } else if last_call.id.attempt < plan.attempts_max && is_within_call_limit && may_send_current() {
                out.push(Action::Retry { client, task, after_abort: false });
                if plan.may_abort {
                    out.push(Action::Retry { client, task, after_abort: true });
                }
            }
            if plan.may_cancel {
                out.push(Action::Cancel { client, task });
            }
            for call in task_state.phase.calls() {
                if call.response.is_some() {
                    out.push(Action::ReceiveResponse { client, task, call: call.id });
                }
                if plan.sends_per_attempt_max > 0 {
                    out.push(Action::AbortCall { client, task, call: call.id });
                }
            }
        }
        AcquirePhase::Finished { attempt, was_granted } => {
            if !was_granted && *attempt < plan.attempts_max && may_send_current() {
                out.push(Action::Retry { client, task, after_abort: false });
            }
            if may_acquire(scenario, state, client, task, task_state.acquire_index + 1) {
                out.push(Action::Acquire { client, task });
            }
        }
    }
    if matches!(task_state.phase, AcquirePhase::Ready | AcquirePhase::Finished { .. }) {
        push_release_actions(scenario, client, task, task_state, out);
    }
}

/// Adds the two ways to resend: a duplicate of the current attempt, as a proxy would send, and the next attempt.
fn push_resend_actions(state: &State, client: u8, task: u8, counter: u8, plan: &AcquirePlan, out: &mut Vec<Action>) {
    let CallId { attempt, duplicate_index } = last_sent_call(&state.sent_messages, (client, counter));
    if duplicate_index + 1 < plan.sends_per_attempt_max {
        out.push(Action::Resend { client, task, call: CallId { attempt, duplicate_index: duplicate_index + 1 } });
    }
    if attempt < plan.attempts_max {
        out.push(Action::Resend { client, task, call: CallId { attempt: attempt + 1, duplicate_index: 0 } });
    }
}

fn may_acquire(scenario: &Scenario, state: &State, client: u8, task: u8, acquire_index: u8) -> bool {
    let task_state = &state.client(client).tasks[usize::from(task)];
    let plans = &scenario.clients[usize::from(client)].tasks[usize::from(task)].acquires;
    let Some(plan) = plans.get(usize::from(acquire_index)) else { return false };
    let holds_any = !task_state.held_grants.is_empty();
    match plan.lease {
        LeasePlan::Dedicated(_) => holds_any || !plan.requires_held_lock,
        LeasePlan::Session => state.client(client).has_session() && (holds_any || !plan.requires_held_lock),
        LeasePlan::Convert => {
            let (lock, mode) = plan.locks[0];
            let is_retry = acquire_index == task_state.acquire_index && task_state.request_counter > 0;
            task_state.held_grants.iter().any(|held| held.lock == lock && (is_retry || held.mode != mode))
        }
    }
}

/// Adds a release of each lock individually, and one of all locks together.
fn push_release_actions(scenario: &Scenario, client: u8, task: u8, task_state: &Task, out: &mut Vec<Action>) {
    let may_release = |held: &&HeldGrant| scenario.acquire_plan(client, task, held.acquire_index).may_release;
    let tokens: Vec<u64> = task_state.held_grants.iter().filter(may_release).map(|held| held.token).collect();
    out.extend(tokens.iter().map(|token| Action::Release { client, task, tokens: vec![*token] }));
    if tokens.len() > 1 {
        out.push(Action::Release { client, task, tokens });
    }
}
