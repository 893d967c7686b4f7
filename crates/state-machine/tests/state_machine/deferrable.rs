//! Tests of which commands may wait for others (M141).

use leasehold_state_machine::*;

use crate::holds::hold_request;
use crate::log::*;

const TTL_MS: u64 = 8_000;
const ROUTINE: Option<Deferrable> = Some(Deferrable::RoutineRenewal { ttl_ms: TTL_MS });

/// Advances log time, which one entry does by at most a second.
fn advance_to(log: &mut TestLog, ms: u64) {
    while log.now() < ms {
        log.tick(ms.min(log.now() + 1_000));
    }
}

fn deferrable(log: &TestLog, operation: &Operation) -> Option<Deferrable> {
    log.machine.deferrable(operation, LogTime(0))
}

fn with_token(hold: &Operation, token: FencingToken) -> Operation {
    let Operation::Hold(hold) = hold else { unreachable!() };
    Operation::Hold(Hold { token: Some(token), ..hold.clone() })
}

#[test]
fn renewal_is_routine_from_an_eighth_to_half_of_its_ttl() {
    let mut log = TestLog::bootstrapped();
    let hold = hold_request(req_id(1, 1), &["a"], 0, TTL_MS, Wait::Try);
    let token = log.expect_granted(0, hold.clone()).grants[0].token;
    let lease = log.expect_granted(0, try_lock(req_id(2, 1), "b", TTL_MS)).lease;
    for (ms, expected) in [(999, None), (1_000, ROUTINE), (4_000, ROUTINE), (4_001, None)] {
        advance_to(&mut log, ms);
        for renewal in [with_token(&hold, token), renew(lease, None), renew(lease, Some(TTL_MS))] {
            assert_eq!(deferrable(&log, &renewal), expected, "{renewal:?} at {ms} ms");
        }
    }
}

#[test]
fn renewal_that_somebody_waits_for_is_not_routine() {
    let mut log = TestLog::bootstrapped();
    let hold = hold_request(req_id(1, 1), &["a"], 0, TTL_MS, Wait::Try);
    log.expect_granted(0, hold.clone());
    let granted = log.expect_granted(0, try_lock(req_id(2, 1), "b", TTL_MS));
    let first = log.expect_granted(0, try_lock(req_id(3, 1), "c", TTL_MS)).grants[0].token;
    log.expect_queued(0, lock_with_wait(req_id(4, 1), "c", TTL_MS, 10_000));
    log.release(0, "c", first);
    let unconfirmed = log.last_grants()[0].1.lease;
    advance_to(&mut log, 2_000);
    let renewal = |lease, exact_for_token| RenewLease { lease, ttl_ms: Some(TTL_MS), exact_for_token };
    let renew_all = |leases| Operation::Renew(Renew { leases, all_or_nothing: false });
    assert_eq!(deferrable(&log, &renew_all(vec![renewal(granted.lease, None)])), ROUTINE);
    for (case, operation) in [
        ("a repeat that has not received its grant", hold),
        ("a confirmation", renew(unconfirmed, None)),
        ("one confirmation among several", renew_all(vec![renewal(granted.lease, None), renewal(unconfirmed, None)])),
        ("another TTL", renew(granted.lease, Some(2 * TTL_MS))),
        ("an exact renewal", renew_all(vec![renewal(granted.lease, Some(granted.grants[0].token))])),
    ] {
        assert_eq!(deferrable(&log, &operation), None, "{case}");
    }
    assert_eq!(log.machine.deferrable(&renew(granted.lease, None), LogTime(1)), None, "after an outage");
}

#[test]
fn wait_is_deferrable_behind_another_waiter_or_on_schedule() {
    let mut log = TestLog::bootstrapped();
    let [holder, first, second] = [1, 2, 3].map(|client| lock_with_wait(req_id(client, 1), "a", 60_000, TTL_MS));
    let behind = Some(Deferrable::BehindWaiter);
    assert_eq!(deferrable(&log, &holder), None, "the lock is free");
    log.apply_entry(0, vec![holder.clone()]);
    assert_eq!(deferrable(&log, &first), None, "the release may already be in flight");
    log.apply_entry(0, vec![first.clone()]);
    assert_eq!(deferrable(&log, &second), behind);
    assert_eq!(deferrable(&log, &try_lock(req_id(4, 1), "a", 60_000)), None);
    log.apply_entry(0, vec![second.clone()]);
    let routine = Some(Deferrable::RoutineWait { ttl_ms: TTL_MS });
    for (ms, expected) in [(0, [None, None, behind]), (2_000, [None, routine, routine]), (5_000, [None, None, behind])]
    {
        advance_to(&mut log, ms);
        assert_eq!([&holder, &first, &second].map(|repeated| deferrable(&log, repeated)), expected, "at {ms} ms");
    }
}
