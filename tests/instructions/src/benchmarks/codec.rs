//! Benchmarks for encoding commands into an entry and decoding them.

use std::hint::black_box;

use bytes::Bytes;
use leasehold_state_machine::{Command, FencingToken, LogTime, codec};

use super::counted;
use super::log::{LEADER, command, encode_operation, lock, unlock};

const ENTRIES: u64 = 16;
const COMMANDS_PER_ENTRY: u64 = 256;
const LOG_TIME: LogTime = LogTime(123_456);
const TTL_MS: u64 = 30_000;

/// Returns equal numbers of acquires and releases.
fn commands() -> Vec<Command> {
    let make_command = |client_id| match client_id % 2 {
        0 => command(LOG_TIME, lock(client_id, 1_000 + client_id, TTL_MS)),
        _ => command(LOG_TIME, unlock(client_id, FencingToken((1 << 50) + client_id))),
    };
    (0..COMMANDS_PER_ENTRY).map(make_command).collect()
}

fn encoded_commands() -> Vec<Bytes> {
    commands().into_iter().map(|command| encode_operation(command.operation)).collect()
}

/// Encodes commands, as the node that receives a request does.
pub(super) fn encode_command() -> u64 {
    let commands = commands();
    for _ in 0..ENTRIES {
        counted(|| commands.iter().for_each(|command| drop(black_box(codec::encode_command(black_box(command))))));
    }
    ENTRIES * COMMANDS_PER_ENTRY
}

/// Encodes a batch, as the leader does.
pub(super) fn encode_batch() -> u64 {
    let commands = encoded_commands();
    for _ in 0..ENTRIES {
        counted(|| drop(black_box(codec::encode_batch(LOG_TIME, LEADER, black_box(&commands)))));
    }
    ENTRIES * COMMANDS_PER_ENTRY
}

/// Decodes a batch, as every node does before applying an entry.
pub(super) fn decode_batch() -> u64 {
    let bytes = codec::encode_batch(LOG_TIME, LEADER, &encoded_commands());
    for _ in 0..ENTRIES {
        let batch = counted(|| black_box(codec::decode_batch(black_box(&bytes))));
        assert_eq!(batch.map(|batch| batch.commands.len() as u64), Ok(COMMANDS_PER_ENTRY));
    }
    ENTRIES * COMMANDS_PER_ENTRY
}
