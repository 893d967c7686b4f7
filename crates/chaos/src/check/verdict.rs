//! Judges a finished run.

use std::collections::BTreeSet;
use std::ops::Range;
use std::process::ExitStatus;
use std::time::Duration;

use leasehold_checker::checks::{self, Facts, Invariant, Report, Violation, check_held_lock};
use leasehold_checker::clock::Moment;
use leasehold_checker::history::{History, Mode, Record, Response};

use super::faults::Fault;
use super::resume::{NodeState, RESUME_TIMEOUT};
use crate::verdict::{Outcome, count};

/// A run passes only if this many operations got a result while the command ran.
const OPERATIONS_MIN: usize = 100;

/// The invariants that a run can check, with their names. Violations are reported in this order, which puts those first
/// that are easiest to understand.
pub(super) const CHECKS: [(Invariant, &str); 8] = [
    (Invariant::C4, "no two holders, and no lease ends early"),
    (Invariant::HeldLock, "a lock held throughout keeps its token"),
    (Invariant::C2, "fencing tokens rise"),
    (Invariant::C18, "a semaphore's slot has one holder"),
    (Invariant::C3, "grants are in order, and denials have a cause"),
    (Invariant::C12, "reads are current"),
    (Invariant::Linearizable, "each lock is linearizable"),
    (Invariant::C13, "service resumes on every node"),
];

/// What happened. All times count from the start of the run.
pub(super) struct Run {
    pub(super) history: History,
    pub(super) faults: Vec<Fault>,
    /// The token of the lock that was held throughout.
    pub(super) held_token: u64,
    pub(super) status: ExitStatus,
    /// The message with which the scenario has called `failed`.
    pub(super) failed_expectation: Option<String>,
    /// When the user's command ran.
    pub(super) command: Range<Duration>,
    /// When the wait for the nodes ended.
    pub(super) ended: Duration,
    pub(super) nodes: Vec<NodeState>,
    /// Why a fault could not be ended, or a node not be started.
    pub(super) launch_error: Option<String>,
}

pub(super) struct Verdict {
    pub(super) outcome: Outcome,
    pub(super) reason: String,
    pub(super) report: Report,
    /// The longest time in which no client got a grant, a renewal or a release.
    pub(super) longest_pause: Range<Duration>,
}

impl Verdict {
    pub(super) fn of(run: &Run) -> Self {
        let (facts, mut report) = (Facts::new(&run.history.records, &[]), Report::default());
        checks::check(&facts, &mut report);
        check_held_lock(&facts, run.held_token, Moment(run.command.end.as_nanos() as u64), &mut report);
        for (node, state) in (1..).zip(&run.nodes) {
            let error = match state {
                NodeState::Serves => None,
                NodeState::Fails(error) if run.launch_error.is_none() => Some(error),
                NodeState::Fails(_) | NodeState::Removed => continue,
            };
            report.check_no_counterexample(Invariant::C13, error, |error| {
                format!(
                    "node {node} did not serve within {} s after the faults had ended: {error}",
                    RESUME_TIMEOUT.as_secs()
                )
            });
        }
        let (outcome, reason) = decide(run, &report);
        Self { outcome, reason, report, longest_pause: longest_pause(run) }
    }

    pub(super) fn headline(&self) -> String {
        format!("{}: {}", format!("{:?}", self.outcome).to_uppercase(), self.reason)
    }
}

/// A violation counts however the run went. Its absence counts only if the run was complete.
fn decide(run: &Run, report: &Report) -> (Outcome, String) {
    if !report.is_clean() {
        let violated = CHECKS.iter().filter(|(invariant, _)| report.violated_count(*invariant) > 0);
        let names: Vec<_> = violated.map(|(_, name)| format!("{name:?}")).collect();
        return (Outcome::Failed, format!("the cluster violated {}", names.join(", ")));
    }
    if let Some(message) = &run.failed_expectation {
        return (Outcome::Failed, message.clone());
    }
    let is_during_command = |call: &&Record| call.completed_at.is_some_and(|at| run.command.contains(&since_start(at)));
    let results = run.history.records.iter().filter(|call| has_result(call)).filter(is_during_command);
    let operations = results.clone().count();
    let granted_modes = results.filter_map(Record::as_grant).map(|(acquire, ..)| match acquire.mode {
        Mode::Exclusive => "exclusive",
        Mode::Shared => "shared",
        Mode::Permits { .. } => "counting",
    });
    let granted_modes: BTreeSet<_> = granted_modes.collect();
    let missing_mode = ["exclusive", "shared", "counting"].into_iter().find(|mode| !granted_modes.contains(mode));
    let doubt = if let Some(error) = &run.launch_error {
        format!("cannot bring all nodes back after the scenario: {error}")
    } else if !run.status.success() {
        format!("the command failed ({}), so the scenario may be incomplete", run.status)
    } else if operations < OPERATIONS_MIN {
        format!(
            "only {} got a result while the command ran, and a verdict needs {OPERATIONS_MIN}: let it run longer, with \
             a majority of the nodes connected for some of the time",
            count(operations as u64, "operation")
        )
    } else if let Some(mode) = missing_mode {
        format!(
            "no {mode} lock was granted while the command ran: let it run longer, and check that the cluster's limits \
             allow such locks"
        )
    } else if run.faults.is_empty() {
        "no verb of cluster.sh has injected a fault: look for errors in the command's output".to_owned()
    } else if let [first, ..] = report.undecided_locks() {
        format!("the search for a linearization of {first} was cut short: repeat the run, or shorten it")
    } else {
        return (Outcome::Passed, "no check found a violation".to_owned());
    };
    (Outcome::Inconclusive, doubt)
}

/// Returns whether this is an operation that the cluster carried out or denied.
pub(super) fn has_result(call: &Record) -> bool {
    call.is_api_call() && !matches!(call.response, Response::Unknown | Response::Failed { .. })
}

pub(super) fn since_start(moment: Moment) -> Duration {
    Duration::from_nanos(moment.0)
}

/// Returns when a violation became visible. The renewal that shows a lease to have been valid may come much later.
pub(super) fn time_of(violation: &Violation) -> Option<Duration> {
    let calls = violation.calls.iter().filter(|call| !matches!(call.response, Response::Renewed { .. }));
    calls.map(|call| since_start(call.completed_at.unwrap_or(call.invoked_at))).max()
}

fn longest_pause(run: &Run) -> Range<Duration> {
    let is_write = |call: &&Record| {
        matches!(call.response, Response::Granted { .. } | Response::Renewed { .. } | Response::Released(true))
    };
    let writes = run.history.records.iter().filter(is_write).filter_map(|call| call.completed_at.map(since_start));
    let mut times: Vec<_> = writes.filter(|time| (run.command.start..run.ended).contains(time)).collect();
    times.extend([run.command.start, run.ended]);
    times.sort_unstable();
    let gaps = times.windows(2).map(|pair| pair[0]..pair[1]);
    gaps.max_by_key(|gap| gap.end.saturating_sub(gap.start)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use leasehold_checker::history::{Acquire, Call, ObservedHolder, Release};

    use super::*;

    fn call(lock: &str, span_ms: Range<u64>, call: Call, response: Response) -> Record {
        let [invoked_at, completed_at] = [span_ms.start, span_ms.end].map(|ms| Moment::default().plus_ms(ms));
        Record {
            worker: 0,
            lock: lock.into(),
            invoked_at,
            first_sent_at: None,
            completed_at: Some(completed_at),
            call,
            response,
        }
    }

    fn grant(lock: &str, token: u64, span_ms: Range<u64>, mode: Mode) -> Record {
        let acquire = Call::Acquire(Acquire { mode, ..Acquire::default() });
        call(lock, span_ms, acquire, Response::granted(token, token.to_string().into(), 1_000))
    }

    /// Returns a run of 10 s in which a lock is granted and released every 10 ms, this many times, in each mode in turn.
    fn run_with_cycles(cycles: u64) -> Run {
        let cycle = |token: u64| {
            let release = Call::Release(Release { token });
            let mode = [Mode::Exclusive, Mode::Shared, Mode::Permits { permits: 2, limit: 2 }][token as usize % 3];
            [
                grant("a", token, token * 10..token * 10 + 1, mode),
                call("a", token * 10 + 2..token * 10 + 3, release, Response::Released(true)),
            ]
        };
        let (history, ended) =
            (History { records: (1..=cycles).flat_map(cycle).collect(), faults: Vec::new() }, Duration::from_secs(10));
        Run {
            history,
            faults: vec![Fault { text: "kill 1".to_owned(), spans: vec![(1, Duration::ZERO..ended)] }],
            held_token: 0,
            status: ExitStatus::default(),
            failed_expectation: None,
            command: Duration::ZERO..ended,
            ended,
            nodes: vec![NodeState::Serves],
            launch_error: None,
        }
    }

    fn assert_headline(run: &Run, start: &str) {
        let headline = Verdict::of(run).headline();
        assert!(headline.starts_with(start), "{headline}");
    }

    #[test]
    fn run_passes_only_with_enough_results() {
        assert_headline(&run_with_cycles(50), "PASSED");
        let mut run = run_with_cycles(49);
        run.history.records.extend((0..9).map(|_| call("a", 1..2, Call::Get, Response::Unknown)));
        assert_headline(&run, "INCONCLUSIVE: only 98 operations");
    }

    #[test]
    fn run_without_a_fault_is_inconclusive() {
        assert_headline(&Run { faults: Vec::new(), ..run_with_cycles(50) }, "INCONCLUSIVE: no verb");
    }

    #[test]
    fn reads_do_not_make_up_for_a_mode_without_a_grant() {
        let mut run = run_with_cycles(2);
        let read = call("b", 1..2, Call::Get, Response::Read { revision: 1, holders: Vec::new() });
        run.history.records.extend(vec![read; OPERATIONS_MIN]);
        assert_headline(&run, "INCONCLUSIVE: no exclusive lock was granted");
    }

    #[test]
    fn failed_command_is_inconclusive_unless_there_is_a_violation() {
        let mut run = Run { status: ExitStatus::from_raw(3 << 8), ..run_with_cycles(50) };
        assert_headline(&run, "INCONCLUSIVE: the command failed (exit status: 3)");
        run.history.records.extend([200, 201].map(|token| grant("b", token, 2_000..2_001, Mode::Exclusive)));
        assert_headline(&run, "FAILED: the cluster violated \"no two holders");
    }

    #[test]
    fn node_that_does_not_serve_again_fails_the_run() {
        let run = Run { nodes: vec![NodeState::Serves, NodeState::Fails("refused".to_owned())], ..run_with_cycles(50) };
        assert_headline(&run, "FAILED: the cluster violated \"service resumes on every node\"");
    }

    /// Forty readers may have expired in any order, and two reads that overlap each show half of them.
    #[test]
    fn search_that_was_cut_short_is_inconclusive() {
        let mut run = run_with_cycles(50);
        run.history.records.extend((201..=240).map(|token| grant("b", token, 2_000..2_001, Mode::Shared)));
        for first in [201, 202] {
            let holders =
                (first..=240).step_by(2).map(|token| ObservedHolder { token, left_ms: 1, mode: Mode::Shared });
            run.history.records.push(call(
                "b",
                4_000..4_100,
                Call::Get,
                Response::Read { revision: first, holders: holders.collect() },
            ));
        }
        assert_headline(&run, "INCONCLUSIVE: the search for a linearization of b was cut short");
    }

    #[test]
    fn longest_pause_ignores_reads_and_includes_the_end_of_the_run() {
        let mut run = run_with_cycles(50);
        run.history.records.push(call(
            "a",
            5_000..5_001,
            Call::Get,
            Response::Read { revision: 1, holders: Vec::new() },
        ));
        assert_eq!(Verdict::of(&run).longest_pause, Duration::from_millis(503)..Duration::from_secs(10));
    }
}
