//! Tests that a node restored from its rows behaves like one that never restarted.

use crate::log::*;
use crate::session_helpers::*;
use leasehold_state_machine::*;

/// See databend #18318, where a restarted node diverged from the others.
#[test]
fn restarted_node_does_not_diverge() {
    let mut logs = [TestLog::bootstrapped(), TestLog::bootstrapped()];
    for at in 1..60 {
        for (node, log) in logs.iter_mut().enumerate() {
            log.apply(at * 40, lock_with_wait(req_id(at % 5, at), ["a", "b"][at as usize % 2], 150 + at, 100));
            if node == 1 && at % 7 == 0 {
                log.restore_from_rows(Bounds::default());
            }
        }
        let [left, right] = &mut logs;
        assert_eq!(left.last_events, right.last_events);
        assert_eq!(left.machine.state_hash(), right.machine.state_hash());
    }
}

/// See r-nacos #244, where snapshots omitted the lock table.
#[test]
fn snapshot_preserves_grants_waiters_and_requests() {
    let mut log = TestLog::bootstrapped();
    let first = log.expect_granted(0, try_lock(req_id(1, 1), "a", 60_000));
    log.expect_queued(0, lock_with_wait(req_id(2, 1), "a", 60_000, 1_000));
    log.expect_queued(0, lock_with_wait(req_id(3, 1), "a", 60_000, 1_000));
    let before = log.machine.get_lock(NAMESPACE, "a");
    log.restore_from_rows(Bounds::default());
    assert_eq!(log.machine.get_lock(NAMESPACE, "a"), before);
    log.release(1, "a", first.grants[0].token);
    assert_eq!(log.last_grants()[0].0, req_id(2, 1));
}

/// One of the two state machines is rebuilt from its rows before every entry.
#[test]
fn snapshot_preserves_sessions_modes_conversions_and_lock_delays() {
    let mut logs = [TestLog::bootstrapped(), TestLog::bootstrapped()];
    let delayed = |operation| modify_acquire(operation, |acquire| acquire.lock_delay_ms = 2_000);
    let permits = |n| Mode::Permits { permits: n, limit: 3 };
    let start = FencingToken(COUNTER_START);
    let operations: Vec<(u64, Operation)> = vec![
        (0, open_session(session_id(1), 3_000)),
        (0, open_session(session_id(2), 60_000)),
        (0, open_session(session_id(3), 60_000)),
        (1, with_actor(try_lock_in_session(1, 1, "a", SHARED), "reader")),
        (1, with_actor(try_lock_in_session(2, 1, "a", SHARED), "reader")),
        (2, convert_lock(req_id(2, 2), "a", FencingToken(COUNTER_START + 1), EXCLUSIVE, DEFAULT_WAIT)),
        (2, convert_lock(req_id(1, 2), "a", start, EXCLUSIVE, DEFAULT_WAIT)),
        (3, wait_in_session(3, 1, "a", EXCLUSIVE, 20_000)),
        (4, try_lock_in_session(3, 2, "s", permits(2))),
        (4, wait_in_session(2, 3, "s", permits(2), 20_000)),
        (5, delayed(try_lock_in_session(1, 3, "d", EXCLUSIVE))),
        (7, force_release("s", FencingToken(COUNTER_START + 2))),
        // Session 1 expires: its shared grant ends, the upgrade is granted, and a lock delay starts.
        (3_001, Operation::Tick),
        (3_002, try_lock_in_session(2, 4, "d", EXCLUSIVE)),
        (3_003, wait_in_session(3, 3, "d", EXCLUSIVE, 20_000)),
        (5_002, Operation::Tick),
        (5_003, close_lease(session_id(2))),
    ];
    for (at, operation) in operations {
        logs[1].restore_from_rows(Bounds::default());
        let [left, right] = &mut logs;
        assert_eq!(left.apply(at, operation.clone()), right.apply(at, operation));
        assert_eq!(left.last_events, right.last_events);
        assert_eq!(left.machine.state_hash(), right.machine.state_hash());
    }
    let [log, _] = logs;
    assert_eq!(log.granted_requests(), [req_id(3, 1)], "the writer waited for the upgraded reader's session");
    assert_eq!(log.machine.get_lock(NAMESPACE, "d").unwrap().holders[0].lease, session_id(3));
    assert!(log.waiters("s").is_empty());
}
