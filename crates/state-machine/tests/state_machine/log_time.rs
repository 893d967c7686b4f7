//! Only stamps of the present leader move log time, and never back.

use crate::log::*;
use crate::session_helpers::*;
use leasehold_state_machine::*;

/// As in etcd #15247 and #12528, where the clock or the revocations of a deposed leader reached the log.
#[test]
fn timestamp_from_deposed_leader_does_not_advance_log_time() {
    let mut log = TestLog::bootstrapped();
    log.expect_granted(0, try_lock(id(1, 1), "a", 1_000));
    let deposed = log.leader;
    log.leader = LeaderStamp { term: 2, node: 2 };
    log.apply_entry_stamped_by(50_000, deposed, vec![Operation::Tick]);
    assert_eq!(log.now(), 0);
    assert!(log.holder_token("a").is_some());
    log.tick(1_001);
    assert_eq!(log.holder_token("a"), None);
}

/// As in etcd #9395 and #20273, where repeated changes of the leader kept leases alive.
#[test]
fn leader_changes_do_not_renew_leases() {
    let mut log = TestLog::bootstrapped();
    let granted = log.expect_granted(0, try_lock(id(1, 1), "a", 1_000));
    for term in 2..=9 {
        log.leader = LeaderStamp { term, node: term % 3 };
        log.index += 1;
        log.machine.apply_blank(EntryId { leader: log.leader, index: log.index });
        log.tick(term * 100);
        assert_eq!(log.machine.lease_left_ms(granted.lease), Some(1_000 - term * 100));
    }
    log.tick(1_001);
    assert_eq!(log.holder_token("a"), None);
}

/// The same for sessions.
#[test]
fn leader_changes_do_not_renew_sessions() {
    let mut log = TestLog::bootstrapped();
    open_sessions(&mut log, 1, 1_000);
    log.expect_granted(0, try_lock_in_session(1, 1, "a", SHARED));
    for term in 2..=9 {
        log.leader = LeaderStamp { term, node: term % 3 };
        log.index += 1;
        log.machine.apply_blank(EntryId { leader: log.leader, index: log.index });
        // A repeated command to open the session renews nothing either. Clients send it to the new leader.
        let opened = log.apply(term * 100, open_session(session_id(1), 1_000));
        assert_eq!(opened, Outcome::Opened(OpenSessionOutcome { left_ms: 1_000 - term * 100 }));
    }
    log.tick(1_001);
    assert_eq!(log.holder_token("a"), None);
}

/// As in etcd #12291, where steps of a wall clock changed leases, and databend #18318, where a change of the leader
/// moved log time back.
#[test]
fn log_time_never_goes_backward() {
    let mut log = TestLog::bootstrapped();
    let granted = log.expect_granted(5_000, try_lock(id(1, 1), "a", 1_000));
    log.leader = LeaderStamp { term: 2, node: 3 };
    log.tick(10);
    assert_eq!(log.now(), 5_000);
    assert_eq!(log.machine.lease_left_ms(granted.lease), Some(1_000));
}
