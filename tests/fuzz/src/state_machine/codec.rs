//! Fuzzes the decoders for batches, commands and outcomes. Any input that decodes must survive a round trip.

use leasehold_state_machine::codec;

use super::apply;

pub fn run(data: &[u8]) -> bool {
    let batch = codec::decode_batch(data);
    if let Ok(batch) = &batch {
        let commands: Vec<_> = batch.commands.iter().map(codec::encode_command).collect();
        let bytes = codec::encode_batch(batch.time, batch.stamped_by, &commands);
        assert_eq!(codec::decode_batch(&bytes).as_ref(), Ok(batch));
    }
    let command = codec::decode_command(data);
    if let Ok(command) = &command {
        assert_eq!(codec::decode_command(&codec::encode_command(command)).as_ref(), Ok(command));
        assert!(command.operation.required_level() >= 1);
    }
    let outcome = codec::decode_outcome(data);
    if let Ok(outcome) = &outcome {
        assert_eq!(codec::decode_outcome(&codec::encode_outcome(outcome)).as_ref(), Ok(outcome));
    }
    batch.is_ok() || command.is_ok() || outcome.is_ok()
}

pub fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for entry in apply::seed_entries() {
        let commands: Vec<_> = entry.batch.commands.iter().map(codec::encode_command).collect();
        seeds.push(codec::encode_batch(entry.batch.time, entry.batch.stamped_by, &commands).to_vec());
        seeds.extend(commands.iter().map(|bytes| bytes.to_vec()));
        seeds.extend(entry.effects.outcomes.iter().map(codec::encode_outcome));
    }
    seeds
}
