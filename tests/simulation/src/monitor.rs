//! State shared by all hosts and the simulation driver: the trace, and the invariants that are checked at every step.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write as _};
use std::sync::Arc;

use leasehold_consensus::{ApplyObserver, Node, Readiness};
use leasehold_state_machine::{Event, StateMachine};
use leasehold_testkit::clock::Moment;
use parking_lot::Mutex;

use super::clock;

/// Maximum number of violations listed. Further ones appear only in the trace.
const VIOLATIONS_MAX: usize = 20;

#[derive(Default)]
struct MonitorState {
    /// All events in order. Two runs of the same seed produce byte-identical traces.
    trace: String,
    violations: Vec<String>,
    /// See [`SimOutcome::cases`](super::SimOutcome::cases).
    cases: BTreeMap<String, u64>,
    /// State hash and log time by log index.
    states_by_index: BTreeMap<u64, (u128, u64)>,
    /// When the first node applied each index.
    first_applied_at: BTreeMap<u64, Moment>,
    /// Terms of the applied entries.
    terms: BTreeSet<u64>,
    /// The last index that each node applied since it last started.
    last_applied: BTreeMap<u64, u64>,
    nodes: BTreeMap<u64, Node>,
    /// Set for the rollback scenario, in which node states may legitimately diverge.
    allows_divergence: bool,
    /// Nodes that were removed or given a stale data directory, and whether each has exited.
    expected_exits: BTreeMap<u64, bool>,
}

impl MonitorState {
    fn write_line(&mut self, message: fmt::Arguments<'_>) {
        // Writing to a `String` cannot fail.
        let _ = writeln!(self.trace, "{:>9} {message}", clock::elapsed().as_micros());
    }

    fn record_violation(&mut self, message: String) {
        self.write_line(format_args!("VIOLATION {message}"));
        if self.violations.len() < VIOLATIONS_MAX {
            self.violations.push(message);
        }
    }
}

/// Shared by all hosts of a simulation. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Monitor(Arc<Mutex<MonitorState>>);

impl Monitor {
    pub(super) fn log(&self, message: fmt::Arguments<'_>) {
        self.0.lock().write_line(message);
    }

    pub(super) fn record_violation(&self, message: String) {
        self.0.lock().record_violation(message);
    }

    pub(super) fn violations(&self) -> Vec<String> {
        self.0.lock().violations.clone()
    }

    pub(super) fn record_cases(&self, case: &str, count: u64) {
        *self.0.lock().cases.entry(case.to_owned()).or_default() += count;
    }

    pub(super) fn cases(&self) -> BTreeMap<String, u64> {
        self.0.lock().cases.clone()
    }

    pub(super) fn trace_text(&self) -> String {
        self.0.lock().trace.clone()
    }

    /// Stops comparing node states, which may legitimately differ at the same index from now on.
    pub(super) fn allow_divergence(&self) {
        self.0.lock().allows_divergence = true;
    }

    /// Returns the state hash and log time after this index, if any node reported them.
    pub(super) fn hash_and_time_at(&self, index: u64) -> Option<(u128, u64)> {
        self.0.lock().states_by_index.get(&index).copied()
    }

    /// Returns the highest index that any node has applied so far.
    pub(super) fn highest_applied_index(&self) -> u64 {
        self.0.lock().first_applied_at.keys().next_back().copied().unwrap_or(0)
    }

    /// Returns the last index that a running node has applied.
    pub(super) fn applied_index(&self, id: u64) -> Option<u64> {
        self.0.lock().last_applied.get(&id).copied()
    }

    /// Returns when an entry was first applied, or the current time if no node has applied it yet.
    pub(super) fn first_applied_at(&self, index: u64) -> Moment {
        self.0.lock().first_applied_at.range(index..).next().map_or_else(Moment::now, |(_, at)| *at)
    }

    /// Returns the number of terms in which a leader wrote entries.
    pub(super) fn term_count(&self) -> usize {
        self.0.lock().terms.len()
    }

    /// Returns the term of the last entry that a running node has applied, or 0. `terms` may lack that term, because
    /// observers are not notified of a leader's first entry.
    pub(super) fn applied_term(&self, id: u64) -> u64 {
        self.node(id).and_then(|node| Some(node.state().last_applied()?.leader.term)).unwrap_or(0)
    }

    /// Like [`Self::term_count`], but only for the terms after `term`.
    pub(super) fn count_terms_after(&self, term: u64) -> usize {
        self.0.lock().terms.iter().filter(|later| **later > term).count()
    }

    pub(super) fn record_node_started(&self, id: u64, node: Node) {
        self.0.lock().nodes.insert(id, node);
    }

    pub(super) fn record_node_stopped(&self, id: u64) {
        let mut inner = self.0.lock();
        inner.nodes.remove(&id);
        inner.last_applied.remove(&id);
    }

    /// Allows a node to exit because its data directory no longer belongs to a member.
    pub(super) fn expect_exit(&self, id: u64) {
        self.0.lock().expected_exits.insert(id, false);
    }

    /// Records that a node exited because it is not a member. Returns false if that exit was not expected.
    pub(super) fn record_exit_if_expected(&self, id: u64) -> bool {
        self.0.lock().expected_exits.get_mut(&id).map(|has_exited_as_expected| *has_exited_as_expected = true).is_some()
    }

    pub(super) fn has_exited_as_expected(&self, id: u64) -> bool {
        self.0.lock().expected_exits.get(&id) == Some(&true)
    }

    /// Call this when the node has a valid data directory again.
    pub(super) fn clear_expected_exit(&self, id: u64) {
        self.0.lock().expected_exits.remove(&id);
    }

    pub(super) fn node(&self, id: u64) -> Option<Node> {
        self.0.lock().nodes.get(&id).cloned()
    }

    pub(super) fn is_ready(&self, id: u64) -> bool {
        self.node(id).is_some_and(|node| node.readiness() == Readiness::Ready)
    }

    /// Returns the nodes that consider themselves the leader.
    pub(super) fn leaders(&self) -> Vec<u64> {
        let nodes: Vec<(u64, Node)> = self.0.lock().nodes.iter().map(|(id, node)| (*id, node.clone())).collect();
        nodes.iter().filter(|(id, node)| *node.watch_leader().borrow() == Some(*id)).map(|(id, _)| *id).collect()
    }

    /// Wraps a node's apply observer so that the monitor sees every applied state.
    pub(super) fn wrap_observer(&self, id: u64, inner: Arc<dyn ApplyObserver>) -> Arc<dyn ApplyObserver> {
        Arc::new(MonitoringObserver { id, monitor: self.clone(), inner })
    }

    /// Checks a node's state after an entry: it must match the other nodes, and log time must not decrease.
    fn check_applied_state(&self, id: u64, state: &StateMachine) {
        let Some(entry) = state.last_applied() else { return };
        let index = entry.index;
        let (hash, now) = (state.peek_state_hash(), state.now().0);
        let mut inner = self.0.lock();
        inner.terms.insert(entry.leader.term);
        inner.write_line(format_args!("node {id} applied {index} now {now} hash {hash:032x}"));
        if inner.allows_divergence {
            return;
        }
        match inner.states_by_index.get(&index).copied() {
            Some((known, _)) if known != hash => inner.record_violation(format!(
                "C1: node {id} has state {hash:032x} after index {index}, another node had {known:032x}"
            )),
            Some(_) => {}
            None => {
                if inner.states_by_index.range(..index).next_back().is_some_and(|(_, (_, before))| *before > now) {
                    inner.record_violation(format!("C11: log time goes back to {now} ms at index {index}"));
                }
                inner.states_by_index.insert(index, (hash, now));
                inner.first_applied_at.insert(index, Moment::now());
            }
        }
        if inner.last_applied.insert(id, index).is_some_and(|before| before > index) {
            inner.record_violation(format!("C1: node {id} applies index {index} after a later one"));
        }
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

    fn has_subscribers(&self) -> bool {
        self.inner.has_subscribers()
    }

    fn reset(&self, state: &StateMachine) {
        self.monitor.check_applied_state(self.id, state);
        self.inner.reset(state);
    }
}
