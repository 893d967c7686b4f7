//! Statistics and reads that span namespaces.

use std::collections::BTreeMap;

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

/// Acquires a lock whose lease outlasts the test.
fn acquire_in(log: &mut TestLog, client: u64, lock: &LockName) -> FencingToken {
    let operation = try_lock(req_id(client, 1), &lock.name, 60_000);
    let operation = modify_acquire(operation, |acquire| acquire.namespace = lock.namespace.as_str().into());
    log.expect_granted(0, operation).grants[0].token
}

/// Runs a search to its end. Returns the locks and the number of skipped ones.
fn search_in_steps(log: &TestLog, scope: SearchScope<'_>, prefix: &str, max: usize) -> (Vec<LockName>, usize) {
    let (mut locks, mut skipped_count, mut after) = (Vec::new(), 0, None);
    loop {
        let found = log.machine.search_locks(scope, prefix, after.as_ref(), max);
        assert!(found.locks.len() <= max && found.skipped_count <= max, "{found:?}");
        locks.extend(found.locks);
        skipped_count += found.skipped_count;
        if found.resume_after.is_none() {
            return (locks, skipped_count);
        }
        assert!(found.resume_after > after, "the search advances");
        after = found.resume_after;
    }
}

/// With this many locks, some names are sorted and some are not, and both kinds include removed and re-created locks.
#[test]
fn search_finds_each_lock_in_order_and_skips_two_per_namespace() {
    const NAMESPACES: [&str; 5] = ["é", "a b", "a", "ab", " "];
    let mut log = TestLog::bootstrapped();
    let mut held = BTreeMap::new();
    let mut number = 7_u64;
    for client in 1..=9_000 {
        number = number.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let namespace = NAMESPACES[(number >> 60) as usize % NAMESPACES.len()].to_owned();
        let lock = LockName { namespace, name: ((number >> 33) % 700).to_string() };
        if let Some(token) = held.remove(&lock) {
            let mut operation = force_release(&lock.name, token);
            let Operation::ForceRelease(force) = &mut operation else { unreachable!() };
            force.namespace = lock.namespace.as_str().into();
            log.apply(0, operation);
        } else {
            let token = acquire_in(&mut log, client, &lock);
            held.insert(lock, token);
        }
    }
    for (prefix, max) in [("", 100), ("3", 7), ("35", 1), ("x", 100)] {
        let matching = || held.keys().filter(|lock| lock.name.starts_with(prefix));
        let (all, _) = search_in_steps(&log, SearchScope::ReadableBy(None), prefix, max);
        assert!(all.iter().eq(matching()), "{prefix:?}");
        let (in_one, _) = search_in_steps(&log, SearchScope::Namespace("a"), prefix, max);
        assert!(in_one.iter().eq(matching().filter(|lock| lock.namespace == "a")), "{prefix:?}");
    }
    let (_, skipped_count) = search_in_steps(&log, SearchScope::ReadableBy(None), "35", 100);
    assert_eq!(skipped_count, 2 * NAMESPACES.len());
}
