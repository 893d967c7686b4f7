//! Benchmark for building an entry from commands on the leader.

use bytes::Bytes;
use leasehold_consensus::bench_support::LeaderHarness;
use leasehold_state_machine::LogTime;

use super::log::{LEADER, encode_operation, lock_or_unlock};
use super::measure;

const ENTRY_COUNT: u64 = 32;
pub(super) const COMMAND_COUNT: u64 = 128;

/// Returns equal numbers of acquires and releases.
pub(super) fn sample_commands() -> Vec<Bytes> {
    (0..COMMAND_COUNT).map(lock_or_unlock).map(encode_operation).collect()
}

/// Queues commands from local calls, dequeues them, and builds one entry.
pub(super) fn build_entry() -> u64 {
    let (mut leader, commands) = (LeaderHarness::new(), sample_commands());
    for nth in 0..ENTRY_COUNT {
        let bytes = measure(|| {
            leader.propose(&commands);
            leader.build_entry(LogTime(nth), LEADER)
        });
        assert_eq!(leader.take_last_entry_len() as u64, COMMAND_COUNT);
        assert!(bytes.len() > commands.iter().map(Bytes::len).sum());
    }
    ENTRY_COUNT * COMMAND_COUNT
}
