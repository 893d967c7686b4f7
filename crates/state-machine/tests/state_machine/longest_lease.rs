//! Tests for finding the longest lease, which determines the grace period after a restore.

use std::time::{Duration, Instant};

use leasehold_state_machine::{Limit, LongestLeaseScan, Operation};

use crate::limits::change_limits;
use crate::log::*;
use crate::session_helpers::session_id;

const HOUR_MS: u64 = 3_600_000;

/// Lowers the maximum TTL to less than `HOUR_MS`.
fn lower_max_ttl() -> Operation {
    change_limits(None, &[(Limit::TtlMsMax, Some(30_000))])
}

#[test]
fn longest_lease_includes_lease_granted_before_limit_was_lowered() {
    let mut log = TestLog::bootstrapped();
    assert_eq!(log.machine.longest_lease_ms(), 0);
    log.apply(0, try_lock(req_id(1, 1), "a", HOUR_MS));
    log.apply(1, lower_max_ttl());
    assert_eq!(log.machine.longest_lease_ms(), HOUR_MS);
}

#[test]
fn scan_includes_waiter_granted_between_chunks() {
    for chunks in 0..4 {
        let mut log = TestLog::bootstrapped();
        let held = log.expect_granted(0, try_lock(req_id(1, 1), "a", 20_000)).grants[0].token;
        log.expect_queued(0, lock_with_wait(req_id(2, 1), "a", HOUR_MS, 20_000));
        log.apply(1, lower_max_ttl());
        let mut scan = LongestLeaseScan::new(&log.machine);
        for _ in 0..chunks {
            scan.scan_next_chunk(&log.machine);
        }
        log.release(2, "a", held);
        while scan.scan_next_chunk(&log.machine) {}
        assert_eq!(scan.finish(&log.machine), HOUR_MS, "granted after {chunks} chunks");
    }
}

#[test]
fn scan_includes_lease_granted_after_last_chunk_if_limits_change() {
    let mut log = TestLog::bootstrapped();
    let mut scan = LongestLeaseScan::new(&log.machine);
    log.apply(0, try_lock(req_id(1, 1), "a", 20_000));
    while scan.scan_next_chunk(&log.machine) {}
    log.apply(1, try_lock(req_id(1, 2), "b", HOUR_MS));
    log.apply(2, lower_max_ttl());
    assert_eq!(scan.finish(&log.machine), HOUR_MS);
}

/// Measures how long the scan blocks client requests.
#[test]
#[ignore = "benchmark: cargo test --release -p leasehold-state-machine million_leases -- --ignored --nocapture"]
#[expect(clippy::disallowed_methods, reason = "measures real time")]
fn measure_scan_of_million_leases() {
    const LEASE_COUNT: u64 = 1_000_000;
    let mut log = TestLog::bootstrapped();
    for first in (1..=LEASE_COUNT).step_by(1_000) {
        log.apply_entry(0, (first..first + 1_000).map(|n| open_session(session_id(n), HOUR_MS)).collect());
    }
    assert_eq!(log.machine.table_sizes().leases as u64, LEASE_COUNT);
    let (start, mut chunks, mut slowest_chunk) = (Instant::now(), 0, Duration::ZERO);
    let mut scan = LongestLeaseScan::new(&log.machine);
    loop {
        let chunk_start = Instant::now();
        let has_more = scan.scan_next_chunk(&log.machine);
        slowest_chunk = slowest_chunk.max(chunk_start.elapsed());
        if !has_more {
            break;
        }
        chunks += 1;
    }
    println!("{LEASE_COUNT} leases: {chunks} looks in {:?}, the longest {slowest_chunk:?}", start.elapsed());
    assert_eq!(scan.finish(&log.machine), HOUR_MS);
}
