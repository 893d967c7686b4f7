//! A node's information about the cluster at the moment of a decision.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::disk::Disk;
use super::limits::Limits;
use crate::leader::assessment::{Voters, is_quorum};
use crate::raft::progress::{Evidence, Progress};
use crate::transport::links::Links;
use crate::types::RaftId;

pub(super) struct View<'a> {
    /// The monotonic time.
    pub(super) now: Duration,
    pub(super) id: RaftId,
    /// The leader according to this node's vote, even if it is silent.
    pub(super) leader: Option<RaftId>,
    /// The current term, if this node is the leader and has a quorum.
    pub(super) led_term: Option<u64>,
    /// Whether this node is the leader, but no quorum has responded to it for 0.8 s.
    pub(super) has_lost_quorum: bool,
    /// There are two sets during a membership change.
    pub(super) voter_sets: Vec<BTreeSet<RaftId>>,
    pub(super) own: Progress,
    /// The peers that have reported recently.
    pub(super) peers: BTreeMap<RaftId, Evidence>,
    /// The index of this node's last entry.
    pub(super) last_index: Option<u64>,
    /// A voter below this index is lagging.
    pub(super) catch_up_index: u64,
    /// The number of committed entries that this node has not applied yet.
    pub(super) apply_lag: u64,
    /// The time since the last message from a leader, if there has been one.
    pub(super) leader_contact_age: Option<Duration>,
    /// For how long the leader lease has been void, if it is.
    pub(super) void_time: Option<Duration>,
    /// The time since the last append that renewed a leader lease which this node had revoked. openraft does not record
    /// such a renewal.
    pub(super) renewal_age: Option<Duration>,
    /// This node's leader priority, or `None` after a manual transfer.
    pub(super) priority: Option<u32>,
    /// The peers' priorities.
    pub(super) links: &'a Links,
    pub(super) round_trip: Duration,
    pub(super) limits: Limits,
    pub(super) timeouts: RaftTimeouts,
}

/// openraft's timeouts, as lengthened for the round trip.
#[derive(Debug, Clone, Copy)]
pub(super) struct RaftTimeouts {
    pub(super) heartbeat: Duration,
    pub(super) leader_lease: Duration,
    /// The shortest time after the end of the leader lease at which a follower campaigns.
    pub(super) election_min: Duration,
}

impl View<'_> {
    pub(super) fn disk(&self) -> Disk {
        Disk::of(&self.own, self.limits)
    }

    pub(super) fn reaches(&self, peer: RaftId) -> bool {
        self.own.reachable_peers.contains(&peer)
    }

    /// Returns whether a quorum reports that it does not reach this node. A peer without a recent report does not
    /// count, so a leader that is merely cut off from everyone is not unreachable in this sense: it has no quorum.
    pub(super) fn is_unreachable(&self) -> bool {
        let cut_off = self.peers.iter().filter(|(_, peer)| !peer.report.reachable_peers.contains(&self.id));
        is_quorum(&self.voter_sets, &cut_off.map(|(id, _)| *id).collect())
    }

    /// Returns whether the other voters could serve without this node: a quorum of them stores entries, has the whole
    /// log, and is fully connected. A wrong no leaves the cluster as it is, so missing reports mean no.
    pub(super) fn can_others_serve(&self) -> bool {
        self.can_others_serve_on(|_| true)
    }

    /// Like [`Self::can_others_serve`], but counts only the voters with a suitable disk.
    pub(super) fn can_others_serve_on(&self, is_suitable: impl Fn(Disk) -> bool) -> bool {
        invariant!(!self.peers.contains_key(&self.id), "a node is not among its own peers");
        let others = Voters::assess(self.voter_sets.clone(), self.peers.clone(), self.catch_up_index, self.limits);
        others.spare(|_, voter| voter.can_commit() && is_suitable(Disk::of(&voter.report, self.limits))).is_some()
    }

    /// Returns how long the next sync of each responding voter will probably take. An election waits for that (M70).
    pub(super) fn expected_syncs(&self) -> Vec<Duration> {
        let peers = self.peers.iter().filter(|(id, _)| self.voter_sets.iter().any(|voters| voters.contains(id)));
        let reports = peers.map(|(_, peer)| &peer.report).chain([&self.own]);
        reports.filter_map(|report| Disk::of(report, self.limits).expected_sync()).collect()
    }
}
