//! Benchmarks for forwarding commands to the leader and returning their outcomes.

use bytes::Bytes;
use leasehold_consensus::bench_support::{FollowerHarness, LeaderHarness};
use leasehold_state_machine::Outcome;

use super::log::{LogDriver, granted_tokens, try_lock_op, unlock_op};
use super::measure;
use super::proposer::{COMMAND_COUNT, sample_commands};

const MESSAGE_COUNT: u64 = 32;

/// Returns the outcomes of the commands: half grants, half releases.
fn sample_outcomes() -> Vec<Outcome> {
    let mut log = LogDriver::new();
    let locked =
        log.apply((0..COMMAND_COUNT / 2).map(|client_id| try_lock_op(client_id, 1, 30_000)).collect()).outcomes;
    let unlocks = (0..).zip(granted_tokens(&locked)).map(|(client_id, token)| unlock_op(client_id, token)).collect();
    let unlocked = log.apply(unlocks).outcomes;
    locked.into_iter().zip(unlocked).flat_map(|(locked, unlocked)| [locked, unlocked]).collect()
}

/// Passes messages between a follower and the leader. `counted_step` selects which of the four steps is counted.
fn round_trip(counted_step: usize) -> u64 {
    let (mut follower, mut leader) = (FollowerHarness::new(), LeaderHarness::new());
    let (commands, outcomes): (Vec<Bytes>, _) = (sample_commands(), sample_outcomes());
    for _ in 0..MESSAGE_COUNT {
        follower.enqueue(&commands);
        let message = measure_if(counted_step == 0, || follower.encode_request());
        measure_if(counted_step == 1, || leader.handle_request(message));
        leader.complete(outcomes.clone());
        let response = measure_if(counted_step == 2, || leader.encode_response());
        measure_if(counted_step == 3, || follower.handle_response(response));
        assert_eq!(follower.take_outcomes(), outcomes);
    }
    MESSAGE_COUNT * COMMAND_COUNT
}

fn measure_if<T>(is_counted: bool, work: impl FnOnce() -> T) -> T {
    if is_counted { measure(work) } else { work() }
}

/// The follower packs commands into a message and encodes it.
pub(super) fn send_request() -> u64 {
    round_trip(0)
}

/// The leader decodes and checks the commands, and queues them for the proposer.
pub(super) fn receive_request() -> u64 {
    round_trip(1)
}

/// The leader packs outcomes into a message and encodes it.
pub(super) fn send_response() -> u64 {
    round_trip(2)
}

/// The follower decodes the outcomes and delivers them to the waiting calls.
pub(super) fn receive_response() -> u64 {
    round_trip(3)
}
