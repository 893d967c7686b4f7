//! The states of the real state machine that the search has reached, and the entries that lead between them. Most model
//! states differ only in their calls and messages, so each entry is applied once.

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex};

use leasehold_state_machine::{ApplyEffects, EventKind, RequestView, StateMachine};

use super::RepeatedLockPlan;
use super::message::{LOCK_NAME, Message, REQUEST};
use crate::fingerprint::fingerprint;
use crate::machine_state::{NAMESPACE, apply, bootstrapped_machine, log_time, panic_message};
use crate::run::lock_ignoring_poison;
use crate::scenario::Scenario;

/// An index into the states of [`Machines`].
pub(super) type MachineId = usize;
pub(super) const INITIAL_MACHINE: MachineId = 0;

/// The result of applying one entry.
#[derive(Debug)]
pub(super) struct Applied {
    pub(super) machine: MachineId,
    pub(super) effects: ApplyEffects,
    /// The tokens of the lock's holders.
    pub(super) holders: Vec<u64>,
    pub(super) request: RequestView,
    /// How many times a request has entered the queue so far.
    pub(super) enqueue_count: u8,
}

/// What determines the next IDs, which the fingerprint omits. A token that a call knows must never be issued again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Counters {
    step: u8,
    grants: u8,
    enqueues: u8,
}

type Rows = Vec<(Vec<u8>, Vec<u8>)>;
/// Fails with the message of a panic.
type ApplyResult = Result<Arc<Applied>, String>;

#[derive(Debug)]
pub(super) struct Machines(Mutex<Graph>);

#[derive(Debug)]
struct Graph {
    states: Vec<(Rows, Counters)>,
    ids: HashMap<(u128, Counters), MachineId>,
    transitions: HashMap<(MachineId, Option<Message>), ApplyResult>,
}

impl Machines {
    pub(super) fn new(scenario: &Scenario) -> Self {
        let mut graph = Graph { states: Vec::new(), ids: HashMap::new(), transitions: HashMap::new() };
        graph.intern(scenario, bootstrapped_machine(scenario).to_rows(), Counters::default());
        Self(Mutex::new(graph))
    }

    /// Applies an entry with this message. An entry without a message advances time by a step.
    pub(super) fn apply(
        &self,
        scenario: &Scenario,
        plan: &RepeatedLockPlan,
        from: MachineId,
        message: Option<Message>,
    ) -> ApplyResult {
        let mut graph = lock_ignoring_poison(&self.0);
        if let Some(cached) = graph.transitions.get(&(from, message)) {
            return cached.clone();
        }
        let applied = catch_unwind(AssertUnwindSafe(|| Arc::new(graph.apply(scenario, plan, from, message))));
        let applied = applied.map_err(|panic| panic_message(panic.as_ref()));
        graph.transitions.insert((from, message), applied.clone());
        applied
    }
}

impl Graph {
    fn apply(
        &mut self,
        scenario: &Scenario,
        plan: &RepeatedLockPlan,
        from: MachineId,
        message: Option<Message>,
    ) -> Applied {
        let (rows, mut counters) = self.states[from].clone();
        let machine = StateMachine::from_rows(rows).expect("the machine's own rows are valid");
        let mut machine = machine.with_bounds(scenario.bounds);
        counters.step += u8::from(message.is_none());
        let commands = message.map(|message| message.to_command(scenario, plan)).into_iter().collect();
        let effects = apply(&mut machine, log_time(scenario, counters.step), commands);
        for event in &effects.events {
            counters.grants += u8::from(matches!(event.kind, EventKind::Granted { .. }));
            counters.enqueues += u8::from(matches!(event.kind, EventKind::Queued { .. }));
        }
        let holders = machine.get_lock(NAMESPACE, LOCK_NAME).map(|lock| lock.holders).unwrap_or_default();
        Applied {
            machine: self.intern(scenario, machine.to_rows(), counters),
            effects,
            holders: holders.iter().map(|holder| holder.token.0).collect(),
            request: machine.request_status(REQUEST),
            enqueue_count: counters.enqueues,
        }
    }

    fn intern(&mut self, scenario: &Scenario, rows: Rows, counters: Counters) -> MachineId {
        *self.ids.entry((fingerprint(scenario, &rows, counters.step), counters)).or_insert_with(|| {
            self.states.push((rows, counters));
            self.states.len() - 1
        })
    }
}
