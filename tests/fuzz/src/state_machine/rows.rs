//! Fuzzes the rows stored in checkpoints and snapshots. Rows must either be rejected or restore a machine that survives
//! a round trip and can apply entries.

use std::collections::BTreeMap;

use leasehold_state_machine::{
    Batch, EntryId, FencingToken, HEADER_KEY, LeaderStamp, LogTime, RestoreError, StateMachine, codec, decode_header,
};

use super::apply;
use crate::choices::Choices;

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// The input is a sequence of rows: key length (one byte), value length (two bytes), key, value.
pub fn run(data: &[u8]) -> bool {
    let mut choices = Choices::new(data);
    let mut rows = Rows::new();
    while !choices.is_empty() {
        let (key, value) = (
            usize::from(choices.next_byte()),
            usize::from(u16::from_le_bytes([choices.next_byte(), choices.next_byte()])),
        );
        let key = choices.take(key).to_vec();
        rows.insert(key, choices.take(value).to_vec());
    }
    if let Some(header) = rows.get(HEADER_KEY) {
        // Nodes decode the header on its own to check whether they can read the rest.
        let _ = decode_header(header);
    }
    let Some(mut machine) = restore_machine(&mut rows) else { return false };
    assert_eq!(machine.to_rows(), rows.clone().into_iter().collect::<Vec<_>>(), "round trip changed the rows");
    let expected = machine.state_hash();
    let mut restored = StateMachine::from_rows(rows).expect("rows should restore");
    assert_eq!(restored.state_hash(), expected);
    expire_all(machine);
    true
}

/// Restores a machine from `rows`, fixing up the state hash if necessary. Otherwise, the hash check would reject
/// mutated rows.
fn restore_machine(rows: &mut Rows) -> Option<StateMachine> {
    match StateMachine::from_rows(rows.clone()) {
        Ok(machine) => Some(machine),
        Err(RestoreError::HashMismatch { computed, recorded }) => {
            // The hash is the last fixed field of the header row, and may be followed by a tail.
            let header = rows.get_mut(HEADER_KEY)?;
            let (old, new) = (codec::encode(&recorded), codec::encode(&computed));
            let (old, new) = (&old[1..], &new[1..]);
            let start = header.windows(old.len()).rposition(|window| window == old)?;
            header.splice(start..start + old.len(), new.iter().copied());
            StateMachine::from_rows(rows.clone()).ok()
        }
        Err(_) => None,
    }
}

/// Advances log time past the machine's deadlines, then checks that its rows still restore.
fn expire_all(mut machine: StateMachine) {
    let Some(index) = machine.last_applied().map_or(0, |entry| entry.index).checked_add(1) else { return };
    let leader = LeaderStamp { term: 1, node: 1 };
    for index in index..index.saturating_add(8) {
        let Some(deadline) = machine.earliest_deadline() else { break };
        let batch = Batch { time: LogTime(deadline.0.saturating_add(1)), stamped_by: leader, commands: Vec::new() };
        machine.apply(EntryId { leader, index }, &batch);
    }
    let rows = machine.to_rows();
    let mut restored = StateMachine::from_rows(rows).expect("live rows should restore");
    assert_eq!(restored.state_hash(), machine.state_hash());
    let _ = machine.check_token("n", "a", FencingToken(1));
}

pub fn seeds() -> Vec<Vec<u8>> {
    seed_machines().into_iter().map(|mut machine| encode_rows(machine.to_rows())).collect()
}

/// Returns the states that result from applying prefixes of the generated seed logs.
pub fn seed_machines() -> Vec<StateMachine> {
    let mut seed_machines = Vec::new();
    for log in apply::generated_log_seeds() {
        for length in [100, 300, 800] {
            let mut machine = StateMachine::new();
            for (index, entry) in apply::generate_and_apply(&log[..length]).iter().enumerate() {
                let id = EntryId { leader: entry.batch.stamped_by, index: index as u64 + 1 };
                machine.apply(id, &entry.batch);
            }
            seed_machines.push(machine);
        }
    }
    seed_machines
}

fn encode_rows(rows: Vec<(Vec<u8>, Vec<u8>)>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (key, value) in rows {
        bytes.push(u8::try_from(key.len()).expect("generated keys are short"));
        bytes.extend_from_slice(&u16::try_from(value.len()).expect("rows are short").to_le_bytes());
        bytes.extend_from_slice(&key);
        bytes.extend_from_slice(&value);
    }
    bytes
}
