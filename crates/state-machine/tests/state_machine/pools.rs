//! Stored limits (M144 to M147), and the slots of several permits (M108).

use crate::access_helpers::*;
use crate::log::*;
use crate::session_helpers::*;
use leasehold_state_machine::*;

fn semaphore(slot_count: u32, excluded: &[u32]) -> Setting {
    let limit = StoredLimit { slot_count, excluded: excluded.iter().copied().collect() };
    Setting::Semaphore { namespace: NAMESPACE.into(), name: "gpus".into(), limit }
}

fn set(slot_count: u32, excluded: &[u32]) -> Operation {
    Operation::ChangeSetting(ChangeSetting::Set(semaphore(slot_count, excluded)))
}

fn unset() -> Operation {
    Operation::ChangeSetting(ChangeSetting::Remove(semaphore(0, &[])))
}

fn wait_for_permits(client: u64, permits: u32, limit: u32) -> Operation {
    with_mode(lock_with_wait(req_id(client, 1), "gpus", 60_000, 30_000), Mode::Permits { permits, limit })
}

fn with_lock(operation: Operation, name: &str) -> Operation {
    modify_acquire(operation, |acquire| acquire.locks.push(LockRequest { name: name.into(), mode: EXCLUSIVE }))
}

/// Returns the client and the slots of each grant of the last entry.
fn granted_slots(log: &TestLog) -> Vec<(u64, Vec<u32>)> {
    log.last_grants().into_iter().map(|(request, grant)| (request.client, grant.grants[0].slots.clone())).collect()
}

fn view(log: &TestLog) -> SemaphoreView {
    log.machine.get_lock(NAMESPACE, "gpus").unwrap().semaphore.unwrap()
}

#[test]
fn stored_limit_replaces_the_limits_of_requests_until_they_agree() {
    let mut log = TestLog::bootstrapped();
    let old = log.expect_granted(0, wait_for_permits(1, 1, 1));
    assert_eq!(log.apply(0, set(2, &[])), Outcome::Done);
    log.expect_granted(0, wait_for_permits(2, 1, 8));
    log.expect_queued(0, wait_for_permits(3, 1, 8));
    let mixed = Rejection::MixedPermitLimits { name: "gpus".into(), lowest: 1, highest: 8 };
    assert_eq!(log.expect_rejected(0, unset()), mixed);
    log.release(0, "gpus", first_token(&old));
    log.expect_queued(0, wait_for_permits(4, 1, 8));
    assert_eq!(log.apply(0, unset()), Outcome::Done);
    assert_eq!(granted_slots(&log), [(4, vec![2])], "the limit of the requests counts again");
    assert!(matches!(
        log.expect_rejected(0, wait_for_permits(5, 1, 2)),
        Rejection::PermitLimitConflict { limit: 8, .. }
    ));
}

#[test]
fn growing_grants_at_once_and_shrinking_drains() {
    let mut log = TestLog::bootstrapped();
    log.apply(0, set(0, &[]));
    for client in 1..=5 {
        log.expect_queued(0, wait_for_permits(client, 1, 1));
    }
    log.apply(0, set(4, &[]));
    assert_eq!(granted_slots(&log), [(1, vec![0]), (2, vec![1]), (3, vec![2]), (4, vec![3])]);
    let tokens = log.holder_tokens("gpus");
    log.apply(0, set(2, &[]));
    log.restore_from_rows(Bounds::default());
    assert_eq!((view(&log).used_permits, view(&log).draining_slots), (4, vec![2, 3]));
    for token in [tokens[3], tokens[0]] {
        log.release(0, "gpus", token);
        assert_eq!(granted_slots(&log), [], "two permits are still in use");
    }
    log.release(0, "gpus", tokens[2]);
    assert_eq!(granted_slots(&log), [(5, vec![0])]);
}

#[test]
fn excluded_slot_is_not_granted_again() {
    let mut log = TestLog::bootstrapped();
    let holder = log.expect_granted(0, wait_for_permits(1, 2, 4));
    assert_eq!(holder.grants[0].slots, [0, 1]);
    log.apply(0, set(4, &[1]));
    assert_eq!(view(&log).draining_slots, [1]);
    log.expect_queued(0, wait_for_permits(2, 3, 4));
    log.release(0, "gpus", first_token(&holder));
    assert_eq!(granted_slots(&log), [(2, vec![0, 2, 3])]);
    assert_eq!(view(&log).draining_slots, [0; 0]);
    let rejection = log.expect_rejected(0, set(4, &[4]));
    assert_eq!(rejection.to_string(), "exclude: slot 4 does not exist: a limit of 4 has the slots 0 to 3");
}

#[test]
fn grant_of_up_to_256_permits_has_slots_from_level_10_on() {
    for (level, permits, slot_count) in [(10, 256, 256), (10, 257, 0), (9, 2, 0), (9, 1, 1)] {
        let granted = TestLog::bootstrapped_at_level(level).expect_granted(0, wait_for_permits(1, permits, 300));
        assert_eq!(granted.grants[0].slots, Vec::from_iter(0..slot_count));
        let outcome = Outcome::Granted(granted);
        assert_eq!(codec::decode_outcome(&codec::encode_outcome(&outcome)), Ok(outcome));
    }
}

#[test]
fn oversized_waiter_is_passed_on_all_its_locks_and_keeps_its_position() {
    let mut log = TestLog::bootstrapped();
    let holder = log.expect_granted(0, wait_for_permits(1, 1, 2));
    log.expect_queued(0, with_lock(wait_for_permits(2, 2, 2), "disk"));
    log.expect_queued(0, lock_with_wait(req_id(3, 1), "disk", 60_000, 30_000));
    log.expect_queued(0, wait_for_permits(4, 1, 2));
    log.apply(0, set(1, &[]));
    assert_eq!(log.granted_requests(), [req_id(3, 1)]);
    log.release(0, "gpus", first_token(&holder));
    assert_eq!(log.granted_requests(), [req_id(4, 1)]);
    assert_eq!(log.expect_queued(0, wait_for_permits(5, 1, 2)).ahead, 1);
    log.apply(0, set(3, &[]));
    assert_eq!(log.granted_requests(), [], "the large request is next again");
    log.release(0, "disk", log.holder_token("disk").unwrap());
    assert_eq!(granted_slots(&log), [(2, vec![1, 2])]);
}

/// Each waiter also blocks a request for a lock of its own, so the grants of those locks show how many waiters an entry
/// has adjusted.
#[test]
fn each_entry_adjusts_a_bounded_number_of_waiters() {
    let bounds = Bounds { side_effects_per_entry_max: 20, ..Bounds::default() };
    let mut log = TestLog::bootstrapped_with_limits(Limits::default(), bounds);
    let holder = log.expect_granted(0, wait_for_permits(1, 1, 1));
    for client in 100..200 {
        log.expect_queued(0, with_lock(wait_for_permits(client, 1, 1), &client.to_string()));
        log.expect_queued(0, lock_with_wait(req_id(client, 2), &client.to_string(), 60_000, 30_000));
    }
    log.expect_queued(0, wait_for_permits(2, 1, 1));
    log.apply(0, set(0, &[]));
    let mut grants_per_entry = vec![log.granted_requests().len()];
    while log.machine.earliest_deadline() == Some(LogTime(0)) {
        log.restore_from_rows(bounds);
        log.tick(0);
        grants_per_entry.push(log.granted_requests().len());
    }
    assert_eq!(grants_per_entry, [10; 10]);
    log.release(0, "gpus", first_token(&holder));
    log.release(0, "199", log.holder_token("199").unwrap());
    log.apply(0, set(100, &[]));
    for _ in 0..9 {
        assert_eq!(log.granted_requests(), []);
        log.tick(0);
    }
    log.tick(0);
    assert_eq!(granted_slots(&log), [(199, vec![0])], "the 99 waiters ahead of it have kept their claims");
}

#[test]
fn resumed_pool_grants_nothing_until_all_its_waiters_are_adjusted() {
    let bounds = Bounds { side_effects_per_entry_max: 2, ..Bounds::default() };
    let mut log = TestLog::bootstrapped_with_limits(Limits::default(), bounds);
    log.apply(0, set(0, &[]));
    for (client, priority) in [(1, 0), (2, 0), (3, 1)] {
        log.expect_queued(0, modify_acquire(wait_for_permits(client, 1, 1), |acquire| acquire.priority = priority));
    }
    log.apply(0, set(1, &[]));
    assert_eq!(log.granted_requests(), []);
    log.tick(0);
    assert_eq!(log.granted_requests(), [req_id(3, 1)]);
}

#[test]
fn stored_limit_needs_level_10_and_the_admin_of_its_namespace() {
    let rejection = TestLog::bootstrapped_at_level(9).expect_rejected(0, set(1, &[]));
    assert_eq!(rejection, Rejection::FormatLevel { required: 10, current: 9 });
    let mut log = TestLog::bootstrapped();
    for (name, role, pattern) in
        [("user", Role::Use, "*"), ("other", Role::Admin, "x"), ("own", Role::Admin, NAMESPACE)]
    {
        change_access(&mut log, access_grant(name, role, pattern));
        for operation in [set(1, &[]), unset()] {
            assert_eq!(apply_as(&mut log, 0, &token_principal(name), operation) == Outcome::Done, name == "own");
        }
    }
}
