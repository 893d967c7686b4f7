//! Statistics and reads that span namespaces.

use leasehold_state_machine::*;

use crate::log::*;

fn lock_in(namespace: &str, client: u64) -> Operation {
    modify_acquire(lock_with_wait(req_id(client, 1), "a", 1_000, 5_000), |acquire| acquire.namespace = namespace.into())
}

#[test]
fn namespaces_beyond_the_limit_share_their_statistics() {
    let mut log = TestLog::bootstrapped();
    log.expect_granted(0, lock_in("before collection", 1_000));
    log.tick(2_000);
    log.machine.set_stats_enabled(true);
    for n in 0..STATS_NAMESPACES_MAX as u64 + 2 {
        log.expect_granted(2_000, lock_in(&n.to_string(), n));
    }
    log.expect_queued(2_500, lock_in("0", 1_001));
    log.tick(3_001);
    let stats = log.machine.stats();
    let totals = |stats: &NamespaceStats| (stats.leases_expired, stats.holds.sum_ms, stats.waits.sum_ms);
    assert_eq!(stats.namespaces.len(), STATS_NAMESPACES_MAX);
    assert_eq!(totals(&stats.namespaces["0"]), (1, 1_001, 501));
    assert_eq!(totals(&stats.other_namespaces), (2, 2_002, 0));
    assert_eq!(stats.other_namespaces.holds.counts, [0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0]);
}

#[test]
fn next_namespace_visits_each_namespace_with_locks_in_order() {
    let mut log = TestLog::bootstrapped();
    log.expect_granted(0, lock_in("expired", 9));
    for (client, namespace) in (1..).zip(["é", "a b", "a", "ab", " "]) {
        log.expect_granted(2_000, lock_in(namespace, client));
    }
    let next = |after: Option<&str>| log.machine.next_namespace_with_locks(after);
    let visited: Vec<_> = std::iter::successors(next(None), |last| next(Some(last))).take(9).collect();
    assert_eq!(visited, [" ", "a", "a b", "ab", "é"]);
    assert_eq!(next(Some("aa")).as_deref(), Some("ab"));
}
