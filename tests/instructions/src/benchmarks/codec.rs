//! Benchmarks for encoding commands into an entry and decoding them.

use std::hint::black_box;

use bytes::Bytes;
use leasehold_state_machine::{Command, LogTime, codec};

use super::log::{LEADER, command, encode_operation, lock_or_unlock};
use super::measure;

const ENTRY_COUNT: u64 = 16;
const COMMANDS_PER_ENTRY: u64 = 256;
const LOG_TIME: LogTime = LogTime(123_456);

/// Returns equal numbers of acquires and releases.
fn sample_commands() -> Vec<Command> {
    (0..COMMANDS_PER_ENTRY).map(|client_id| command(LOG_TIME, lock_or_unlock(client_id))).collect()
}

fn encoded_commands() -> Vec<Bytes> {
    sample_commands().into_iter().map(|command| encode_operation(command.operation)).collect()
}

/// Encodes commands, as the node that receives a request does.
pub(super) fn encode_command() -> u64 {
    let commands = sample_commands();
    for _ in 0..ENTRY_COUNT {
        measure(|| commands.iter().for_each(|command| drop(black_box(codec::encode_command(black_box(command))))));
    }
    ENTRY_COUNT * COMMANDS_PER_ENTRY
}

/// Encodes a batch, as the leader does.
pub(super) fn encode_batch() -> u64 {
    let commands = encoded_commands();
    for _ in 0..ENTRY_COUNT {
        measure(|| drop(black_box(codec::encode_batch(LOG_TIME, LEADER, black_box(&commands)))));
    }
    ENTRY_COUNT * COMMANDS_PER_ENTRY
}

/// Decodes a batch, as every node does before applying an entry.
pub(super) fn decode_batch() -> u64 {
    let bytes = codec::encode_batch(LOG_TIME, LEADER, &encoded_commands());
    for _ in 0..ENTRY_COUNT {
        let batch = measure(|| black_box(codec::decode_batch(black_box(&bytes))));
        assert_eq!(batch.map(|batch| batch.commands.len() as u64), Ok(COMMANDS_PER_ENTRY));
    }
    ENTRY_COUNT * COMMANDS_PER_ENTRY
}
