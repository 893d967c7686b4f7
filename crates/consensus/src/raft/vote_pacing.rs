//! Gives an election the time that the voters' disks need.
//!
//! Every vote is synced before it counts. If that outlasts the election timeout, each candidate starts the next election
//! before the previous one can finish, and a cluster that commits reliably never replaces its leader. Longer timeouts
//! would also slow down heartbeats, so a node instead sends no pre-vote while its last election may still succeed.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::types::histogram::now;

/// The voter stores the vote, and then the new leader and the voter each store that it has won. Each of these writes
/// the log and its marker, and may wait for a write in progress.
const WRITES_PER_ELECTION: u32 = 8;
/// A follower finishes the write in progress, and then writes the entries that arrived during it.
const WRITES_PER_CATCH_UP: u32 = 2;

#[derive(Debug, Default)]
pub(crate) struct VotePacing(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    write_time: Duration,
    last_vote_at: Option<Instant>,
}

impl VotePacing {
    /// `write_times` has the duration of the last write of each voter that responds, out of `voter_count`.
    pub(crate) fn update(&self, mut write_times: Vec<Duration>, voter_count: usize) {
        write_times.sort_unstable();
        self.0.lock().write_time = write_times.get(voter_count / 2).or(write_times.last()).copied().unwrap_or_default();
    }

    /// Call this when this node requests or grants a vote.
    pub(crate) fn record_vote(&self) {
        self.0.lock().last_vote_at = Some(now());
    }

    /// Returns how long the disks of the fastest majority may take for an election.
    pub(crate) fn disk_time(&self) -> Duration {
        self.0.lock().write_time * WRITES_PER_ELECTION
    }

    /// Returns how long those disks may take to store the entries that the leader has already sent.
    pub(crate) fn catch_up_time(&self) -> Duration {
        self.0.lock().write_time * WRITES_PER_CATCH_UP
    }

    pub(crate) fn is_election_running(&self) -> bool {
        let disk_time = self.disk_time();
        self.0.lock().last_vote_at.is_some_and(|at| at.elapsed() < disk_time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn election_waits_only_for_disks_that_a_majority_needs() {
        let ms = Duration::from_millis;
        for (write_times, voter_count, disk_time) in [(&[900, 1, 2][..], 3, 16), (&[900, 1], 3, 7_200), (&[5], 5, 40)] {
            let pacing = VotePacing::default();
            pacing.update(write_times.iter().copied().map(ms).collect(), voter_count);
            assert!(!pacing.is_election_running());
            pacing.record_vote();
            tokio::time::advance(ms(disk_time - 1)).await;
            assert!(pacing.is_election_running(), "{write_times:?}");
            tokio::time::advance(ms(1)).await;
            assert!(!pacing.is_election_running(), "{write_times:?}");
        }
    }
}
