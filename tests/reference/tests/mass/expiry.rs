//! Tests of tens of thousands of leases that expire together.

use crate::log::*;
use crate::session_helpers::*;
use leasehold_state_machine::*;

/// See etcd #9360, where a mass expiry blocked all requests.
#[test]
fn mass_expiry_is_spread_over_entries_without_blocking_acquires() {
    let mut log = TestLog::bootstrapped();
    const LEASE_COUNT: u64 = 10_000;
    for start in (0..LEASE_COUNT).step_by(1_000) {
        let locks = (start..start + 1_000).map(|n| try_lock(req_id(n, 1), &format!("lock-{n}"), 1_000));
        log.apply_entry(0, locks.collect());
    }
    log.tick(1_001);
    let ended = log.last_events.iter().filter(|e| matches!(e.kind, EventKind::GrantEnded { .. })).count();
    assert_eq!(ended, EXPIRIES_PER_ENTRY_MAX);
    // An overdue lease does not block an acquire of its lock.
    let late = log.expect_granted(1_001, try_lock(req_id(LEASE_COUNT, 1), "lock-9999", 1_000));
    assert_eq!(log.release(1_001, "lock-9999", late.grants[0].token), released_outcome());
    // The acquire and the release were entries with commands, which have a smaller expiry budget. The acquire also
    // expired one lease on access. Once the remaining leases have expired, the only deadlines left are those of the
    // clients' low-water marks, which are later.
    let left = LEASE_COUNT as usize - EXPIRIES_PER_ENTRY_MAX - 2 * COMMAND_ENTRY_EXPIRIES_MAX - 1;
    (1..left.div_ceil(EXPIRIES_PER_ENTRY_MAX)).for_each(|_| log.tick(1_001));
    assert_eq!(log.machine.earliest_deadline(), Some(LogTime(1_000)), "the limit applies");
    log.tick(1_001);
    assert!(log.machine.earliest_deadline() > Some(LogTime(1_001)));
    // The hash matches the rows even though they were hashed at different times.
    log.restore_from_rows(Bounds::default());
}

/// The scenario of etcd #9360, with sessions and with commands between the expiries. Each entry expires some leases
/// while locks are granted and released as usual.
#[test]
fn grants_continue_during_mass_expiry() {
    const EXPIRING_LEASE_COUNT: u64 = 50_000;
    const ROUND_COUNT: u64 = EXPIRING_LEASE_COUNT.div_ceil(COMMAND_ENTRY_EXPIRIES_MAX as u64);
    let mut log = TestLog::bootstrapped();
    for start in (0..EXPIRING_LEASE_COUNT).step_by(2_500) {
        let operations_for = |n: u64| match n % 2 {
            0 => vec![try_lock(req_id(n + 1, 1), &format!("due-{n}"), 1_000)],
            _ => vec![
                open_session(session_id(n + 1), 1_000),
                try_lock_in_session(n + 1, 1, &format!("due-{n}"), EXCLUSIVE),
            ],
        };
        log.apply_entry(0, (start..start + 2_500).flat_map(operations_for).collect());
    }
    let client = EXPIRING_LEASE_COUNT + 1;
    log.apply(0, open_session(session_id(client), 60_000));
    // One request waits for the lock that expires last.
    let last = format!("due-{}", EXPIRING_LEASE_COUNT - 1);
    log.expect_queued(0, wait_in_session(client, 1, &last, EXCLUSIVE, 30_000));
    let mut ended = 0;
    let mut granted_in_round = None;
    for round in 1..=ROUND_COUNT {
        let name = format!("living-{round}");
        let outcomes = log.apply_entry(1_001, vec![try_lock_in_session(client, 1 + round, &name, EXCLUSIVE)]);
        let Outcome::Granted(granted) = &outcomes[0] else { panic!("piece {round}: {outcomes:?}") };
        let expired = log
            .last_events
            .iter()
            .filter(|event| matches!(event.kind, EventKind::GrantEnded { reason: LossReason::Expired, .. }))
            .count();
        assert!(expired <= COMMAND_ENTRY_EXPIRIES_MAX, "{expired} leases in one entry");
        ended += expired as u64;
        if log.granted_requests().contains(&req_id(client, 1)) {
            granted_in_round = Some(round);
        }
        assert_eq!(log.release(1_001, &name, first_token(granted)), released_outcome());
        // The release was a separate entry, which expired more leases.
        ended += log
            .last_events
            .iter()
            .filter(|event| matches!(event.kind, EventKind::GrantEnded { reason: LossReason::Expired, .. }))
            .count() as u64;
        if log.granted_requests().contains(&req_id(client, 1)) {
            granted_in_round = Some(round);
        }
        assert_eq!(
            log.machine.earliest_deadline() <= Some(LogTime(1_001)),
            ended < EXPIRING_LEASE_COUNT,
            "pending expiries are reported"
        );
    }
    assert_eq!(ended, EXPIRING_LEASE_COUNT);
    assert!(granted_in_round.is_some(), "the last lease's waiter was granted");
}
