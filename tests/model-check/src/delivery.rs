//! Applies a log entry, which delivers a message or advances time.

use std::sync::Arc;

use super::coverage::CoveragePoint;
use super::invariant::Invariant;
use super::machine_state::MachineState;
use super::message::{Message, MessageKind};
use super::run::Context;
use super::state::State;
use super::{checks, events, occupancy, outcomes};

/// A message and the number of time steps by which its entry advances log time.
#[derive(Clone, Copy)]
pub(super) struct Delivery<'a> {
    pub(super) message: &'a Message,
    pub(super) time_steps: u8,
    /// The machine state before the entry.
    pub(super) before: &'a MachineState,
}

/// Applies an entry that advances time by `time_steps` and optionally carries a message.
pub(super) fn apply_entry(run: &Context, state: &mut State, message: Option<&Message>, time_steps: u8) {
    let before = Arc::clone(&state.machine_state);
    let applied = before.next_state(run, message, time_steps);
    let (machine_state, effects) = match &*applied {
        Ok(applied) => applied,
        Err(panic) => return state.record_violation(Invariant::StateMachineDoesNotPanic, panic.clone()),
    };
    state.machine_state = Arc::clone(machine_state);
    state.now += time_steps;
    occupancy::check_entry(run, state, message, &effects.events);
    events::handle_events(run, state, &before.view, &effects.events);
    if let (Some(message), Some(outcome)) = (message, effects.outcomes.first()) {
        outcomes::handle_outcome(run, state, Delivery { message, time_steps, before: &before }, outcome);
    }
    if matches!(message, Some(Message { kind: MessageKind::Abandon { .. }, .. })) {
        checks::check_abandon_isolation(state, &effects.events);
    }
    if state.machine_state.view.has_overdue_expiry {
        run.coverage.record(CoveragePoint::ExpiryDeferred);
    }
    if time_steps > 0 {
        for client in &mut state.clients {
            Arc::make_mut(client).clear_expired_deadlines(state.now);
        }
    }
    checks::check_machine_invariants(run, state, &before.view, &effects.events);
}
