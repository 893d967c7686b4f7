//! Every threshold for a disk, each with its reason.
//!
//! There are several, because a false alarm does different harm in each place:
//!
//! | The current sync has run for | Consequence | Harm of a false alarm |
//! | --- | --- | --- |
//! | 1.5 s, or 5 s on a slow disk | Health does not count on the node | A rejected stop or removal |
//! | 1.5 s, and twice the previous sync | The node abstains from pre-votes | A later election |
//! | 5 s | The node is not ready, and a follower's clients move | Reconnections |
//! | 5 s, and 16 syncs of the other voters | A leader resigns | An election |
//! | 60 s in which the others could serve | The node exits | A restart |
//!
//! A node syncs at least once per second even while the cluster is idle, so both of its figures are always current.

use std::time::Duration;

use super::limits::Limits;
use crate::raft::progress::Progress;

/// From a resignation until the next grant, 13 to 15 syncs pass. About half of them store the votes, which is the part
/// that `raft::vote_pacing` waits for.
const SYNCS_PER_ELECTION: u32 = 16;

/// What a node has reported about its disk.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Disk {
    /// How long the current sync has been running.
    stall: Duration,
    /// How long the previous sync took.
    last_sync: Duration,
    limits: Limits,
}

impl Disk {
    pub(crate) fn of(report: &Progress, limits: Limits) -> Self {
        Self { stall: report.disk_stall, last_sync: report.last_sync, limits }
    }

    fn longest_sync(self) -> Duration {
        self.stall.max(self.last_sync)
    }

    /// Returns after how long health considers this node's disk or log hung. A disk whose previous sync took seconds is
    /// expected to do so again. Without the higher limit, it would alternate between slow and hung during every sync.
    pub(crate) fn hung_after(self) -> Duration {
        let Limits { failed, sustained, .. } = self.limits;
        if (failed..sustained).contains(&self.last_sync) { sustained } else { failed }
    }

    /// Returns whether the node no longer counts towards a quorum that commits. The previous sync counts too: a disk
    /// that has just completed one sync after a long pause has not yet shown that it works.
    pub(crate) fn is_hung(self) -> bool {
        self.longest_sync() >= self.hung_after()
    }

    /// Returns whether the disk takes seconds per sync, but still completes them. This threshold does not grow with the
    /// round trip, or distant sites would hide a slow disk.
    pub(crate) fn is_slow(self) -> bool {
        (self.limits.failed - self.limits.distance..self.hung_after()).contains(&self.longest_sync())
    }

    /// Returns whether the node stays out of pre-votes. It could not store the vote that follows, so its support would
    /// start an election that cannot finish, and depose a leader for nothing.
    ///
    /// The comparison with the previous sync keeps a disk that is merely slow in the elections. Otherwise a cluster in
    /// which every sync takes 2 s would abstain for a part of each, and could hardly replace a dead leader.
    pub(super) fn must_abstain(self) -> bool {
        self.stall >= self.limits.failed.max(2 * self.last_sync)
    }

    /// Returns whether the current sync has outlasted any pause that a working disk has. The node is then not ready. A
    /// follower sends its clients to another node, and a leader considers resigning.
    pub(crate) fn has_lasting_stall(self) -> bool {
        self.stall >= Self::lasting_stall(self.limits)
    }

    pub(super) fn lasting_stall(limits: Limits) -> Duration {
        limits.sustained
    }

    /// Returns whether an election on this disk would take no longer than the leader's sync has already been running.
    ///
    /// If throttled storage under all nodes takes 2 s per sync, one sync of 6 s on the leader delays nothing, because
    /// its followers are a quorum. An election would stop all grants for half a minute, and end in a leader with the
    /// same storage. On healthy disks an election is nearly free, and this holds long before the leader's 5 s have
    /// passed.
    ///
    /// The same storage does qualify in the end: at 1 s per sync, once the leader's has been running for 16 s.
    pub(super) fn is_clearly_faster_than(self, leader: Self) -> bool {
        self.longest_sync() * SYNCS_PER_ELECTION <= leader.stall
    }

    /// A leader that resigns over its disk must choose one of the voters that justified it.
    pub(super) fn suits_successor_of(self, leader: Self) -> bool {
        !leader.has_lasting_stall() || self.is_clearly_faster_than(leader)
    }

    /// Returns whether the disk may be the reason why this leader is being replaced. If its quorum needs that disk, the
    /// followers do that after 1.5 s, long before it would resign, and it must back off in that case too.
    pub(super) fn impairs_leader(self) -> bool {
        self.stall >= self.limits.failed
    }

    /// Returns how long the next sync will probably take. A lasting stall that has ended predicts nothing, and would
    /// make the next election wait for minutes.
    pub(super) fn expected_sync(self) -> Option<Duration> {
        Some(self.last_sync).filter(|time| *time < Self::lasting_stall(self.limits))
    }

    /// Returns after how long a node with a hung disk exits, so that its supervisor notices (M124).
    pub(super) fn exit_after(limits: Limits) -> Duration {
        limits.fatal
    }
}
