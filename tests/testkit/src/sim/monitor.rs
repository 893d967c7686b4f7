//! What the hosts of one simulation share with whoever watches them: the trace, and what must hold at every step.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use leasehold_consensus::{ApplyObserver, Node};
use leasehold_state_machine::{Event, StateMachine};

use super::clock;

/// Violations after which no more are kept.
const VIOLATIONS_MAX: usize = 20;

/// Everything that happened, in order; two runs of one seed are the same here to the byte.
#[derive(Debug, Default)]
pub(super) struct Trace {
    lines: String,
}

impl Trace {
    fn write_line(&mut self, message: fmt::Arguments<'_>) {
        use fmt::Write as _;
        // Writing to a string does not fail.
        let _ = writeln!(self.lines, "{:>9} {message}", clock::elapsed().as_micros());
    }
}

#[derive(Default)]
struct MonitorState {
    trace: Trace,
    violations: Vec<String>,
    /// State hash, log time and first node by log index.
    states_by_index: BTreeMap<u64, (u128, u64)>,
    /// Terms of the entries that were applied.
    terms: BTreeSet<u64>,
    /// The last index that each node told of in its present life.
    last_applied: BTreeMap<u64, u64>,
    nodes: BTreeMap<u64, Node>,
    /// An older copy of a data folder is put back: from here on, nodes may rightly have different states.
    allows_divergence: bool,
    /// Nodes that are removed or have a replaced folder, and whether they have noticed it.
    expected_exits: BTreeMap<u64, bool>,
}

/// Shared by all hosts of a simulation. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Monitor(Arc<Mutex<MonitorState>>);

impl Monitor {
    fn inner(&self) -> MutexGuard<'_, MonitorState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn log(&self, message: fmt::Arguments<'_>) {
        self.inner().trace.write_line(message);
    }

    pub(super) fn record_violation(&self, message: String) {
        let mut inner = self.inner();
        inner.trace.write_line(format_args!("VIOLATION {message}"));
        if inner.violations.len() < VIOLATIONS_MAX {
            inner.violations.push(message);
        }
    }

    pub(super) fn violations(&self) -> Vec<String> {
        self.inner().violations.clone()
    }

    pub(super) fn trace(&self) -> String {
        self.inner().trace.lines.clone()
    }

    /// From here on, nodes may rightly have different states after the same index.
    pub(super) fn allow_divergence(&self) {
        self.inner().allows_divergence = true;
    }

    /// The hash after this log index, and log time, where some node told it.
    pub(super) fn state_after(&self, index: u64) -> Option<(u128, u64)> {
        self.inner().states_by_index.get(&index).copied()
    }

    /// In how many terms a leader wrote entries.
    pub(super) fn terms(&self) -> usize {
        self.inner().terms.len()
    }

    pub(super) fn record_node_started(&self, id: u64, node: Node) {
        self.inner().nodes.insert(id, node);
    }

    pub(super) fn record_node_stopped(&self, id: u64) {
        let mut inner = self.inner();
        inner.nodes.remove(&id);
        inner.last_applied.remove(&id);
    }

    /// The folder of this node is no longer a member. It may stop because of that.
    pub(super) fn expect_exit(&self, id: u64) {
        self.inner().expected_exits.insert(id, false);
    }

    /// Notes that a node has stopped because it is no member. Returns false if it is one.
    pub(super) fn record_exit_if_expected(&self, id: u64) -> bool {
        self.inner().expected_exits.get_mut(&id).map(|has_exited| *has_exited = true).is_some()
    }

    pub(super) fn has_exited(&self, id: u64) -> bool {
        self.inner().expected_exits.get(&id) == Some(&true)
    }

    /// This node has a folder of its own again.
    pub(super) fn clear_expected_exit(&self, id: u64) {
        self.inner().expected_exits.remove(&id);
    }

    pub(super) fn node(&self, id: u64) -> Option<Node> {
        self.inner().nodes.get(&id).cloned()
    }

    /// Who leads, by what the nodes themselves say.
    pub(super) fn leaders(&self) -> Vec<u64> {
        let nodes: Vec<(u64, Node)> = self.inner().nodes.iter().map(|(id, node)| (*id, node.clone())).collect();
        nodes.iter().filter(|(id, node)| *node.leader().borrow() == Some(*id)).map(|(id, _)| *id).collect()
    }

    /// Puts itself between a node and whoever hears what it applies.
    pub(super) fn wrap_observer(&self, id: u64, inner: Arc<dyn ApplyObserver>) -> Arc<dyn ApplyObserver> {
        Arc::new(MonitoringObserver { id, monitor: self.clone(), inner })
    }

    /// A node's state after an entry: all nodes come to the same, and log time does not go back.
    fn check_applied_state(&self, id: u64, state: &StateMachine) {
        let Some(entry) = state.applied() else { return };
        let index = entry.index;
        let (hash, now) = (state.peek_state_hash(), state.now().0);
        let mut violations = Vec::new();
        {
            let inner = &mut *self.inner();
            inner.terms.insert(entry.leader.term);
            inner.trace.write_line(format_args!("node {id} applied {index} now {now} hash {hash:032x}"));
            if inner.allows_divergence {
                return;
            }
            match inner.states_by_index.get(&index) {
                Some((known, _)) if *known != hash => violations.push(format!(
                    "C1: node {id} has state {hash:032x} after index {index}, another node had {known:032x}"
                )),
                Some(_) => {}
                None => {
                    let before = inner.states_by_index.range(..index).next_back().map(|(_, (_, now))| *now);
                    if before.is_some_and(|before| before > now) {
                        violations.push(format!("C11: log time goes back to {now} ms at index {index}"));
                    }
                    inner.states_by_index.insert(index, (hash, now));
                }
            }
            if inner.last_applied.insert(id, index).is_some_and(|before| before > index) {
                violations.push(format!("C1: node {id} applies index {index} after a later one"));
            }
        }
        violations.into_iter().for_each(|message| self.record_violation(message));
    }
}

struct MonitoringObserver {
    id: u64,
    monitor: Monitor,
    inner: Arc<dyn ApplyObserver>,
}

impl ApplyObserver for MonitoringObserver {
    fn on_applied(&self, events: Vec<Event>, state: &StateMachine) {
        self.monitor.check_applied_state(self.id, state);
        self.inner.on_applied(events, state);
    }

    fn reset(&self, state: &StateMachine) {
        self.monitor.check_applied_state(self.id, state);
        self.inner.reset(state);
    }
}
