//! The minimum hold and slots (M104 to M108).

use leasehold_state_machine::*;

use crate::log::*;
use crate::session_helpers::*;

fn with_min_hold(operation: Operation, min_hold_ms: u64) -> Operation {
    modify_acquire(operation, |acquire| acquire.min_hold_ms = min_hold_ms)
}

fn try_permits(client: u64, permits: u32) -> Operation {
    with_mode(try_lock(req_id(client, 1), "a", 60_000), Mode::Permits { permits, limit: 5 })
}

/// Grants the lock `a` at time 0, with a TTL of 1 s and a minimum hold of 5 s.
fn log_with_grant(bounds: Bounds) -> (TestLog, FencingToken) {
    let mut log = TestLog::bootstrapped_with_limits(Limits::default(), bounds);
    let granted = log.expect_granted(0, with_min_hold(try_lock(req_id(1, 1), "a", 1_000), 5_000));
    assert_eq!((granted.left_ms, granted.min_hold_ms), (1_000, 5_000));
    (log, first_token(&granted))
}

#[test]
fn waiter_is_granted_after_the_minimum_whether_the_grant_was_released_or_expired() {
    for is_released in [true, false] {
        let (mut log, token) = log_with_grant(Bounds::default());
        log.expect_queued(10, lock_with_wait(req_id(1, 2), "a", 1_000, 20_000));
        if is_released {
            assert_eq!(log.release(20, "a", token), released_outcome());
        }
        log.tick(5_000);
        log.restore_from_rows(Bounds::default());
        assert_eq!(log.machine.holder_summary(NAMESPACE, "a"), HolderSummary::Delayed { left_ms: 1 });
        log.tick(5_001);
        assert_eq!(log.granted_requests(), [req_id(1, 2)]);
    }
}

#[test]
fn try_lock_reports_a_reservation_and_ends_one_that_is_due() {
    let (mut log, token) = log_with_grant(lazy_expiry_bounds());
    log.release(20, "a", token);
    let denied = log.apply(1_001, try_lock(req_id(2, 1), "a", 1_000));
    assert!(matches!(denied, Outcome::Held(HeldOutcome { min_hold_left_ms: 4_000, .. })), "{denied:?}");
    assert_eq!(codec::decode_outcome(&codec::encode_outcome(&denied)), Ok(denied));
    log.expect_granted(5_001, try_lock(req_id(2, 2), "a", 1_000));
}

#[test]
fn force_release_and_cancel_override_the_minimum() {
    let token = FencingToken(COUNTER_START);
    let force = force_release("a", token);
    for operations in [vec![force.clone()], vec![release("a", token), force], vec![cancel(req_id(1, 1), 1)]] {
        let (mut log, _) = log_with_grant(Bounds::default());
        log.apply_entry(10, operations);
        assert_eq!(log.machine.holder_summary(NAMESPACE, "a"), HolderSummary::Free);
        assert_eq!(log.machine.lease_count_in(NAMESPACE), 0);
    }
}

#[test]
fn excessive_minimum_conversion_and_full_table_are_rejected() {
    let (mut log, token) = log_with_grant(Bounds { reservations_max: 1, ..Bounds::default() });
    let too_long = with_min_hold(try_lock(req_id(2, 1), "b", 1_000), Limits::default().ttl_ms_max + 1);
    assert!(log.expect_rejected(0, too_long).to_string().contains("ttl-max"));
    let downgrade = convert_lock(req_id(1, 2), "a", token, SHARED, Wait::Try);
    assert!(log.expect_rejected(0, downgrade).to_string().contains("cannot be converted"));
    log.release(0, "a", token);
    let another = with_min_hold(try_lock(req_id(2, 2), "b", 1_000), 1);
    assert!(log.expect_rejected(0, another).to_string().contains("reservations_max"));
}

#[test]
fn permits_get_the_lowest_slots_that_are_neither_held_nor_reserved() {
    let mut log = TestLog::bootstrapped();
    let requests = [with_min_hold(try_permits(1, 1), 5_000), try_permits(2, 2), try_permits(3, 1), try_permits(4, 1)];
    let grants = requests.map(|request| log.expect_granted(0, request));
    assert_eq!(grants.each_ref().map(|granted| &granted.grants[0].slots[..]), [&[0][..], &[1, 2], &[3], &[4]]);
    log.release(0, "a", first_token(&grants[0]));
    log.release(0, "a", first_token(&grants[2]));
    log.restore_from_rows(Bounds::default());
    assert_eq!(log.expect_granted(0, try_permits(5, 1)).grants[0].slots, [3]);
    assert!(matches!(log.apply(5_000, try_permits(6, 1)), Outcome::Held(_)));
    assert_eq!(log.expect_granted(5_001, try_permits(7, 1)).grants[0].slots, [0]);
    for outcome in grants.map(Outcome::Granted) {
        assert_eq!(codec::decode_outcome(&codec::encode_outcome(&outcome)), Ok(outcome));
    }
}

#[test]
fn level_4_rejects_a_minimum_and_sends_outcomes_without_slots() {
    let mut log = TestLog::bootstrapped_at_level(4);
    let rejection = log.expect_rejected(0, with_min_hold(try_permits(1, 1), 1));
    assert_eq!(rejection, Rejection::FormatLevel { required: 5, current: 4 });
    let granted = Outcome::Granted(log.expect_granted(0, try_permits(2, 1)));
    assert_eq!(codec::encode_outcome(&granted), codec::encode(&granted));
    let blocked = Acquire { min_hold_ms: 1, ..new_acquire(req_id(3, 1), &["a"], 1_000, Wait::Try) };
    assert_eq!(log.machine.precheck_try_lock(&blocked, LogTime(0)), None, "a denial would hide the rejection");
}

#[test]
fn repeated_force_release_of_a_reservation_reports_it_despite_later_holders() {
    let (mut log, token) = log_with_grant(Bounds::default());
    log.release(10, "a", token);
    assert_eq!(log.apply(10, force_release("a", token)), Outcome::ForceReleased(released_outcome()));
    let next = first_token(&log.expect_granted(20, try_lock(req_id(2, 1), "a", 1_000)));
    log.release(20, "a", next);
    log.restore_from_rows(Bounds::default());
    let at = 10 + REQUEST_RETENTION_MS;
    let repeated = log.apply(at, force_release("a", token));
    assert_eq!(repeated, Outcome::ForceReleased(not_released_outcome(Some(LossReason::Forced))));
    assert_eq!(log.release(at, "a", token), not_released_outcome(Some(LossReason::Released)));
}
