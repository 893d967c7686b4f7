//! The real state machine's part of a model state: its rows and a view of them.
//!
//! Each transition rebuilds the state machine from the rows, applies one entry, and extracts the rows again. Every
//! reachable state is therefore also serialized and restored, as it would be by a snapshot.

use std::collections::HashMap;
use std::hash::{Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, OnceLock};

use leasehold_state_machine::{
    ApplyEffects, Batch, BootstrapCluster, ClusterId, Command, EntryId, EventKind, HEADER_KEY, LEVEL_MAX, LeaderStamp,
    LogTime, Operation, StateMachine,
};

use super::fingerprint::{Hasher128, fingerprint};
use super::liveness;
use super::message::{self, Message};
use super::run::{Context, lock_ignoring_poison};
use super::scenario::Scenario;
use super::seeded::SeededBug;
use super::view::{MachineView, read_view};

pub(super) const NAMESPACE: &str = "model";
/// Log time at step 0. The value is distinctive, so that `fingerprint` can find log times in the bytes of a row.
pub(super) const EPOCH_MS: u64 = 0x5a5b_0000;
const ID_COUNTER_START: u64 = 1_000;
const LEADER: LeaderStamp = LeaderStamp { term: 1, node: 1 };

pub(super) fn log_time(scenario: &Scenario, step: u8) -> LogTime {
    LogTime(EPOCH_MS + scenario.steps_to_ms(step))
}

/// The rows of a state machine, with data derived from them.
#[derive(Debug)]
pub(super) struct MachineState {
    rows: Vec<(Vec<u8>, Vec<u8>)>,
    /// Current log time, in steps.
    time_step: u8,
    /// The most recently issued token and lease ID.
    last_issued_ids: (u64, u128),
    /// Hash of the rows, the step, and the last issued IDs. The header row is excluded because it contains the index of
    /// the last entry. The other counters in the header only need to exceed all IDs in use; their exact values do not
    /// matter.
    pub(super) exact_hash: u128,
    /// Hash of only the parts that affect future behavior.
    fingerprint: u128,
    pub(super) view: MachineView,
    /// Cached results of applying entries to this state.
    transitions: Mutex<TransitionCache>,
    /// Cached result of the liveness check.
    liveness_violation: OnceLock<Option<String>>,
}

/// Keyed by the entry's message and the number of steps by which it advances time.
type TransitionCache = HashMap<(Option<Message>, u8), Arc<ApplyResult>>;

/// The next state and the entry's effects, or a panic message.
pub(super) type ApplyResult = Result<(Arc<MachineState>, ApplyEffects), String>;

impl PartialEq for MachineState {
    fn eq(&self, other: &Self) -> bool {
        self.fingerprint == other.fingerprint
    }
}

impl Hash for MachineState {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.fingerprint.hash(hasher);
    }
}

pub(super) fn initial_state(run: &Context) -> Arc<MachineState> {
    run.intern(MachineState::from_machine(&run.scenario, bootstrapped_machine(&run.scenario), 0, (0, 0)))
}

/// Bootstraps a state machine and opens the initially open sessions in the same entry.
pub(super) fn bootstrapped_machine(scenario: &Scenario) -> StateMachine {
    let mut machine = StateMachine::new().with_bounds(scenario.bounds);
    let bootstrap = Operation::Bootstrap(BootstrapCluster {
        cluster: ClusterId(1),
        counter_start: ID_COUNTER_START,
        limits: scenario.limits.clone(),
        level: LEVEL_MAX,
    });
    let opened =
        (0..).zip(&scenario.clients).filter(|(_, plan)| plan.session.is_some_and(|session| session.initially_open));
    let operations =
        std::iter::once(bootstrap).chain(opened.map(|(client, _)| message::open_session_operation(scenario, client)));
    let commands = operations.map(Command::new).collect();
    apply(&mut machine, log_time(scenario, 0), commands);
    machine
}

pub(super) fn apply(machine: &mut StateMachine, time: LogTime, commands: Vec<Command>) -> ApplyEffects {
    let index = machine.last_applied().map_or(1, |entry| entry.index + 1);
    machine.apply(EntryId { leader: LEADER, index }, &Batch { time, stamped_by: LEADER, commands })
}

impl MachineState {
    pub(super) fn to_machine(&self, scenario: &Scenario) -> StateMachine {
        let machine = StateMachine::from_rows(self.rows.iter().cloned()).expect("the machine's own rows are valid");
        machine.with_bounds(scenario.bounds)
    }

    /// Returns the cached result of [`liveness::find_violation`].
    pub(super) fn liveness_violation(&self, scenario: &Scenario) -> Option<&str> {
        let compute = || match catch_unwind(AssertUnwindSafe(|| liveness::find_violation(scenario, self))) {
            Ok(violation) => violation,
            Err(panic) => Some(panic_message(panic.as_ref())),
        };
        self.liveness_violation.get_or_init(compute).as_deref()
    }

    /// Returns the cached result of an entry that advances time by `steps` and optionally carries a message.
    pub(super) fn next_state(&self, run: &Context, message: Option<&Message>, steps: u8) -> Arc<ApplyResult> {
        let key = (message.cloned(), steps);
        if let Some(cached) = lock_ignoring_poison(&self.transitions).get(&key) {
            return Arc::clone(cached);
        }
        let applied = catch_unwind(AssertUnwindSafe(|| self.apply(&run.scenario, message, steps)));
        let applied = Arc::new(match applied {
            Ok((next_state, effects)) => Ok((run.intern(next_state), effects)),
            Err(panic) => Err(panic_message(panic.as_ref())),
        });
        lock_ignoring_poison(&self.transitions).insert(key, Arc::clone(&applied));
        applied
    }

    fn apply(&self, scenario: &Scenario, message: Option<&Message>, steps: u8) -> (Self, ApplyEffects) {
        let step = self.time_step + steps;
        let rolls_back = scenario.seeded_bug == Some(SeededBug::RollsBackState) && steps > 0;
        let mut machine = if rolls_back { bootstrapped_machine(scenario) } else { self.to_machine(scenario) };
        let at = if scenario.seeded_bug == Some(SeededBug::FreezesLogTime) { 0 } else { step };
        let commands = message.map(|message| message.to_command(scenario, &self.view)).into_iter().collect();
        let effects = apply(&mut machine, log_time(scenario, at), commands);
        let mut last_issued_ids = self.last_issued_ids;
        for event in &effects.events {
            if let EventKind::Granted { grant: granted, .. } = &event.kind {
                let token = granted.grants.iter().map(|grant| grant.token.0).max().unwrap_or(0);
                let lease = if granted.lease.is_session() { 0 } else { granted.lease.0 };
                last_issued_ids = (last_issued_ids.0.max(token), last_issued_ids.1.max(lease));
            }
        }
        (Self::from_machine(scenario, machine, step, last_issued_ids), effects)
    }

    fn from_machine(
        scenario: &Scenario,
        mut machine: StateMachine,
        time_step: u8,
        last_issued_ids: (u64, u128),
    ) -> Self {
        let rows = machine.to_rows();
        let mut exact_hash = Hasher128::default();
        exact_hash.update(&(time_step, last_issued_ids));
        rows.iter().filter(|(key, _)| key != HEADER_KEY).for_each(|row| exact_hash.update(row));
        Self {
            time_step,
            last_issued_ids,
            exact_hash: exact_hash.finish(),
            fingerprint: fingerprint(scenario, &rows, time_step),
            view: read_view(scenario, &machine),
            rows,
            transitions: Mutex::default(),
            liveness_violation: OnceLock::new(),
        }
    }
}

pub(super) fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
    format!("the machine panics: {}", text.unwrap_or("without a text"))
}
