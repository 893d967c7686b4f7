//! Tests for a cluster that is restored to replace a lost one.

use std::collections::BTreeMap;

use leasehold_state_machine::{
    BootstrapCluster, Bounds, ClusterId, LEVEL_RESTORE, LeaseId, Limit, Limits, LogTime, Operation, Outcome, Rejection,
    ReplacedCluster, RestoreCluster, StateMachine,
};

use crate::log::*;

const GRACE_PERIOD_MS: u64 = 5_000;

fn replaced_clusters() -> Vec<ReplacedCluster> {
    vec![ReplacedCluster { cluster: ClusterId(3), addresses: vec!["10.0.0.1:7401".into()] }]
}

pub(crate) fn restore_operation() -> Operation {
    let limits = Limits { leases_max: 100, ..Limits::default() };
    Operation::Restore(RestoreCluster {
        bootstrap: BootstrapCluster {
            cluster: ClusterId(7),
            counter_start: COUNTER_START,
            limits,
            level: LEVEL_RESTORE,
        },
        limit_overrides: BTreeMap::from([(NAMESPACE.to_owned(), BTreeMap::from([(Limit::LeasesMax, 9)]))]),
        grace_period_ms: GRACE_PERIOD_MS,
        replaced_clusters: replaced_clusters(),
        access_entries: Vec::new(),
        token_required: false,
        settings: Vec::new(),
        pattern_states: Vec::new(),
        redis_moves: Vec::new(),
    })
}

fn restored_log() -> TestLog {
    let mut log = TestLog::empty(Bounds::default());
    assert_eq!(log.apply(0, restore_operation()), Outcome::Bootstrapped);
    log
}

#[test]
fn restore_applies_backup_settings_once_in_single_entry() {
    let mut log = restored_log();
    log.restore_from_rows(Bounds::default());
    let machine = &log.machine;
    assert_eq!((machine.limits(NAMESPACE).leases_max, machine.limits("another").leases_max), (9, 100));
    assert_eq!((machine.replaced_clusters(), machine.counter_upper_bound()), (&replaced_clusters()[..], COUNTER_START));
    // A second bootstrap or restore has no effect.
    let bootstrap =
        BootstrapCluster { cluster: ClusterId(8), counter_start: 1, limits: Limits::default(), level: LEVEL_RESTORE };
    for again in [restore_operation(), Operation::Bootstrap(bootstrap)] {
        assert_eq!(log.apply(GRACE_PERIOD_MS, again), Outcome::Bootstrapped);
    }
    assert_eq!((log.machine.cluster(), log.machine.grace_period_left_ms()), (Some(ClusterId(7)), Some(1)));
}

#[test]
fn nothing_is_granted_until_grace_period_is_ended() {
    let mut log = restored_log();
    let grace_period_rejection = |left_ms| Rejection::GracePeriod { left_ms };
    assert_eq!(log.expect_rejected(1_000, try_lock(req_id(1, 1), "a", 60_000)), grace_period_rejection(4_001));
    assert_eq!(log.expect_rejected(1_000, open_session(LeaseId(1 << 64), 60_000)), grace_period_rejection(4_001));
    assert_eq!(
        log.expect_rejected(GRACE_PERIOD_MS, Operation::EndGracePeriod),
        grace_period_rejection(1),
        "the end is inclusive"
    );
    assert_eq!(log.machine.earliest_deadline(), Some(LogTime(GRACE_PERIOD_MS)), "the grace period is a deadline");
    log.restore_from_rows(Bounds::default());
    assert_eq!(
        log.expect_rejected(GRACE_PERIOD_MS + 1, lock_with_wait(req_id(1, 2), "a", 60_000, 10_000)),
        grace_period_rejection(0)
    );
    assert!(log.machine.earliest_deadline() > Some(LogTime(GRACE_PERIOD_MS + 1)), "nothing more is due");
    assert_eq!(log.apply(GRACE_PERIOD_MS + 2, Operation::EndGracePeriod), Outcome::Done);
    assert_eq!(log.apply(GRACE_PERIOD_MS + 2, Operation::EndGracePeriod), Outcome::Done, "a repeated command");
    log.restore_from_rows(Bounds::default());
    assert_eq!((log.machine.grace_period_left_ms(), log.machine.replaced_clusters()), (None, &replaced_clusters()[..]));
    // A late duplicate of a rejected attempt stays rejected, but a new request succeeds.
    assert_eq!(
        log.expect_rejected(GRACE_PERIOD_MS + 3, try_lock(req_id(1, 1), "a", 60_000)),
        grace_period_rejection(4_001)
    );
    assert_eq!(
        log.expect_granted(GRACE_PERIOD_MS + 3, try_lock(req_id(1, 3), "a", 60_000)).grants[0].token.0,
        COUNTER_START
    );
}

#[test]
fn incremental_changes_match_full_rows_after_restore() {
    let mut log = restored_log();
    let mut rows: BTreeMap<_, _> =
        log.machine.take_changes().rows.into_iter().map(|row| (row.key, row.value)).collect();
    log.apply(GRACE_PERIOD_MS + 1, Operation::EndGracePeriod);
    rows.extend(log.machine.take_changes().rows.into_iter().map(|row| (row.key, row.value)));
    let rows: Vec<_> = rows.into_iter().filter_map(|(key, value)| Some((key, value?))).collect();
    assert_eq!(rows, log.machine.to_rows());
    assert_eq!(StateMachine::from_rows(rows).unwrap().grace_period_left_ms(), None);
}
