//! Exit statuses and successes (M125 and M126).

use leasehold_state_machine::*;

use crate::log::*;
use crate::tracking::track;

fn release_with(exit_status: i32, name: &str, token: FencingToken) -> Operation {
    let Operation::Release(plain) = release(name, token) else { unreachable!() };
    Operation::Release(Release { exit_status: Some(exit_status), ..plain })
}

fn failed_release(name: &str, token: FencingToken) -> Operation {
    release_with(3, name, token)
}

/// Returns the time of the last success, and whether it was the last run.
fn success(log: &TestLog) -> (Option<u64>, bool) {
    let history = log.machine.lock_history(NAMESPACE, "a").unwrap();
    (history.last_success_unix_ms, history.has_last_run_succeeded)
}

/// Returns the time of the last run that did not fail, and whether the last run failed.
fn status(log: &TestLog, name: &str) -> (Option<u64>, bool) {
    let history = log.machine.lock_history(NAMESPACE, name).unwrap();
    (history.last_nonfailure_unix_ms(), history.has_last_run_failed())
}

fn start_run(log: &mut TestLog, at: u64) -> FencingToken {
    log.expect_granted(at, try_lock(req_id(at, 1), "a", 100)).grants[0].token
}

#[test]
fn last_release_without_a_failure_outlasts_later_failures() {
    let mut log = TestLog::bootstrapped();
    log.apply(0, track("a"));
    let token = start_run(&mut log, 1);
    log.release(2, "a", token);
    assert_eq!(status(&log, "a"), (Some(102), false));
    for at in 3..60 {
        let token = start_run(&mut log, at);
        log.apply(at, failed_release("a", token));
    }
    log.apply_entry(70, vec![try_lock(req_id(70, 1), "a", 100), cancel(req_id(70, 1), 1)]);
    log.restore_from_rows(Bounds::default());
    assert_eq!(status(&log, "a"), (Some(102), true), "the time outlasts its record");
    let history = log.machine.lock_history(NAMESPACE, "a").unwrap();
    assert_eq!((history.last_released_unix_ms, history.exit_statuses.len()), (Some(159), HISTORY_GRANTS_MAX));
    assert!(log.machine.to_rows().last().unwrap().1.ends_with(&[6, 4, 1, 1, 102]), "the documented tail");

    let token = start_run(&mut log, 80);
    log.apply_entry(81, vec![release("a", token), failed_release("a", token)]);
    assert_eq!(status(&log, "a"), (Some(181), false), "an ended grant keeps its status");
    start_run(&mut log, 90);
    log.apply(200, Operation::Tick);
    assert_eq!(status(&log, "a"), (Some(181), true), "an expiry");
}

#[test]
fn status_applies_to_all_grants_of_a_hold_and_to_no_later_command() {
    let mut log = TestLog::bootstrapped();
    log.apply(0, track("*"));
    let acquire = new_acquire(req_id(1, 1), &["a", "b"], 1_000, Wait::Try);
    let acquire = Acquire { lease: LeaseRequest::Hold { ttl_ms: 1_000 }, ..acquire };
    let held = log.expect_granted(0, Operation::Hold(Hold { acquire, token: None, call: None })).grants[0].token;
    let token = log.expect_granted(0, try_lock(req_id(2, 1), "c", 1_000)).grants[0].token;
    let (namespace, name, change) = (NAMESPACE.into(), "c".into(), GrantChange::Release);
    let update = UpdateGrant { namespace, name, token, version: 0, change, latch: None };
    log.apply_entry(1, vec![failed_release("a", held), Operation::UpdateGrant(Box::new(update))]);
    assert_eq!(["a", "b", "c"].map(|name| status(&log, name)), [(None, true), (None, true), (Some(101), false)]);
}

#[test]
fn release_below_level_6_stays_the_last_without_a_failure() {
    let mut log = TestLog::bootstrapped_at_level(LEVEL_SETTINGS);
    log.apply(0, track("a"));
    let token = start_run(&mut log, 1);
    assert_eq!(log.expect_rejected(2, failed_release("a", token)), Rejection::FormatLevel { required: 6, current: 5 });
    log.release(2, "a", token);
    log.apply(3, Operation::SetLevel(SetLevel { level: LEVEL_EXIT_STATUS }));
    let token = start_run(&mut log, 4);
    log.apply(5, failed_release("a", token));
    assert_eq!(status(&log, "a"), (Some(102), true));
}

#[test]
fn only_the_exit_status_0_is_a_success() {
    let mut log = TestLog::bootstrapped();
    log.apply(0, track("a"));
    let token = start_run(&mut log, 1);
    log.release(2, "a", token);
    assert_eq!((success(&log), status(&log, "a")), ((None, false), (Some(102), false)), "an unknown outcome");
    let token = start_run(&mut log, 3);
    log.apply(4, release_with(0, "a", token));
    log.restore_from_rows(Bounds::default());
    assert_eq!((success(&log), status(&log, "a")), ((Some(104), true), (Some(104), false)));
    assert!(log.machine.to_rows().last().unwrap().1.ends_with(&[0, 5, 1, 104, 6, 1]), "the documented tail");
    let token = start_run(&mut log, 4);
    log.release(4, "a", token);
    assert_eq!(success(&log), (Some(104), false), "an unknown outcome in the same ms");
}

#[test]
fn every_end_that_the_holder_did_not_choose_is_a_failure() {
    type End = fn(&GrantOutcome) -> Operation;
    let ends: [(u64, End); 3] = [
        (4, |granted| Operation::CloseLease(CloseLease { lease: granted.lease })),
        (4, |granted| force_release("a", granted.grants[0].token)),
        (200, |_| Operation::Tick),
    ];
    for (at, end) in ends {
        let mut log = TestLog::bootstrapped();
        log.apply(0, track("a"));
        let token = start_run(&mut log, 1);
        log.apply(2, release_with(0, "a", token));
        let end = end(&log.expect_granted(3, try_lock(req_id(3, 1), "a", 100)));
        log.apply(at, end.clone());
        assert_eq!((success(&log), status(&log, "a")), ((Some(102), false), (Some(102), true)), "{end:?}");
    }
}

#[test]
fn level_8_records_no_success_but_shows_a_closed_lease_as_failed() {
    let mut log = TestLog::bootstrapped_at_level(8);
    log.apply(0, track("a"));
    let granted = log.expect_granted(1, try_lock(req_id(1, 1), "a", 100));
    let rejection = log.expect_rejected(2, release_with(0, "a", granted.grants[0].token));
    assert_eq!(rejection, Rejection::FormatLevel { required: 9, current: 8 });
    log.apply(3, Operation::CloseLease(CloseLease { lease: granted.lease }));
    assert_eq!((success(&log), status(&log, "a")), ((None, false), (Some(103), true)));
}

#[test]
fn hold_that_is_released_by_its_token_is_lost_from_level_9() {
    for (level, is_lost) in [(8, false), (9, true)] {
        let mut log = TestLog::bootstrapped_at_level(level);
        log.apply(0, track("a"));
        let request = req_id(1, 1);
        let acquire = new_acquire(request, &["a"], 1_000, Wait::Try);
        let acquire = Acquire { lease: LeaseRequest::Hold { ttl_ms: 1_000 }, ..acquire };
        let hold = Operation::Hold(Hold { acquire, token: None, call: None });
        let token = log.expect_granted(0, hold.clone()).grants[0].token;
        log.release(1, "a", token);
        assert_eq!(status(&log, "a").1, is_lost);
        let reason = is_lost.then_some(LossReason::Released);
        let ended = Outcome::Released(vec![ReleaseOutcome { released: !is_lost, reason, still_held: false }]);
        // Neither a later request of the hold nor the first `EndHold` changes the result of the next one.
        for at in [2, 50_000, 100_000] {
            assert!(matches!(log.apply(at, hold.clone()), Outcome::Ended(_)));
            assert_eq!(log.apply(at, Operation::EndHold(EndHold { request, exit_status: None, token: None })), ended);
            log.restore_from_rows(Bounds::default());
        }
    }
}
