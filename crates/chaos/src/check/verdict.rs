//! Judges a finished run.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use leasehold_checker::checks::{self, Facts, Invariant, Report, Violation, check_held_lock, check_pools};
use leasehold_checker::clock::Moment;
use leasehold_checker::history::{Api, Mode, Record, Response};
use leasehold_command_io::output::format_duration;
use serde::Serialize;

use super::faults::DETECTION_TIME;
use super::pauses::Pauses;
use super::resume::{NodeState, RESUME_TIMEOUT};
use super::run::{Run, has_result, since_start};
use crate::verdict::{Outcome, count, seconds};

/// A run passes only if this many operations got a result before the faults ended.
const OPERATIONS_MIN: usize = 100;

/// The invariants that a run can check, with their names. Violations are reported in this order, which puts those first
/// that are easiest to understand.
pub(super) const CHECKS: [(Invariant, &str); 13] = [
    (Invariant::C4, "no two holders, and no lease ends early"),
    (Invariant::HeldLock, "a lock held throughout keeps its token"),
    (Invariant::C2, "fencing tokens rise"),
    (Invariant::C18, "a semaphore's slot has one holder"),
    (Invariant::C20, "grants stay within a stored limit"),
    (Invariant::C8, "waiters are served by priority"),
    (Invariant::C21, "a cancelled wait is over"),
    (Invariant::C16, "a repeated request gets one grant"),
    (Invariant::C3, "grants are in order, and denials have a cause"),
    (Invariant::C12, "reads are current"),
    (Invariant::Linearizable, "each lock is linearizable"),
    (Invariant::Moving, "locks keep moving"),
    (Invariant::C13, "service resumes on every node"),
];

/// The check that needs no history.
const EXITS_CHECK: &str = "no node exits without a cause";

#[derive(Serialize)]
pub(super) struct CheckCounts {
    pub(super) name: &'static str,
    pub(super) cases: usize,
    pub(super) violations: usize,
    pub(super) cut_short: bool,
}

pub(super) struct Verdict {
    pub(super) outcome: Outcome,
    pub(super) reason: String,
    pub(super) report: Report,
    pub(super) checks: Vec<CheckCounts>,
    pub(super) longest_pause: Range<Duration>,
    /// The longest pause of each of the run's faults.
    pub(super) fault_pauses: Vec<Range<Duration>>,
}

impl Verdict {
    pub(super) fn of(run: &Run) -> Self {
        let (facts, mut report) = (Facts::new(&run.history.records, &[]), Report::default());
        checks::check(&facts, &mut report);
        check_pools(&run.history.pool_records, &mut report);
        check_held_lock(&facts, run.held_token, Moment(run.command.end.as_nanos() as u64), &mut report);
        for (node, state) in (1..).zip(&run.nodes) {
            let error = match state {
                NodeState::Serves => None,
                NodeState::Fails(error) if run.launch_error.is_none() => Some(error),
                NodeState::Fails(_) | NodeState::Rejects(_) | NodeState::Removed => continue,
            };
            report.check_no_counterexample(Invariant::C13, error, |error| {
                format!(
                    "node {node} did not serve within {} s after the faults had ended: {error}",
                    RESUME_TIMEOUT.as_secs()
                )
            });
        }
        let (outcome, reason) = decide(run, &report);
        let (checks, pauses) = (count_checks(run, &report), Pauses::of(run));
        let fault_pauses = (0..run.faults.len()).map(|index| pauses.longest_of(&run.faults, index)).collect();
        Self { outcome, reason, report, checks, longest_pause: pauses.longest(), fault_pauses }
    }

    pub(super) fn headline(&self) -> String {
        format!("{}: {}", format!("{:?}", self.outcome).to_uppercase(), self.reason)
    }
}

fn count_checks(run: &Run, report: &Report) -> Vec<CheckCounts> {
    let invariants = CHECKS.into_iter().map(|(invariant, name)| CheckCounts {
        name,
        cases: report.checked_count(invariant),
        violations: report.violated_count(invariant),
        cut_short: invariant == Invariant::Linearizable && !report.undecided_locks().is_empty(),
    });
    let violations = run.unexplained_exits().count();
    invariants
        .chain([CheckCounts { name: EXITS_CHECK, cases: run.nodes.len(), violations, cut_short: false }])
        .collect()
}

/// A violation counts however the run went. Its absence counts only if the run was complete.
fn decide(run: &Run, report: &Report) -> (Outcome, String) {
    if !report.is_clean() {
        let violated = CHECKS.iter().filter(|(invariant, _)| report.violated_count(*invariant) > 0);
        let names: Vec<_> = violated.map(|(_, name)| format!("{name:?}")).collect();
        return (Outcome::Failed, format!("the cluster violated {}", names.join(", ")));
    }
    if let Some(exit) = run.unexplained_exits().next() {
        let (node, time) = (exit.node, seconds(exit.at));
        return (Outcome::Failed, format!("node {node} exited at {time}, and no verb or fault explains that"));
    }
    if let Some(message) = &run.failed_expectation {
        return (Outcome::Failed, message.clone());
    }
    let scenario = run.command.start..run.faults_ended;
    let is_during_scenario = |call: &&Record| call.completed_at.is_some_and(|at| scenario.contains(&since_start(at)));
    let results = run.operations().filter(|call| has_result(call)).filter(is_during_scenario);
    let operations = results.clone().count();
    let has_grant = |api: &Api| results.clone().any(|call| call.api == *api && call.as_grant().is_some());
    let missing_api = Api::ALL.into_iter().find(|api| !has_grant(api));
    let rejection = (1..).zip(&run.nodes).find_map(|(node, state)| match state {
        NodeState::Rejects(error) => Some((node, error)),
        _ => None,
    });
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
    } else if let Some((node, error)) = rejection {
        format!(
            "node {node} works, but rejects the locks of the check ({error}): undo that limit or permission before the \
             command exits"
        )
    } else if operations < OPERATIONS_MIN {
        format!(
            "only {} got a result during the scenario, and a verdict needs {OPERATIONS_MIN}: let it run longer, with \
             a majority of the nodes connected for some of the time",
            count(operations as u64, "operation")
        )
    } else if let Some(mode) = missing_mode {
        format!(
            "no {mode} lock was granted during the scenario: let it run longer, and check that the cluster's limits \
             allow such locks"
        )
    } else if let Some(api) = missing_api {
        format!(
            "no lock was granted through {} during the scenario: let it run longer, and look at the operations without a \
             result",
            api.name()
        )
    } else if run.faults.is_empty() {
        "no verb of cluster.sh has injected a fault: look for errors in the command's output".to_owned()
    } else if !run.faults.iter().any(|fault| fault.has_acted(run)) {
        format!(
            "every fault ended before it had an effect: let one last for at least {}",
            format_duration(DETECTION_TIME)
        )
    } else if let [first, ..] = report.undecided_locks() {
        format!("the search for a linearization of {first} was cut short: repeat the run, or shorten it")
    } else {
        let reason = "no check found a violation. Your own program was not tested: use `leasehold chaos` for that";
        return (Outcome::Passed, reason.to_owned());
    };
    (Outcome::Inconclusive, doubt)
}

/// Returns when a violation became visible. The renewal that shows a lease to have been valid may come much later.
pub(super) fn time_of(violation: &Violation) -> Option<Duration> {
    let calls = violation.calls.iter().filter(|call| !matches!(call.response, Response::Renewed { .. }));
    calls.map(|call| since_start(call.completed_at.unwrap_or(call.invoked_at))).max()
}

#[cfg(test)]
pub(super) mod tests {
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::ExitStatus;

    use leasehold_checker::history::{
        Acquire, Call, History, ObservedHolder, PoolCall, PoolHoldState, PoolRecord, Release,
    };

    use super::*;
    use crate::check::exits::NodeExit;
    use crate::check::faults::Fault;
    use crate::check::operations::count_by_cause;

    fn call(lock: &str, span_ms: Range<u64>, call: Call, response: Response) -> Record {
        let [invoked_at, completed_at] = [span_ms.start, span_ms.end].map(|ms| Moment::default().plus_ms(ms));
        Record {
            worker: 0,
            api: Api::LockService,
            lock: lock.into(),
            invoked_at,
            first_sent_at: None,
            completed_at: Some(completed_at),
            call,
            response,
        }
    }

    pub(in crate::check) fn grant(lock: &str, token: u64, span_ms: Range<u64>, mode: Mode) -> Record {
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
        let mut records: Vec<_> = (1..=cycles).flat_map(cycle).collect();
        records.iter_mut().zip(Api::ALL.into_iter().cycle()).for_each(|(record, api)| record.api = api);
        let ended = Duration::from_secs(10);
        Run {
            history: History { records, ..History::default() },
            faults: vec![fault("kill", 0..10_000)],
            command: Duration::ZERO..ended,
            faults_ended: ended,
            ended,
            nodes: vec![NodeState::Serves],
            ..Run::default()
        }
    }

    fn fault(verb: &str, span_ms: Range<u64>) -> Fault {
        let span = Duration::from_millis(span_ms.start)..Duration::from_millis(span_ms.end);
        Fault { verb: verb.to_owned(), text: format!("{verb} 1"), spans: vec![(1, span)] }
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
        let read = call("b", 1..2, Call::Get, Response::Read { revision: 1, holders: Vec::new(), ages: Vec::new() });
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
    fn violation_on_a_pool_fails_the_run() {
        let mut run = run_with_cycles(50);
        run.history.pool_records.extend([PoolHoldState::Cancelled, PoolHoldState::Waiting].map(|state| {
            let call = PoolCall::Hold { owner: "o".into(), permits: 1, priority: 0, state };
            PoolRecord { lock: "b".into(), invoked_at: Moment(0), ended_at: Moment(0), call }
        }));
        assert_headline(&run, "FAILED: the cluster violated \"a cancelled wait is over\"");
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
                Response::Read { revision: first, holders: holders.collect(), ages: Vec::new() },
            ));
        }
        assert_headline(&run, "INCONCLUSIVE: the search for a linearization of b was cut short");
    }

    #[test]
    fn fault_counts_only_once_it_has_acted() {
        let run_with = |verb, span_ms| Run { faults: vec![fault(verb, span_ms)], ..run_with_cycles(50) };
        assert_headline(&run_with("stop", 1_000..2_999), "INCONCLUSIVE: every fault ended before");
        assert_headline(&run_with("stop", 1_000..3_000), "PASSED");
        assert_headline(&run_with("restart", 1_000..1_010), "PASSED");
        // The node was killed before the run, and the command has started it at once.
        assert_headline(&run_with("kill", 0..10), "INCONCLUSIVE: every fault ended before");
        for (next_leader, start) in [(1, "INCONCLUSIVE"), (2, "PASSED")] {
            let at = Duration::from_millis;
            let leaders = vec![(1, at(0)..at(1_000)), (next_leader, at(1_600)..at(9_000))];
            assert_headline(&Run { leaders, ..run_with("stop", 1_000..2_000) }, start);
        }
    }

    #[test]
    fn api_without_a_grant_is_inconclusive() {
        let mut run = run_with_cycles(50);
        run.history
            .records
            .iter_mut()
            .filter(|call| call.api == Api::Hold)
            .for_each(|call| call.api = Api::LockService);
        assert_headline(&run, "INCONCLUSIVE: no lock was granted through holds");
    }

    #[test]
    fn exit_fails_the_run_unless_it_is_explained() {
        let run_with = |explanation| {
            let exit = NodeExit { node: 1, at: Duration::from_secs(2), log_tail: String::new(), explanation };
            Run { exits: vec![exit], ..run_with_cycles(50) }
        };
        assert_headline(&run_with(None), "FAILED: node 1 exited at 2.000 s");
        assert_headline(&run_with(Some("its disk was full")), "PASSED");
    }

    #[test]
    fn node_that_rejects_the_last_lock_is_no_violation() {
        let run = Run { nodes: vec![NodeState::Rejects("ttl_ms is too low".to_owned())], ..run_with_cycles(50) };
        assert_headline(&run, "INCONCLUSIVE: node 1 works, but rejects the locks of the check (ttl_ms is too low)");
    }

    #[test]
    fn operations_without_a_result_are_counted_by_cause() {
        let failed = |cause: &str, error: &str| Response::Failed { cause: cause.into(), error: error.into() };
        let responses = [failed("BUSY", "a"), failed("NO_LEADER", "b"), Response::Unknown, failed("NO_LEADER", "c")];
        let mut run = run_with_cycles(1);
        run.history.records.extend(responses.map(|response| call("a", 1..2, Call::Get, response)));
        let counts: Vec<_> = count_by_cause(&run).iter().map(|count| (count.cause, count.operations)).collect();
        assert_eq!(counts, [("NO_LEADER", 2), ("BUSY", 1), ("OUTCOME_UNKNOWN", 1)]);
    }
}
