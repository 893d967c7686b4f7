//! Every state of a world, searched by stateright.

use std::sync::Arc;
use std::time::Instant;

use stateright::{Checker, HasDiscoveries, Model, Path, Property};

use super::action::{self, Action};
use super::coverage::CoveragePoint;
use super::invariant::{Invariant, Violation};
use super::run::CheckRun;
use super::scenario::Scenario;
use super::state::State;
use super::trace;
use super::transition::apply_action;

/// What came of a world.
#[derive(Debug)]
pub struct Report {
    /// Its name.
    pub name: &'static str,
    /// States that were reached, each as often as it was.
    pub states: usize,
    /// States that differ.
    pub unique_states: usize,
    /// Steps on the longest of the shortest ways to a state.
    pub depth: usize,
    /// How long it took.
    pub seconds: f64,
    /// A broken rule, with the shortest way there that was found.
    pub violation: Option<(Violation, String)>,
    /// What the world was to show and has not.
    pub missing_coverage: Vec<CoveragePoint>,
}

/// Shared, so that the report gets at what was seen.
struct ScenarioModel(Arc<CheckRun>);

const SAFETY_PROPERTY: &str = "no rule is broken";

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
        // stateright's own "eventually" only looks at ways that end, and takes ways that meet for one.
        vec![
            Property::always(SAFETY_PROPERTY, |_, state: &State| state.violation.is_none()),
            Property::always(Invariant::EverythingEventuallyExpires.name(), |search: &Self, state: &State| {
                state.machine_state.liveness_violation(&search.0.scenario).is_none()
            }),
        ]
    }
}

/// Searches a world to its end, or to the first broken rule.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "how long it took is told, and nothing follows from it")]
pub fn check(scenario: Scenario, threads: usize) -> Report {
    let started = Instant::now();
    let run = Arc::new(CheckRun::new(scenario));
    let model = ScenarioModel(Arc::clone(&run));
    let checker = model.checker().threads(threads).finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    let violation = checker.discoveries().into_iter().next().map(|(_, path)| counterexample(&run, path));
    let scenario = &run.scenario;
    Report {
        name: scenario.name,
        states: checker.state_count(),
        unique_states: checker.unique_state_count(),
        depth: checker.max_depth(),
        seconds: started.elapsed().as_secs_f64(),
        violation,
        missing_coverage: scenario
            .required_coverage
            .iter()
            .copied()
            .filter(|point| !run.coverage.contains(*point))
            .collect(),
    }
}

fn counterexample(run: &CheckRun, path: Path<State, Action>) -> (Violation, String) {
    let last = path.last_state().clone();
    let first_violation = last.violation.clone().unwrap_or_else(|| Violation {
        invariant: Invariant::EverythingEventuallyExpires,
        message: last.machine_state.liveness_violation(&run.scenario).unwrap_or_default().to_owned(),
    });
    let trace_text = trace::format_trace(run, &path.into_actions());
    (first_violation, trace_text)
}

impl Report {
    /// Whether everything holds and was shown.
    #[must_use]
    pub fn passed(&self) -> bool {
        self.violation.is_none() && self.missing_coverage.is_empty()
    }

    /// One line of numbers, and what is wrong.
    #[must_use]
    pub fn summary(&self) -> String {
        let Self { name, states, unique_states, depth, seconds, .. } = self;
        let mut text = format!(
            "{name:28} states {states:>10}  unique {unique_states:>9}  depth {depth:>3}  seconds {seconds:>7.1}"
        );
        if let Some((first_violation, trace_text)) = &self.violation {
            text +=
                &format!("\n  BROKEN: {}: {}\n{trace_text}", first_violation.invariant.name(), first_violation.message);
        }
        if !self.missing_coverage.is_empty() {
            text += &format!("\n  NOT SHOWN: {:?}", self.missing_coverage);
        }
        text
    }
}
