//! Tests with values at the limits.

use crate::log::*;
use crate::session_helpers::*;
use leasehold_state_machine::*;

#[test]
fn deadlock_is_detected_up_to_max_cycle_length() {
    for length in [DEADLOCK_CYCLE_LEN_MAX as u64, DEADLOCK_CYCLE_LEN_MAX as u64 + 1] {
        let mut log = TestLog::bootstrapped();
        open_sessions(&mut log, length, 60_000);
        let name = |n: u64| format!("lock-{}", n % length);
        for n in 0..length {
            log.expect_granted(0, with_actor(try_lock_in_session(n + 1, 1, &name(n), EXCLUSIVE), "task"));
        }
        for n in 0..length - 1 {
            log.expect_queued(0, with_actor(wait_in_session(n + 1, 2, &name(n + 1), EXCLUSIVE, 30_000), "task"));
        }
        let closing = with_actor(wait_in_session(length, 2, &name(length), EXCLUSIVE, 30_000), "task");
        match log.apply(0, closing.clone()) {
            Outcome::Deadlock(Deadlock { cycle, more: 0 }) => {
                assert_eq!((cycle.len(), length), (DEADLOCK_CYCLE_LEN_MAX, cycle.len() as u64));
                // Only the first steps of the cycle are recorded, so a duplicate request reports only those.
                let Outcome::Deadlock(again) = log.apply(0, closing) else { panic!("not a deadlock") };
                let (recorded, omitted) = cycle.split_at(DEADLOCK_RECORDED_STEPS_MAX);
                assert_eq!((&*again.cycle, again.more as usize), (recorded, omitted.len()));
            }
            Outcome::Queued(_) => assert!(length > DEADLOCK_CYCLE_LEN_MAX as u64),
            other => panic!("{length}: {other:?}"),
        }
    }
}

#[test]
fn renew_accepts_max_number_of_leases() {
    let mut log = TestLog::bootstrapped();
    let leases = vec![RenewLease { lease: LeaseId(5), ttl_ms: None, exact_for_token: None }; RENEWALS_MAX];
    let Outcome::Renewed(renewed) = log.apply(0, Operation::Renew(Renew { leases, all_or_nothing: false })) else {
        panic!()
    };
    assert_eq!(renewed.len(), RENEWALS_MAX);
}

#[test]
fn equal_ttl_min_and_max_allow_only_that_ttl() {
    let limits = Limits { ttl_ms_min: 5_000, ttl_ms_max: 5_000, ..Limits::default() };
    let mut log = TestLog::bootstrapped_with_limits(limits, Bounds::default());
    log.expect_granted(0, try_lock(req_id(1, 1), "a", 5_000));
    for ttl_ms in [4_999, 5_001] {
        let rejection = log.expect_rejected(0, try_lock(req_id(1, ttl_ms), "b", ttl_ms));
        assert!(matches!(&rejection, Rejection::Invalid { field, .. } if field.contains("ttl_ms")), "{rejection:?}");
    }
}

#[test]
fn converting_permits_is_rejected_with_explanation() {
    let mut log = TestLog::bootstrapped();
    open_sessions(&mut log, 1, 60_000);
    let granted = log.expect_granted(0, try_lock_in_session(1, 1, "a", Mode::Permits { permits: 1, limit: 2 }));
    for lock_mode in [SHARED, EXCLUSIVE] {
        let rejection = log
            .expect_rejected(0, convert_lock(req_id(1, 2), "a", first_token(&granted), lock_mode, Wait::Try))
            .to_string();
        assert!(rejection.contains("permits cannot be converted"), "{rejection}");
    }
}

#[test]
fn acquire_is_accepted_at_limits_and_rejected_above() {
    let limits = Limits { owner_bytes_max: 10, locks_per_acquire_max: 3, lock_delay_ms_max: 500, ..Limits::default() };
    let mut log = TestLog::bootstrapped_with_limits(limits, Bounds::default());
    let acquire = |counter, owner: &str, locks: usize, lock_delay_ms| {
        let names: Vec<String> = (0..locks).map(|n| format!("{counter}-{n}")).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let owner = owner.to_owned();
        Operation::Acquire(Acquire {
            owner,
            lock_delay_ms,
            ..new_acquire(req_id(1, counter), &names, 1_000, Wait::Try)
        })
    };
    // Each letter is two bytes long.
    log.expect_granted(0, acquire(1, "äöüäö", 3, 500));
    for (counter, (owner, locks, delay, field)) in
        (2..).zip([("äöüäöü", 3, 500, "owner"), ("äöüäö", 4, 500, "locks"), ("äöüäö", 3, 501, "lock_delay_ms")])
    {
        let rejection = log.expect_rejected(0, acquire(counter, owner, locks, delay));
        assert!(matches!(&rejection, Rejection::Invalid { field: named, .. } if named == field), "{rejection:?}");
    }
}

#[test]
fn release_accepts_max_number_of_locks() {
    let mut log = TestLog::bootstrapped();
    let acquire = |n| try_lock(req_id(1, n), &format!("lock-{n}"), 60_000);
    let outcomes = log.apply_entry(0, (1..=RELEASES_MAX as u64 + 1).map(acquire).collect());
    let held = (1..).zip(&outcomes).map(|(n, outcome)| match outcome {
        Outcome::Granted(granted) => HeldLock { name: format!("lock-{n}"), token: first_token(granted) },
        other => panic!("{other:?}"),
    });
    let mut locks: Vec<HeldLock> = held.collect();
    let release = |locks| {
        Operation::Release(Release { namespace: NAMESPACE.into(), locks, all_or_nothing: false, exit_status: None })
    };
    assert!(matches!(log.expect_rejected(0, release(locks.clone())), Rejection::Invalid { .. }));
    locks.pop();
    assert_eq!(log.apply(0, release(locks)), Outcome::Released(vec![released_outcome(); RELEASES_MAX]));
}

/// Clients can send arbitrary lease IDs.
#[test]
fn lease_ids_near_u64_max_are_reported_as_unknown() {
    let mut log = TestLog::bootstrapped();
    for lease in [u64::MAX, u64::MAX - 1_024].map(|number| LeaseId(number.into())) {
        assert_eq!(log.machine.lease_end_reason(lease), None);
        assert_eq!(log.renew(0, lease, None), RenewOutcome::Gone { reason: None });
    }
}
