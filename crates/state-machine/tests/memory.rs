//! How much memory a held lock takes: see docs/performance.md.
#![allow(clippy::unwrap_used)]

#[path = "state_machine/log.rs"]
mod log;

use allocation_counter::measure;
use leasehold_state_machine::{Operation, StateMachine, Wait};
use log::{Log, acquire_of, id};

/// Hash tables double as they grow. With so many locks they are as full as with a million, which is less than half.
const LOCKS: u64 = 125_000;
/// Locks that exist before, so that only what a lock adds is counted.
const FIRST: u64 = 1_000;
const CLIENTS: u64 = 64;
const PER_ENTRY: u64 = 256;
const BYTES_MAX: i64 = 400;

/// Takes locks under leases of their own, and leaves nothing to write to the checkpoint.
fn hold(log: &mut Log, from: u64, to: u64) {
    for first in (from..to).step_by(PER_ENTRY as usize) {
        let lock = |number| {
            let request = id(number % CLIENTS, number);
            let mut acquire = acquire_of(request, &[&format!("orders/{number:08}")], 3_600_000, Wait::Try);
            acquire.owner = format!("worker-{}", request.client);
            Operation::Acquire(acquire)
        };
        log.entry(first / 32, (first..to.min(first + PER_ENTRY)).map(lock).collect());
    }
    log.events.clear();
    drop(log.machine.take());
}

#[test]
fn a_held_lock_takes_at_most_400_bytes() {
    let mut log = Log::founded();
    hold(&mut log, 1, FIRST);
    let bytes = measure(|| hold(&mut log, FIRST, LOCKS)).bytes_current / (LOCKS - FIRST).cast_signed();
    assert!(bytes <= BYTES_MAX, "{bytes} bytes for each lock");
    println!("{bytes} bytes for each lock");
}

/// Each lock used to have its own copy of the 5 KB of metadata and value.
#[test]
fn the_locks_of_one_request_share_its_metadata_and_value() {
    let names: Vec<String> = (0..64).map(|number| format!("orders/{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let bytes = |metadata: usize, value: usize| {
        let mut log = Log::founded();
        let mut acquire = acquire_of(id(1, 1), &names, 60_000, Wait::Try);
        (acquire.metadata, acquire.value) = ("m".repeat(metadata), vec![7; value].into());
        let held = measure(|| {
            log.granted(0, Operation::Acquire(acquire.clone()));
            drop(log.machine.take());
        });
        let rows = log.machine.rows();
        let restored = measure(|| log.machine = StateMachine::from_rows(rows.clone()).unwrap());
        [held.bytes_current, held.bytes_current + restored.bytes_current]
    };
    for (large, small) in bytes(1_024, 4_096).into_iter().zip(bytes(1, 1)) {
        assert!(large - small < 4 * (1_024 + 4_096), "{large} bytes instead of {small}");
    }
}
