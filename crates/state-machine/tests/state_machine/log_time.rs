//! Tests that only the current leader's timestamps advance log time, and that it never goes backward.

use crate::log::*;
use crate::session_helpers::*;
use leasehold_state_machine::*;

/// See etcd #15247 and #12528, where a deposed leader's clock or revocations reached the log.
#[test]
fn timestamp_from_deposed_leader_does_not_advance_log_time() {
    let mut log = TestLog::bootstrapped();
    log.expect_granted(0, try_lock(req_id(1, 1), "a", 1_000));
    let deposed = log.leader;
    log.leader = LeaderStamp { term: 2, node: 2 };
    log.apply_entry_stamped_by(50_000, deposed, vec![Operation::Tick]);
    assert_eq!(log.now(), 0);
    assert!(log.holder_token("a").is_some());
    log.tick(1_001);
    assert_eq!(log.holder_token("a"), None);
}

/// See etcd #9395 and #20273, where repeated leader changes kept leases alive.
#[test]
fn leader_changes_do_not_renew_leases() {
    let mut log = TestLog::bootstrapped();
    let granted = log.expect_granted(0, try_lock(req_id(1, 1), "a", 1_000));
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

#[test]
fn leader_changes_do_not_renew_sessions() {
    let mut log = TestLog::bootstrapped();
    open_sessions(&mut log, 1, 1_000);
    log.expect_granted(0, try_lock_in_session(1, 1, "a", SHARED));
    for term in 2..=9 {
        log.leader = LeaderStamp { term, node: term % 3 };
        log.index += 1;
        log.machine.apply_blank(EntryId { leader: log.leader, index: log.index });
        // Clients retry `OpenSession` on the new leader, and the duplicate must not renew the session either.
        let opened = log.apply(term * 100, open_session(session_id(1), 1_000));
        assert_eq!(opened, Outcome::SessionOpened(OpenSessionOutcome { left_ms: 1_000 - term * 100 }));
    }
    log.tick(1_001);
    assert_eq!(log.holder_token("a"), None);
}

/// See etcd #12291, where wall clock jumps affected leases, and databend #18318, where a leader change moved log time
/// backward.
#[test]
fn log_time_never_goes_backward() {
    let mut log = TestLog::bootstrapped();
    let granted = log.expect_granted(5_000, try_lock(req_id(1, 1), "a", 1_000));
    log.leader = LeaderStamp { term: 2, node: 3 };
    log.tick(10);
    assert_eq!(log.now(), 5_000);
    assert_eq!(log.machine.lease_left_ms(granted.lease), Some(1_000));
}
