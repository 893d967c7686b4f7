//! Checks the small scenarios exhaustively, and verifies that the search detects each seeded bug.

#![allow(clippy::print_stdout)]

use leasehold_model_check::scenarios::{self, ScenarioSize};
use leasehold_model_check::{CoveragePoint, Invariant, Scenario, SeededBug, check};

fn thread_count() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

fn assert_scenarios_pass(scenario_list: Vec<Scenario>) {
    let reports: Vec<_> = scenario_list
        .into_iter()
        .map(|scenario| {
            let report = check(scenario, thread_count());
            println!("{}", report.summary());
            report
        })
        .collect();
    let failed: Vec<_> = reports.iter().filter(|report| !report.passed()).map(|report| report.summary()).collect();
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

/// Scenarios that this test skips, because they take longer than all others combined: a minute on two cores. They run
/// with the long-running tests instead (tests/README.md).
const SLOW_SCENARIOS: [&str; 9] = [
    "permits",
    "several locks",
    "upgrades",
    "downgrades",
    "deadlocks",
    "upgrade cycles",
    "tasks of one session",
    "full queue",
    "late expiry",
];

/// Explores 2.4 million states. To see the statistics, run `cargo test -p leasehold-model-check --test
/// scenarios -- --nocapture small_scenarios`.
#[test]
fn small_scenarios_satisfy_all_invariants() {
    let (slow, quick): (Vec<Scenario>, _) = scenarios::all_scenarios(ScenarioSize::Small)
        .into_iter()
        .filter(|scenario| scenario.repeated_lock.is_none())
        .partition(|scenario| SLOW_SCENARIOS.contains(&scenario.name));
    assert_eq!(slow.len(), SLOW_SCENARIOS.len(), "a slow scenario was renamed");
    assert_scenarios_pass(quick);
}

#[test]
fn repeated_lock_scenarios_satisfy_all_invariants() {
    let all = scenarios::all_scenarios(ScenarioSize::Small).into_iter();
    assert_scenarios_pass(all.filter(|scenario| scenario.repeated_lock.is_some()).collect());
}

#[test]
#[ignore = "slow, needs several GB: cargo run --release -p leasehold-model-check --bin model-check"]
fn large_scenarios_satisfy_all_invariants() {
    assert_scenarios_pass(scenarios::all_scenarios(ScenarioSize::Large));
}

/// The search verifies each scenario's required coverage. This test verifies that every coverage point is required by
/// some scenario.
#[test]
fn every_coverage_point_is_required_by_some_scenario() {
    let covered = scenarios::required_coverage(&scenarios::all_scenarios(ScenarioSize::Small));
    let missing: Vec<_> = CoveragePoint::ALL.iter().filter(|point| !covered.contains(*point)).collect();
    assert!(missing.is_empty(), "{missing:?}");
}

/// Asserts that the seeded bug violates one of `invariants`.
fn assert_bug_detected(scenario: Scenario, seeded_bug: SeededBug, invariants: &[Invariant]) {
    let report = check(scenario.with_seeded_bug(seeded_bug), thread_count());
    let Some((violation, trace)) = &report.violation else {
        panic!("{seeded_bug:?} was not found: {}", report.summary())
    };
    assert!(
        invariants.contains(&violation.invariant),
        "{seeded_bug:?} broke {:?}: {}\n{trace}",
        violation.invariant,
        violation.message
    );
    println!("{seeded_bug:?} broke {:?}: {}\n{trace}", violation.invariant, violation.message);
}

#[test]
fn detects_lease_measured_from_response() {
    assert_bug_detected(
        scenarios::dedicated_leases(ScenarioSize::Small),
        SeededBug::MeasuresLeaseFromResponse,
        &[Invariant::AssumedGrantsAreHeld],
    );
}

#[test]
fn detects_use_of_unconfirmed_grant() {
    assert_bug_detected(
        scenarios::three_client_queue(ScenarioSize::Small),
        SeededBug::SkipsGrantConfirmation,
        &[Invariant::AssumedGrantsAreHeld],
    );
}

#[test]
fn detects_abort_that_cancels_all_attempts() {
    assert_bug_detected(
        scenarios::dedicated_leases(ScenarioSize::Small),
        SeededBug::CancelsEveryAttempt,
        &[Invariant::AbandonIsIsolated],
    );
}

#[test]
fn detects_response_before_own_send_is_applied() {
    assert_bug_detected(
        scenarios::duplicate_sends(ScenarioSize::Small),
        SeededBug::RespondsBeforeApply,
        &[Invariant::AbandonIsIsolated],
    );
}

#[test]
fn detects_release_by_name_instead_of_token() {
    assert_bug_detected(
        scenarios::dedicated_leases(ScenarioSize::Small),
        SeededBug::ReleasesByName,
        &[Invariant::AssumedGrantsAreHeld],
    );
}

#[test]
fn detects_calls_that_outlive_request_id_retention() {
    let invariants = [Invariant::OneEffectPerRequest, Invariant::RejectionIsFinal];
    assert_bug_detected(scenarios::request_id_expiry(ScenarioSize::Small), SeededBug::OmitsCallDeadline, &invariants);
}

#[test]
fn detects_frozen_log_time() {
    assert_bug_detected(
        scenarios::three_client_queue(ScenarioSize::Small),
        SeededBug::FreezesLogTime,
        &[Invariant::EverythingEventuallyExpires],
    );
}

#[test]
fn detects_deadlock_missed_due_to_dropped_actor() {
    assert_bug_detected(
        scenarios::deadlocks(ScenarioSize::Small),
        SeededBug::DropsActor,
        &[Invariant::NoUndetectedDeadlocks],
    );
}

#[test]
fn detects_false_deadlock_between_actors_in_one_session() {
    assert_bug_detected(
        scenarios::actors_in_one_session(ScenarioSize::Small),
        SeededBug::MergesSessionActors,
        &[Invariant::NoFalseDeadlocks],
    );
}

#[test]
fn detects_exclusive_use_after_sending_downgrade() {
    assert_bug_detected(
        scenarios::downgrades(ScenarioSize::Small),
        SeededBug::AppliesDowngradeLate,
        &[Invariant::AssumedGrantsAreHeld],
    );
}

#[test]
fn detects_dropped_lock_delay() {
    assert_bug_detected(
        scenarios::lock_delays(ScenarioSize::Small),
        SeededBug::DropsLockDelay,
        &[Invariant::LockDelaysAreEnforced],
    );
}

#[test]
fn detects_grant_within_minimum_hold() {
    assert_bug_detected(
        scenarios::min_holds(ScenarioSize::Small),
        SeededBug::DropsMinHold,
        &[Invariant::MinHoldsAreEnforced],
    );
}

#[test]
fn detects_reuse_of_reserved_slot() {
    let mut scenario = scenarios::slots(ScenarioSize::Small);
    // Two clients cannot exceed the two permits, so only the slot can be wrong.
    scenario.clients.truncate(2);
    assert_bug_detected(scenario, SeededBug::DropsMinHold, &[Invariant::SlotsAreUnique]);
}

#[test]
fn detects_client_that_ignores_force_release() {
    assert_bug_detected(
        scenarios::force_releases(ScenarioSize::Small),
        SeededBug::IgnoresForceRelease,
        &[Invariant::AssumedGrantsAreCompatible],
    );
}

#[test]
fn detects_reused_request_id() {
    assert_bug_detected(
        scenarios::multi_lock_requests(ScenarioSize::Small),
        SeededBug::ReusesRequestIds,
        &[Invariant::ValidCommandsAreAccepted],
    );
}

#[test]
fn detects_state_rollback() {
    let invariants = [Invariant::TokensIncrease, Invariant::AssumedGrantsAreHeld, Invariant::RejectionIsFinal];
    assert_bug_detected(scenarios::three_client_queue(ScenarioSize::Small), SeededBug::RollsBackState, &invariants);
}

#[test]
fn detects_lock_call_that_returns_unconfirmed_grant() {
    assert_bug_detected(
        scenarios::repeated_lock(ScenarioSize::Small),
        SeededBug::SkipsGrantConfirmation,
        &[Invariant::ReturnedGrantsSurviveCleanup],
    );
}

#[test]
fn detects_lock_call_that_returns_grant_of_other_call() {
    assert_bug_detected(
        scenarios::repeated_lock(ScenarioSize::Small),
        SeededBug::RespondsBeforeApply,
        &[Invariant::ReturnedGrantsSurviveCleanup],
    );
}

#[test]
fn detects_lock_calls_with_one_call_id() {
    assert_bug_detected(
        scenarios::repeated_lock(ScenarioSize::Small),
        SeededBug::SharesCallId,
        &[Invariant::ReturnedGrantsSurviveCleanup],
    );
}

#[test]
fn detects_lock_call_that_resumes_as_new() {
    assert_bug_detected(
        scenarios::lock_after_unlock(ScenarioSize::Small),
        SeededBug::OmitsResumedFlag,
        &[Invariant::UnlockIsFinal],
    );
}

#[test]
fn detects_lock_call_without_deadline() {
    assert_bug_detected(
        scenarios::lock_after_unlock(ScenarioSize::Small),
        SeededBug::OmitsCallDeadline,
        &[Invariant::UnlockIsFinal],
    );
}
