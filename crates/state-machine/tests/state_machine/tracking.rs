//! Tracked locks and their history (M113 to M115).

use leasehold_state_machine::*;

use crate::log::*;
use crate::session_helpers::{SHARED, with_mode};

pub(crate) fn tracked(pattern: &str) -> Setting {
    let (namespace, pattern) = (NAMESPACE.into(), pattern.into());
    Setting::Tracked(TrackedPattern { namespace, pattern, since_unix_ms: 100, ..TrackedPattern::default() })
}

pub(crate) fn track(pattern: &str) -> Operation {
    Operation::ChangeSetting(ChangeSetting::Set(tracked(pattern)))
}

pub(crate) fn untrack(pattern: &str) -> Operation {
    Operation::ChangeSetting(ChangeSetting::Remove(tracked(pattern)))
}

fn history(log: &TestLog) -> LockHistory {
    log.machine.lock_history(NAMESPACE, "a").unwrap().decoded()
}

pub(crate) fn names_and_patterns(log: &TestLog) -> Vec<(&str, &str)> {
    log.machine.tracked_locks().map(|lock| (lock.name, lock.pattern.pattern.as_str())).collect()
}

#[test]
fn row_has_the_documented_encoding() {
    let mut log = TestLog::bootstrapped();
    log.apply(0, track("a"));
    let token = log.expect_granted(1, try_lock(req_id(1, 1), "a", 1_000)).grants[0].token;
    log.expect_queued(2, lock_with_wait(req_id(2, 1), "a", 1_000, 500));
    log.cancel(5, req_id(2, 1), 1);
    log.release(9, "a", token);
    let summary: &[u8] = &[codec::VERSION, 100, 1, 101, 1, 109, 1, 0];
    let grants = b"\x01\x01\xfb\xe8\x03\x65\x07owner-1\0\0\0\x01\x6d\x08\0\0";
    let waits = b"\x01\0\x07owner-2\0\0\x03\x01\x69\0\x02\0";
    let rows = log.machine.to_rows();
    assert_eq!(rows.last(), Some(&(b"\x14app\0a".to_vec(), [summary, grants, waits].concat())));
    assert!(rows[0].1.ends_with(&[2, 100]), "the header ends with the wall-clock offset");
}

#[test]
fn wall_clock_dates_the_expiries_of_its_entry_but_causes_none() {
    let mut log = TestLog::bootstrapped();
    log.apply_entry(0, vec![track("a"), try_lock(req_id(1, 1), "a", 1_000)]);
    log.apply(1_000, Operation::SetWallClock { unix_ms: u64::MAX });
    assert!(log.holder_token("a").is_some());
    log.apply_entry(1_001, vec![Operation::Tick, Operation::SetWallClock { unix_ms: 9_000 }]);
    let end = RecordEnd { unix_ms: 9_000, held_ms: 1_001, reason: LossReason::Expired, note: String::new() };
    assert_eq!(history(&log).grants[0].end, Some(end));
    assert_eq!((history(&log).expired_count, history(&log).last_released_unix_ms), (1, None));
}

#[test]
fn tracking_does_not_keep_log_time_running() {
    let mut log = TestLog::bootstrapped();
    log.apply(0, track("a"));
    assert_eq!((log.machine.earliest_deadline(), log.machine.wall_clock_offset_ms()), (None, Some(100)));
    log.apply(0, untrack("a"));
    assert_eq!(log.machine.wall_clock_offset_ms(), None);
}

#[test]
fn new_pattern_records_the_newest_holders() {
    let mut log = TestLog::bootstrapped();
    for n in 0..52 {
        log.expect_granted(n, with_mode(try_lock(req_id(1, n + 1), "a", 1_000), SHARED));
    }
    log.apply(60, track("*"));
    let granted: Vec<_> = history(&log).grants.iter().filter_map(|record| record.granted).collect();
    assert_eq!(granted, (2..52).map(|n| (FencingToken(COUNTER_START + n), 40 + n)).collect::<Vec<_>>());
}

#[test]
fn full_prefix_grants_locks_without_tracking_them() {
    let bounds = Bounds { tracked_per_prefix_max: 2, ..Bounds::default() };
    let mut log = TestLog::bootstrapped_with_limits(Limits::default(), bounds);
    log.apply(0, track("*"));
    log.expect_granted(0, Operation::Acquire(new_acquire(req_id(1, 1), &["a", "b", "c"], 1_000, Wait::Try)));
    assert_eq!(names_and_patterns(&log), [("a", "*"), ("b", "*")]);
    log.apply_entry(0, vec![track("c*"), track("a*"), track("a")]);
    assert_eq!(names_and_patterns(&log), [("a", "a"), ("b", "*"), ("c", "c*")]);
    log.apply_entry(0, vec![untrack("*"), untrack("a")]);
    assert_eq!(names_and_patterns(&log), [("c", "c*")]);
}

#[test]
fn settings_can_be_replaced_but_not_added_at_their_limit() {
    let mut log = TestLog::bootstrapped();
    let mut fill = |limit: &str, max: u64, setting: fn(&str) -> Setting| {
        let set = |n: u64| Operation::ChangeSetting(ChangeSetting::Set(setting(&n.to_string())));
        (0..max).chain([0]).for_each(|n| assert_eq!(log.apply(0, set(n)), Outcome::Done));
        assert_eq!(log.expect_rejected(0, set(max)), Rejection::LimitReached { limit: limit.into(), max });
    };
    fill("tracked_patterns_max", 128, tracked);
    fill("rate_limits_max", 256, |name| Setting::RateLimit { principal: name.into(), per_second: 1 });
}

#[test]
fn history_keeps_the_newest_records_and_truncates_notes() {
    let mut log = TestLog::bootstrapped();
    log.apply(0, track("a"));
    for n in 1..=60 {
        let token = log.expect_granted(n, try_lock(req_id(n, 1), "a", 1_000)).grants[0].token;
        let force = ForceRelease { namespace: NAMESPACE.into(), name: "a".into(), token, reason: "€".repeat(50) };
        let wait = lock_with_wait(req_id(n, 2), "a", 1_000, 500);
        log.apply_entry(n, vec![wait, cancel(req_id(n, 2), 1), Operation::ForceRelease(force)]);
    }
    log.restore_from_rows(Bounds::default());
    let LockHistory { grants, waits, grant_count, .. } = history(&log);
    assert_eq!((grant_count, grants.len(), waits.len()), (60, 50, 10));
    assert_eq!((&*grants[0].owner, &*waits[0].owner), ("owner-11", "owner-51"));
    assert_eq!(grants[0].end.as_ref().unwrap().note, "€".repeat(42));
}

/// A checkpoint rewrites the whole row of each tracked lock that changed.
#[test]
fn largest_row_is_below_34_kib() {
    let max = u64::MAX;
    let record = |granted, held_ms, note_bytes| HistoryRecord {
        granted,
        owner: "o".repeat(Limits::default().owner_bytes_max as usize).into(),
        principal: "p".repeat(ACCESS_NAME_BYTES_MAX),
        mode: Mode::Permits { permits: u32::MAX, limit: u32::MAX },
        waited_ms: max,
        end: Some(RecordEnd { unix_ms: max, held_ms, reason: LossReason::Forced, note: "n".repeat(note_bytes) }),
    };
    let history: LockHistory = LockHistory {
        since_unix_ms: max,
        last_granted_unix_ms: Some(max),
        last_released_unix_ms: Some(max),
        grant_count: max,
        expired_count: max,
        grants: vec![record(Some((FencingToken(max), max)), max, HISTORY_NOTE_BYTES_MAX); HISTORY_GRANTS_MAX].into(),
        waits: vec![record(None, 0, 0); HISTORY_WAITS_MAX].into(),
        is_confidential: true,
        reserved_ms: (0..HISTORY_GRANTS_MAX as u64).map(|n| (FencingToken(max - n), max)).collect(),
        exit_statuses: (0..HISTORY_GRANTS_MAX as u64).map(|n| (FencingToken(max - n), i32::MIN)).collect(),
        failure_streak: Some(FailureStreak { last_nonfailure_unix_ms: Some(max) }),
        last_success_unix_ms: Some(max),
        has_last_run_succeeded: true,
    };
    let failures = (3_u8, &history.exit_statuses, 4_u8, history.failure_streak);
    let successes = (5_u8, history.last_success_unix_ms, 6_u8, history.has_last_run_succeeded);
    let tail = (1_u8, history.is_confidential, 2_u8, &history.reserved_ms, failures, successes);
    assert_eq!(codec::encode(&(&history, tail)).len(), 34_701);
}

#[test]
fn confidential_name_has_no_metrics_until_it_is_tracked_by_name() {
    let has_metrics = |log: &TestLog| log.machine.tracked_locks().map(|lock| lock.has_metrics()).collect::<Vec<_>>();
    for (hidden, change, keeps_history) in
        [("a*", untrack("a*"), false), ("a", untrack("a"), false), ("a*", track("a*"), true), ("*", track("a*"), true)]
    {
        let (namespace, pattern) = (NAMESPACE.into(), hidden.into());
        let hidden =
            Setting::Tracked(TrackedPattern { namespace, pattern, without_metrics: true, ..Default::default() });
        let mut log = TestLog::bootstrapped();
        log.apply_entry(0, vec![track("*"), Operation::ChangeSetting(ChangeSetting::Set(hidden))]);
        log.apply_entry(0, vec![try_lock(req_id(1, 1), "a", 100), change.clone(), change.clone()]);
        assert_eq!(has_metrics(&log), vec![false; keeps_history.into()], "{change:?}");
        assert!(log.machine.to_rows().last().unwrap().1.ends_with(&[1, 1]), "the mark is in the tail");
        log.restore_from_rows(Bounds::default());
        log.expect_granted(200, try_lock(req_id(1, 2), "a", 100));
        assert_eq!((has_metrics(&log), history(&log).grant_count), (vec![false], 1 + u64::from(keeps_history)));
        log.apply(200, track("a"));
        assert_eq!(has_metrics(&log), [true]);
    }
}

#[test]
fn cancelled_grant_is_not_a_run() {
    let last_run = |log: &TestLog| log.machine.lock_history(NAMESPACE, "a").unwrap().last_run_unix_ms();
    let mut log = TestLog::bootstrapped_at_level(LEVEL_SETTINGS);
    log.apply_entry(0, vec![track("a"), try_lock(req_id(1, 1), "a", 1_000), cancel(req_id(1, 1), 1)]);
    assert_eq!(last_run(&log), None);
    let token = log.expect_granted(1, try_lock(req_id(1, 2), "a", 1_000)).grants[0].token;
    log.release(2, "a", token);
    for n in 1..=50 {
        assert_eq!(last_run(&log), Some(101));
        log.apply_entry(10, vec![try_lock(req_id(2, n), "a", 1_000), cancel(req_id(2, n), 1)]);
    }
    assert_eq!(last_run(&log), Some(102), "the release stands in for the displaced grant");
}

#[test]
fn history_keeps_the_reservations_of_its_grants() {
    let mut log = TestLog::bootstrapped();
    log.apply(0, track("a"));
    for n in 0..60 {
        let acquire = modify_acquire(try_lock(req_id(1, n + 1), "a", 1_000), |acquire| acquire.min_hold_ms = n + 1);
        let token = log.expect_granted(100 * n, acquire).grants[0].token;
        log.release(100 * n + 1, "a", token);
    }
    log.restore_from_rows(Bounds::default());
    assert_eq!(history(&log).reserved_ms, (10..60).map(|n| (FencingToken(COUNTER_START + n), n + 1)).collect());
}
