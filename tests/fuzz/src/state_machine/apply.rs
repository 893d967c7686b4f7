//! Fuzzes `apply` with entries that are either decoded or generated from the input.

use bytes::Bytes;
use leasehold_state_machine::{ApplyEffects, Batch, Bounds, EventKind, LeaderStamp, codec};

use super::generate::{self, CommandHistory};
use super::invariants::CheckedMachine;
use crate::choices::Choices;

/// Maximum number of entries per input.
const ENTRIES_MAX: usize = 24;
const SEED_LOG_COUNT: u8 = 6;

/// An entry of a generated log, with the effects of applying it.
pub struct AppliedEntry {
    pub batch: Batch,
    pub effects: ApplyEffects,
}

/// Applies encoded log entries, each preceded by a two-byte length.
pub fn fuzz_encoded_log(data: &[u8]) -> bool {
    let mut checked = CheckedMachine::new(Bounds::default());
    let mut choices = Choices::new(data);
    let mut is_decoded = false;
    for _ in 0..ENTRIES_MAX {
        if choices.is_empty() {
            break;
        }
        let length = usize::from(u16::from_le_bytes([choices.next_byte(), choices.next_byte()]));
        let Ok(batch) = codec::decode_batch(choices.take(length)) else { continue };
        is_decoded = true;
        checked.apply(batch.stamped_by, &batch);
    }
    is_decoded
}

pub fn encoded_log_seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for log in seed_logs() {
        let mut seed = Vec::new();
        for entry in generate_and_apply(&log) {
            let commands: Vec<Bytes> = entry.batch.commands.iter().map(codec::encode_command).collect();
            let bytes = codec::encode_batch(entry.batch.time, entry.batch.stamped_by, &commands);
            let length = u16::try_from(bytes.len()).expect("generated batches are short");
            seed.extend_from_slice(&length.to_le_bytes());
            seed.extend_from_slice(&bytes);
        }
        seeds.push(seed);
    }
    seeds
}

/// Applies entries generated from the input; see [`generate`].
pub fn fuzz_generated_log(data: &[u8]) -> bool {
    !generate_and_apply(data).is_empty()
}

pub fn generated_log_seeds() -> Vec<Vec<u8>> {
    seed_logs()
}

/// Returns the entries of all seed logs.
pub fn seed_entries() -> Vec<AppliedEntry> {
    seed_logs().iter().flat_map(|log| generate_and_apply(log)).collect()
}

/// Generates a log from `data` and applies it, checking the invariants after each entry.
pub fn generate_and_apply(data: &[u8]) -> Vec<AppliedEntry> {
    let mut choices = Choices::new(data);
    let bounds = generate_bounds(&mut choices);
    let mut checked = CheckedMachine::new(bounds);
    let mut history = CommandHistory::default();
    let mut entries = Vec::new();
    let mut term = 1;
    let bootstrap = generate::bootstrap_batch(&mut choices);
    let effects = checked.apply(bootstrap.stamped_by, &bootstrap);
    entries.push(AppliedEntry { batch: bootstrap, effects });
    while !choices.is_empty() && entries.len() < ENTRIES_MAX {
        if choices.one_in(32) {
            term += 1;
        }
        let batch = generate::next_batch(&mut choices, &mut history, checked.machine.now(), term);
        let effects = checked.apply(LeaderStamp { term, node: 1 }, &batch);
        for event in &effects.events {
            if let EventKind::Granted { grant, .. } = &event.kind {
                history.record_grant(&event.namespace, grant);
            }
        }
        entries.push(AppliedEntry { batch, effects });
    }
    entries
}

fn generate_bounds(choices: &mut Choices<'_>) -> Bounds {
    if !choices.one_in(4) {
        return Bounds::default();
    }
    Bounds {
        expiries_per_entry_max: 1 + usize::from(choices.byte_below(3)),
        command_entry_expiries_max: 2,
        expiries_per_command: 1,
        side_effects_per_entry_max: 2,
        expiry_checks_per_lock_max: 2,
        pruned_requests_per_command_max: 4,
        instances_max: 1 + usize::from(choices.byte_below(3)),
        requests_max: 1 + usize::from(choices.byte_below(8)),
        leases_max: 6,
        end_records_max: 1 + usize::from(choices.byte_below(3)),
        limited_namespaces_max: 1,
        lock_delays_max: 1 + usize::from(choices.byte_below(3)),
        reservations_max: 2,
        tracked_locks_max: 3,
        tracked_per_prefix_max: 2,
        tracked_locks_per_namespace_max: 1,
        delegated_locks_max: 2,
        latches_max: 2,
        access_entries_max: 2,
    }
}

/// Returns deterministic pseudorandom inputs for the generator.
fn seed_logs() -> Vec<Vec<u8>> {
    let log = |seed: u8| {
        let mut state = 0x9e37_79b9_7f4a_7c15_u64.wrapping_mul(u64::from(seed) + 1);
        let mut bytes = Vec::with_capacity(800);
        for _ in 0..100 {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            bytes.extend_from_slice(&state.to_le_bytes());
        }
        bytes
    };
    (0..SEED_LOG_COUNT).map(log).collect()
}
