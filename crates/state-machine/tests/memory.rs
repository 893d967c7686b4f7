//! Measures the memory used by a held lock and by an ended hold. See docs/performance.md.
#![allow(clippy::unwrap_used)]

#[path = "state_machine/log.rs"]
mod log;

use allocation_counter::measure;
use leasehold_state_machine::{Bounds, EndHold, Hold, LeaseRequest, Limits, Operation, StateMachine, Wait};
use log::{TestLog, new_acquire, req_id};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// Gives the hash tables the same load factor as a million locks would, which is below one half. The load factor
/// matters because the tables grow by doubling.
const LOCK_COUNT: u64 = 125_000;
/// Locks acquired before the measurement, so that it excludes fixed overhead.
const WARMUP_LOCK_COUNT: u64 = 1_000;
const CLIENT_COUNT: u64 = 64;
const LOCKS_PER_ENTRY: u64 = 256;
const BYTES_PER_LOCK_MAX: i64 = 400;
/// Number of client ids that the holds are spread over. A real node uses 65,536, and retains 1.8 million holds at a
/// rate of 30,000 per second. This constant and `HOLD_COUNT` are those figures divided by 32.
const HOLD_CLIENT_COUNT: u64 = 2_048;
const HOLD_COUNT: u64 = 56_250;
const HOLDS_PER_ENTRY: u64 = 100;

/// Acquires locks with dedicated leases, then discards the pending checkpoint changes.
fn acquire_locks(log: &mut TestLog, from: u64, to: u64) {
    for first in (from..to).step_by(LOCKS_PER_ENTRY as usize) {
        let lock = |number| {
            let request = req_id(number % CLIENT_COUNT, number);
            let mut acquire = new_acquire(request, &[&format!("orders/{number:08}")], 3_600_000, Wait::Try);
            acquire.owner = format!("worker-{}", request.client);
            Operation::Acquire(acquire)
        };
        log.apply_entry(first / 32, (first..to.min(first + LOCKS_PER_ENTRY)).map(lock).collect());
    }
    log.last_events.clear();
    drop(log.machine.take_unsorted_changes());
}

#[test]
fn held_lock_uses_at_most_400_bytes() {
    let mut log = TestLog::bootstrapped();
    acquire_locks(&mut log, 1, WARMUP_LOCK_COUNT);
    let bytes = measure(|| acquire_locks(&mut log, WARMUP_LOCK_COUNT, LOCK_COUNT)).bytes_current
        / (LOCK_COUNT - WARMUP_LOCK_COUNT).cast_signed();
    assert!(bytes <= BYTES_PER_LOCK_MAX, "{bytes} bytes per lock");
    println!("{bytes} bytes for each lock");
}

/// The 5 KB of metadata and value must not be copied for each lock.
#[test]
fn multi_lock_request_shares_metadata_and_value_in_memory() {
    let names: Vec<String> = (0..64).map(|number| format!("orders/{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let bytes = |metadata: usize, value: usize| {
        let mut log = TestLog::bootstrapped();
        let mut acquire = new_acquire(req_id(1, 1), &names, 60_000, Wait::Try);
        (acquire.metadata, acquire.value) = ("m".repeat(metadata), vec![7; value].into());
        let held = measure(|| {
            log.expect_granted(0, Operation::Acquire(acquire.clone()));
            drop(log.machine.take_unsorted_changes());
        });
        let rows = log.machine.to_rows();
        let restored = measure(|| log.machine = StateMachine::from_rows(rows.clone()).unwrap());
        [held.bytes_current, held.bytes_current + restored.bytes_current]
    };
    for (large, small) in bytes(1_024, 4_096).into_iter().zip(bytes(1, 1)) {
        assert!(large - small < 4 * (1_024 + 4_096), "{large} bytes instead of {small}");
    }
}

/// Acquires and releases holds with random ids and new lock names, 30 per millisecond.
fn acquire_and_release_holds(log: &mut TestLog, rng: &mut StdRng, from: u64, to: u64) {
    for first in (from..to).step_by(HOLDS_PER_ENTRY as usize) {
        let (mut holds, mut ends) = (Vec::new(), Vec::new());
        for number in first..to.min(first + HOLDS_PER_ENTRY) {
            let request = req_id(rng.random_range(0..HOLD_CLIENT_COUNT), rng.random_range(1..u64::MAX));
            let mut acquire = new_acquire(request, &[&format!("orders/{number:08}")], 30_000, Wait::Try);
            (acquire.owner, acquire.lease) = ("worker".to_owned(), LeaseRequest::Hold { ttl_ms: 30_000 });
            holds.push(Operation::Hold(Hold { acquire, token: None, call: None }));
            ends.push(Operation::EndHold(EndHold { request, exit_status: None, token: None }));
        }
        log.apply_entry(first / 30, holds);
        log.apply_entry(first / 30, ends);
    }
    log.last_events.clear();
    drop(log.machine.take_unsorted_changes());
}

#[test]
fn ended_hold_uses_at_most_100_bytes() {
    // The loss table is bounded, and fills up before the measurement starts.
    let mut log =
        TestLog::bootstrapped_with_limits(Limits::default(), Bounds { end_records_max: 100, ..Bounds::default() });
    let mut rng = StdRng::seed_from_u64(1);
    acquire_and_release_holds(&mut log, &mut rng, 0, WARMUP_LOCK_COUNT);
    let bytes = measure(|| acquire_and_release_holds(&mut log, &mut rng, WARMUP_LOCK_COUNT, HOLD_COUNT)).bytes_current
        / (HOLD_COUNT - WARMUP_LOCK_COUNT).cast_signed();
    assert!(bytes <= 100, "{bytes} bytes per ended hold");
    println!("{bytes} bytes for each ended hold");
}
