//! Benchmarks for forwarding commands to the leader and returning their outcomes.

use bytes::Bytes;
use leasehold_consensus::counted::{FollowerHarness, LeaderHarness};
use leasehold_state_machine::Outcome;

use super::counted;
use super::log::{AppliedLog, granted_tokens, lock, unlock};
use super::proposer::{COMMANDS, commands};

const MESSAGES: u64 = 32;

/// Returns the outcomes of the commands: half grants, half releases.
fn outcomes() -> Vec<Outcome> {
    let mut log = AppliedLog::new();
    let locked = log.apply((0..COMMANDS / 2).map(|client_id| lock(client_id, 1, 30_000)).collect()).outcomes;
    let unlocks = (0..).zip(granted_tokens(&locked)).map(|(client_id, token)| unlock(client_id, token)).collect();
    let unlocked = log.apply(unlocks).outcomes;
    locked.into_iter().zip(unlocked).flat_map(|(locked, unlocked)| [locked, unlocked]).collect()
}

/// Passes messages between a follower and the leader. `counted_step` selects which of the four steps is counted.
fn round_trip(counted_step: usize) -> u64 {
    let (mut follower, mut leader) = (FollowerHarness::new(), LeaderHarness::new());
    let (commands, outcomes): (Vec<Bytes>, _) = (commands(), outcomes());
    for _ in 0..MESSAGES {
        follower.enqueue(&commands);
        let message = step(counted_step == 0, || follower.encode_request());
        step(counted_step == 1, || leader.receive(message));
        leader.complete(outcomes.clone());
        let response = step(counted_step == 2, || leader.encode_response());
        step(counted_step == 3, || follower.handle_response(response));
        assert_eq!(follower.take_outcomes(), outcomes);
    }
    MESSAGES * COMMANDS
}

fn step<T>(is_counted: bool, work: impl FnOnce() -> T) -> T {
    if is_counted { counted(work) } else { work() }
}

/// The follower packs commands into a message and encodes it.
pub(super) fn send() -> u64 {
    round_trip(0)
}

/// The leader decodes and checks the commands, and queues them for the proposer.
pub(super) fn receive() -> u64 {
    round_trip(1)
}

/// The leader packs outcomes into a message and encodes it.
pub(super) fn respond() -> u64 {
    round_trip(2)
}

/// The follower decodes the outcomes and delivers them to the waiting calls.
pub(super) fn complete() -> u64 {
    round_trip(3)
}
