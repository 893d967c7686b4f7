//! Fuzz targets for the state machine: the decoders for commands, outcomes, rows, records and snapshots, and `apply`.

mod apply;
mod codec;
mod files;
mod generate;
mod holds;
mod invariants;
mod rows;

use leasehold_state_machine::{Batch, Command, LeaderStamp, Outcome};

use crate::replay::FuzzTarget;

pub const TARGETS: &[FuzzTarget] = &[
    ("codec", codec::run, codec::seeds),
    ("apply_bytes", apply::fuzz_encoded_log, apply::encoded_log_seeds),
    ("apply_drawn", apply::fuzz_generated_log, apply::generated_log_seeds),
    ("rows", rows::run, rows::seeds),
    ("records", files::fuzz_record_file, files::record_seeds),
    ("snapshots", files::fuzz_snapshot, files::snapshot_seeds),
];

/// A line of `leasehold debug log`. A `serde_json::Value` cannot be used because it cannot hold 128-bit session ids.
#[derive(serde::Serialize)]
struct DumpLine {
    index: usize,
    term: u64,
    leader: u64,
    kind: &'static str,
    at: u64,
    stamped: LeaderStamp,
    committed: bool,
    commands: Vec<Command>,
    outcomes: Vec<Outcome>,
    now: u64,
    hash: &'static str,
}

/// Returns entries of the seed logs in the format of `leasehold debug log`.
pub fn dump_lines() -> Vec<Vec<u8>> {
    let line = |(index, entry): (usize, apply::AppliedEntry)| {
        let Batch { time, stamped_by, commands } = entry.batch;
        let line = DumpLine {
            index,
            term: stamped_by.term,
            leader: stamped_by.node,
            kind: "normal",
            at: time.0,
            stamped: stamped_by,
            committed: true,
            commands,
            outcomes: entry.effects.outcomes,
            now: time.0,
            hash: "00",
        };
        serde_json::to_vec(&line).expect("our own types serialize")
    };
    apply::seed_entries().into_iter().enumerate().step_by(8).map(line).collect()
}
