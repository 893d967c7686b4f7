//! Exit statuses and successes (M125 and M126).

use leasehold_state_machine::*;

use crate::log::*;
use crate::tracking::track;

fn failed_release(name: &str, token: FencingToken) -> Operation {
    let Operation::Release(plain) = release(name, token) else { unreachable!() };
    Operation::Release(Release { exit_status: 3, ..plain })
}

/// Returns the time of the last success, and whether the last run failed.
fn status(log: &TestLog, name: &str) -> (Option<u64>, bool) {
    let history = log.machine.lock_history(NAMESPACE, name).unwrap();
    (history.last_success_unix_ms(), history.has_last_run_failed())
}

fn start_run(log: &mut TestLog, at: u64) -> FencingToken {
    log.expect_granted(at, try_lock(req_id(at, 1), "a", 100)).grants[0].token
}

#[test]
fn only_a_release_without_a_failure_is_a_success() {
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
    assert_eq!(status(&log, "a"), (Some(102), true), "the success outlasts its record");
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
    let held = log.expect_granted(0, Operation::Hold(Hold { acquire, token: None })).grants[0].token;
    let token = log.expect_granted(0, try_lock(req_id(2, 1), "c", 1_000)).grants[0].token;
    let (namespace, name, change) = (NAMESPACE.into(), "c".into(), GrantChange::Release);
    let update = UpdateGrant { namespace, name, token, version: 0, change, latch: None };
    log.apply_entry(1, vec![failed_release("a", held), Operation::UpdateGrant(Box::new(update))]);
    assert_eq!(["a", "b", "c"].map(|name| status(&log, name)), [(None, true), (None, true), (Some(101), false)]);
}

#[test]
fn release_below_level_6_stays_the_last_success() {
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
