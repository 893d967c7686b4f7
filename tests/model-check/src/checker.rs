//! Explores every state of a scenario with stateright.

use std::hash::Hash;
use std::sync::Arc;
use std::time::Instant;

use stateright::{Checker, HasDiscoveries, Model, Path, Property};

use super::action::{self, Action};
use super::coverage::CoveragePoint;
use super::invariant::{Invariant, Violation};
use super::lock_calls::LockCallModel;
use super::run::Context;
use super::scenario::Scenario;
use super::state::State;
use super::trace;
use super::transition::apply_action;

/// The result of checking a scenario.
#[derive(Debug)]
pub struct Report {
    pub name: &'static str,
    /// Number of states visited, including duplicates.
    pub state_count: usize,
    /// Number of distinct states.
    pub unique_state_count: usize,
    /// Maximum depth of the breadth-first search.
    pub depth: usize,
    /// Duration of the search.
    pub elapsed_secs: f64,
    /// A violation and the shortest trace to it that was found.
    pub violation: Option<(Violation, String)>,
    /// Required coverage points that were never reached.
    pub missing_coverage: Vec<CoveragePoint>,
}

/// Adapts a scenario to stateright. The `Context` is shared so that the report can read its coverage afterward.
struct ScenarioModel(Arc<Context>);

pub(super) const SAFETY_PROPERTY: &str = "no rule is broken";

impl Model for ScenarioModel {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::initial(&self.0)]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        action::enabled_actions(&self.0.scenario, state, actions);
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        apply_action(&self.0, state, &action)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        // Liveness is checked as an `always` property, because stateright's `eventually` only checks paths that
        // terminate, and merges paths that reach the same state.
        vec![
            Property::always(SAFETY_PROPERTY, |_, state: &State| state.violation.is_none()),
            Property::always(Invariant::EverythingEventuallyExpires.name(), |search: &Self, state: &State| {
                state.machine_state.liveness_violation(&search.0.scenario).is_none()
            }),
        ]
    }
}

/// Explores a scenario exhaustively, stopping at the first violation.
#[must_use]
pub fn check(scenario: Scenario, threads: usize) -> Report {
    let context = Arc::new(Context::new(scenario));
    match context.scenario.repeated_lock {
        Some(plan) => {
            search(LockCallModel::new(Arc::clone(&context), plan), &context, threads, LockCallModel::counterexample)
        }
        None => {
            search(ScenarioModel(Arc::clone(&context)), &context, threads, |model, path| counterexample(&model.0, path))
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "the elapsed time is only reported")]
fn search<M>(
    model: M,
    context: &Context,
    threads: usize,
    explain: impl Fn(&M, Path<M::State, M::Action>) -> (Violation, String),
) -> Report
where
    M: Model + Send + Sync + 'static,
    M::State: Clone + PartialEq + Hash + Send + Sync,
    M::Action: Clone + PartialEq,
{
    let started = Instant::now();
    let checker = model.checker().threads(threads).finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    let violation = checker.discoveries().into_iter().next().map(|(_, path)| explain(checker.model(), path));
    let required = context.scenario.required_coverage.iter().copied();
    Report {
        name: context.scenario.name,
        state_count: checker.state_count(),
        unique_state_count: checker.unique_state_count(),
        depth: checker.max_depth(),
        elapsed_secs: started.elapsed().as_secs_f64(),
        violation,
        missing_coverage: required.filter(|point| !context.coverage.contains(*point)).collect(),
    }
}

fn counterexample(context: &Context, path: Path<State, Action>) -> (Violation, String) {
    let last = path.last_state().clone();
    let violation = last.violation.clone().unwrap_or_else(|| Violation {
        invariant: Invariant::EverythingEventuallyExpires,
        message: last.machine_state.liveness_violation(&context.scenario).unwrap_or_default().to_owned(),
    });
    (violation, trace::format_trace(context, &path.into_actions()))
}

impl Report {
    /// Returns whether all invariants held and all required coverage was reached.
    #[must_use]
    pub fn passed(&self) -> bool {
        self.violation.is_none() && self.missing_coverage.is_empty()
    }

    /// Returns a line of statistics, followed by any failures.
    #[must_use]
    pub fn summary(&self) -> String {
        let Self { name, state_count, unique_state_count, depth, elapsed_secs, .. } = self;
        let mut text = format!(
            "{name:28} states {state_count:>10}  unique {unique_state_count:>9}  depth {depth:>3}  seconds {elapsed_secs:>7.1}"
        );
        if let Some((violation, trace_text)) = &self.violation {
            text += &format!("\n  BROKEN: {}: {}\n{trace_text}", violation.invariant.name(), violation.message);
        }
        if !self.missing_coverage.is_empty() {
            text += &format!("\n  NOT SHOWN: {:?}", self.missing_coverage);
        }
        text
    }
}
