//! Tests for the read-only views of locks.

use crate::log::*;
use leasehold_state_machine::*;

/// The Dapr and Redis APIs use this query.
#[test]
fn holder_summary_reflects_lock_state() {
    let mut log = TestLog::bootstrapped();
    let holder_summary = |log: &TestLog| log.machine.holder_summary(NAMESPACE, "a");
    assert_eq!(holder_summary(&log), HolderSummary::Free);
    let granted = log.expect_granted(
        0,
        modify_acquire(try_lock(req_id(1, 1), "a", 60_000), |acquire| acquire.lock_delay_ms = 5_000),
    );
    let (token, lease) = (granted.grants[0].token, granted.lease);
    let (owner, left_ms) = ("owner-1".to_owned(), 60_000);
    let exclusive_holder = ExclusiveHolder {
        token,
        owner,
        lease,
        is_session: false,
        lease_grant_count: 1,
        left_ms,
        renewal_count: 0,
        version: 0,
        value: Vec::new(),
    };
    assert_eq!(holder_summary(&log), HolderSummary::Exclusive(exclusive_holder));
    log.apply(0, force_release("a", token));
    assert_eq!(holder_summary(&log), HolderSummary::Delayed { left_ms: 5_001 });
    log.tick(5_001);
    assert_eq!(holder_summary(&log), HolderSummary::Free);
    for client in [2, 3] {
        let shared =
            modify_acquire(try_lock(req_id(client, 1), "a", 60_000), |acquire| acquire.locks[0].mode = Mode::Shared);
        log.expect_granted(5_001, shared);
        assert_eq!(holder_summary(&log), HolderSummary::NonExclusive { holder_count: client as usize - 1 });
    }
    let truncated = log.machine.get_lock_truncated(NAMESPACE, "a", 1).unwrap();
    assert_eq!((truncated.holders.len(), truncated.holder_count), (1, 2));
    log.expect_queued(5_001, lock_with_wait(req_id(4, 1), "a", 60_000, 9_000));
    let waiters = log.machine.get_lock_truncated(NAMESPACE, "a", 1).unwrap().waiters;
    assert_eq!((waiters.len(), waiters[0].request, waiters[0].position), (1, req_id(4, 1), 1));
}

#[test]
fn lock_listing_filters_by_prefix_and_paginates() {
    let mut log = TestLog::bootstrapped();
    for (name, counter) in ["job/1", "job/10", "job/2", "jobs", "k"].iter().zip(1..) {
        log.expect_granted(0, try_lock(req_id(1, counter), name, 1_000));
    }
    log.expect_granted(0, modify_acquire(try_lock(req_id(1, 9), "job/3", 1_000), |a| a.namespace = "app2".into()));
    let names = |prefix: &str, after: Option<&str>, max: usize| -> Vec<String> {
        log.machine.list_locks(NAMESPACE, prefix, after, max).into_iter().map(|lock| lock.name).collect()
    };
    assert_eq!(names("", None, 99), ["job/1", "job/10", "job/2", "jobs", "k"]);
    assert_eq!(names("job/", None, 2), ["job/1", "job/10"]);
    assert_eq!(names("job/", Some("job/10"), 2), ["job/2"]);
    assert_eq!(names("job/", Some("a"), 1), ["job/1"]);
    assert_eq!(names("job/", Some("z"), 1), [""; 0]);
    assert_eq!(names("nothing", None, 9), [""; 0]);
}

/// Uses more waiters than fit in one chunk.
#[test]
fn longest_wait_and_contended_locks_are_scanned_in_chunks() {
    const LOCK_COUNT: u64 = 2_000;
    let mut log = TestLog::bootstrapped();
    for lock in 1..=LOCK_COUNT {
        let name = format!("job/{lock}");
        log.expect_granted(lock, try_lock(req_id(1, lock), &name, 60_000));
        log.expect_queued(lock, lock_with_wait(req_id(2, lock), &name, 60_000, 9_000));
    }
    log.expect_queued(LOCK_COUNT, lock_with_wait(req_id(3, 1), "job/7", 60_000, 9_000));
    let machine = &log.machine;
    let chunks = || (0..).map_while(|chunk_index| machine.longest_wait_in_chunk(chunk_index));
    assert!(chunks().count() > 1, "spans several chunks");
    assert_eq!(chunks().max(), Some(LOCK_COUNT - 1), "waiting since log time 1");

    let contended = |prefix: &str, after: Option<&ContendedLock>| {
        let chunks = (0..).map_while(|chunk_index| {
            machine.contended_locks_in_chunk(|namespace| namespace == NAMESPACE, prefix, after, u64::MAX, chunk_index)
        });
        chunks.flatten().collect::<std::collections::BTreeSet<_>>()
    };
    let all = contended("", None);
    let names: Vec<&str> = all.iter().map(|lock| lock.name.as_str()).collect();
    let expected: Vec<String> = (1..=LOCK_COUNT).map(|lock| format!("job/{lock}")).collect();
    assert_eq!(names, expected, "ordered by each lock's oldest waiter");
    let seventh = all.iter().nth(6).unwrap();
    assert_eq!(contended("", Some(seventh)).len() as u64, LOCK_COUNT - 7, "a later waiter adds no duplicate");
    assert_eq!(contended("job/200", None).len(), 2, "job/200 and job/2000");
    let page = |chunk_index| {
        machine.contended_locks_in_chunk(|_| true, "", Some(seventh), seventh.oldest_waiter_id + 10, chunk_index)
    };
    assert_eq!((0..).map_while(page).flatten().count(), 10, "only the waiters of one page are looked up");
}

#[test]
fn lock_listing_resumes_after_cursor_within_prefix() {
    let mut log = TestLog::bootstrapped();
    for (counter, name) in (1..).zip(["a", "aa", "b-1", "b-2", "c"]) {
        log.expect_granted(0, try_lock(req_id(1, counter), name, 60_000));
    }
    let names = |prefix, after| {
        let locks = log.machine.list_locks(NAMESPACE, prefix, after, 10);
        locks.into_iter().map(|lock| lock.name).collect::<Vec<_>>()
    };
    assert_eq!(names("b", None), ["b-1", "b-2"]);
    assert_eq!(names("b", Some("b-1")), ["b-2"]);
    // `after` sorts before all names with the prefix.
    assert_eq!(names("b", Some("a")), ["b-1", "b-2"]);
}

#[test]
fn oldest_loss_record_is_evicted_at_capacity() {
    let bounds = Bounds { end_records_max: 2, ..Bounds::default() };
    let mut log = TestLog::bootstrapped_with_limits(Limits::default(), bounds);
    let tokens: Vec<FencingToken> = ["a", "b", "c"]
        .iter()
        .zip(1..)
        .map(|(name, counter)| {
            let token = log.expect_granted(0, try_lock(req_id(1, counter), name, 1_000)).grants[0].token;
            log.apply(0, force_release(name, token));
            token
        })
        .collect();
    assert_eq!(log.release(1, "a", tokens[0]), not_released_outcome(None));
    assert_eq!(log.machine.get_lock(NAMESPACE, "a"), None);
    for (name, token) in [("b", tokens[1]), ("c", tokens[2])] {
        let recorded = not_released_outcome(Some(LossReason::Forced));
        assert_eq!(log.release(1, name, token), recorded);
        let last_lost = log.machine.get_lock(NAMESPACE, name).and_then(|lock| lock.last_lost).expect("remembered");
        assert_eq!((last_lost.reason, last_lost.token), (LossReason::Forced, token));
    }
}

#[test]
fn table_sizes_are_correct_before_and_after_restart() {
    let mut log = TestLog::bootstrapped();
    for n in 1..=3 {
        log.apply(0, open_session(LeaseId(n << 64), 60_000));
    }
    log.apply(0, Operation::CloseLease(CloseLease { lease: LeaseId(1 << 64) }));
    log.expect_granted(0, try_lock(req_id(1, 1), "a", 60_000));
    log.expect_granted(0, try_lock(req_id(1, 2), "b", 60_000));
    log.expect_queued(0, lock_with_wait(req_id(2, 1), "a", 60_000, 9_000));
    let sizes = TableSizes { grants: 2, waits: 1, locks: 2, leases: 4, sessions: 2 };
    assert_eq!(log.machine.table_sizes(), sizes);
    log.restore_from_rows(Bounds::default());
    assert_eq!(log.machine.table_sizes(), sizes);
}

/// All nodes apply the same entries, but only the leader collects statistics for them.
#[test]
fn stats_are_recorded_only_while_enabled() {
    let mut log = TestLog::bootstrapped();
    let mut run_contended_grant = |stats_enabled, client, at| {
        log.machine.set_stats_enabled(stats_enabled);
        let held = log.expect_granted(at, try_lock(req_id(client, 1), "a", 60_000));
        log.expect_queued(at, lock_with_wait(req_id(client + 1, 1), "a", 60_000, 9_000));
        log.release(at + 700, "a", held.grants[0].token);
        let next = log.last_grants()[0].1.grants[0].token;
        log.apply(at + 700, force_release("a", next));
        log.machine.stats().clone()
    };
    let idle = run_contended_grant(false, 1, 0);
    assert_eq!((idle.waits.counts.iter().sum::<u64>(), idle.waits.sum_ms), (0, 0));
    let stats = run_contended_grant(true, 3, 1_000);
    assert_eq!(stats.leases_ended(), [("released", 1), ("expired", 0), ("cancelled", 0), ("forced", 1), ("closed", 0)]);
    let bucket = WAIT_BUCKETS_MS.iter().position(|bound| *bound == 1_000).unwrap();
    assert_eq!((stats.waits.counts[bucket], stats.waits.counts.iter().sum::<u64>(), stats.waits.sum_ms), (1, 1, 700));
}
