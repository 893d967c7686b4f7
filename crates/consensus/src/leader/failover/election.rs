//! A follower's part in replacing the leader: when it campaigns, whom it supports, and how it counts a challenge.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::raft::{VoteRequest, VoteResponse};

use super::view::View;
use crate::leader::assessment::is_quorum;
use crate::types::term::Term;
use crate::types::{LogId, RaftId, TypeConfig, Vote};

/// The length of each follower's turn: enough for an election on a busy machine, including syncing two votes to disk. A
/// slower election may overlap with the next follower's turn.
const TURN: Duration = Duration::from_millis(40);
/// The offsets within its turn at which a follower campaigns. The other followers may detect the exit slightly later
/// and reject the first pre-vote, which is harmless.
const OFFSETS: [Duration; 2] = [Duration::from_millis(3), Duration::from_millis(15)];
/// The part of the round trip that `TURN` and `OFFSETS` already cover. Only the excess lengthens a turn. Probes take a
/// few ms on any busy machine, and counting that time would delay every failover by 4 ms.
const ROUND_TRIP_ALLOWANCE: Duration = Duration::from_millis(10);
/// After this many turns per follower, the normal election timeout takes over.
const ROUNDS_MAX: u32 = 6;
/// The maximum number of unapplied entries with which a follower campaigns at once.
pub(super) const APPLY_LAG_MAX: u64 = 1_000;

/// Returns the times from now at which this node campaigns to succeed `old_leader`.
///
/// All followers lose the leader at the same moment. If two campaigned concurrently, they could split the vote and have
/// to wait for an election timeout after all, so they take turns in the order of their ids.
pub(super) fn campaign_times(view: &View<'_>, old_leader: RaftId) -> Vec<Duration> {
    // A new leader accepts no commands until it has applied its log, so a follower that is far behind in that would
    // lengthen the outage. It waits only for a while, because it may have the only log that can win.
    let is_early = view.void_time.unwrap_or_default() < view.limits.head_start_of_current_followers();
    if is_early && view.apply_lag > APPLY_LAG_MAX || view.disk().must_abstain() {
        return Vec::new();
    }
    // A turn must fit two pre-votes and a vote. Starting the second pre-vote any earlier would cancel the first.
    let round_trip = view.round_trip.saturating_sub(ROUND_TRIP_ALLOWANCE);
    let turn = TURN + 3 * round_trip;
    let offsets = [OFFSETS[0], OFFSETS[1] + round_trip * 5 / 4];
    invariant!(offsets[1] + round_trip < turn, "a follower's last pre-vote ends within its turn");
    let followers: BTreeSet<_> = view.voter_sets.iter().flatten().filter(|id| **id != old_leader).collect();
    let turns = (0..ROUNDS_MAX).flat_map(|_| &followers).zip(0..).filter(|(id, _)| ***id == view.id);
    turns.flat_map(|(_, number)| offsets.map(|offset| turn * number + offset)).collect()
}

/// Returns whether this node holds back openraft's own pre-votes, and so starts no election.
///
/// openraft keeps a revoked leader lease revoked for the rest of the term. A follower that once voided the lease would
/// therefore campaign at every election timeout under a leader that has long recovered.
pub(super) fn delays_campaign(view: &View<'_>) -> bool {
    let election_timeout = view.timeouts.leader_lease + view.timeouts.election_min;
    let follows_again = view.void_time.is_none() && view.renewal_age.is_some_and(|age| age < election_timeout);
    follows_again || view.disk().must_abstain()
}

/// Returns whether this node supports a candidate's pre-vote. If so, openraft still checks the leader lease and the
/// logs.
///
/// Consider two of five nodes that can send, but whose ports are closed. They receive no heartbeats, so they campaign
/// all the time, and would win every election in turn although neither can serve. A candidate that this node does not
/// reach therefore waits while the nodes that it does reach could elect another. The wait is limited, because that
/// candidate may have the only log that can win.
pub(super) fn supports(view: &View<'_>, candidate: RaftId) -> bool {
    let has_leader_lease = view.renewal_age.is_some_and(|age| age < view.timeouts.leader_lease);
    let mut others = view.own.reachable_peers.clone();
    others.retain(|id| Some(*id) != view.leader);
    others.insert(view.id);
    let time_without_leader = view.leader_contact_age.unwrap_or(Duration::MAX).max(view.void_time.unwrap_or_default());
    let has_alternative =
        time_without_leader < view.limits.head_start_of_reachable_candidates() && is_quorum(&view.voter_sets, &others);
    !has_leader_lease && !view.disk().must_abstain() && (view.reaches(candidate) || !has_alternative)
}

/// A pre-vote that a follower holds while the leader keeps appending. In openraft's own, every append cancels the
/// round.
pub(super) struct Challenge {
    voter_sets: Vec<BTreeSet<RaftId>>,
    supporters: BTreeSet<RaftId>,
}

impl Challenge {
    /// On the wire, a challenge is a pre-vote with this term. No voter stores the term of a pre-vote. A lower one would
    /// be rejected by a voter that once campaigned in vain.
    const TERM: Term = Term(u64::MAX);

    pub(super) fn new(challenger: RaftId, voter_sets: Vec<BTreeSet<RaftId>>) -> Self {
        Self { voter_sets, supporters: BTreeSet::from([challenger]) }
    }

    pub(super) fn request(challenger: RaftId, last_log_id: Option<LogId>) -> VoteRequest<TypeConfig> {
        VoteRequest::new(Vote::new(Self::TERM, challenger), last_log_id)
    }

    /// If a pre-vote is a challenge, keeps the voter from comparing the lengths of the logs.
    ///
    /// At distant sites, the leader appends several entries per round trip, so the voter's log is nearly always longer
    /// than the one in the request, and no challenge would ever succeed. [`Self::record`] compares the logs instead.
    pub(super) fn ignore_log_length(request: &mut VoteRequest<TypeConfig>) {
        if request.vote.leader_id.term == Self::TERM {
            request.last_log_id = request.last_log_id.map(|last| LogId { index: u64::MAX, ..last });
        }
    }

    /// Counts a response. `own_last` is the challenger's last entry now that the response has arrived. The leader may
    /// still get ahead before the real election, but the new term then stops it, and the next election succeeds.
    ///
    /// Only a voter that the challenger reaches counts. A pre-vote is small enough to pass a wrong MTU, so such voters
    /// would elect one leader after another that can commit no more than the last.
    pub(super) fn record(
        &mut self,
        voter: RaftId,
        response: &VoteResponse<TypeConfig>,
        own_last: Option<LogId>,
        is_reached: bool,
    ) {
        if response.vote_granted && response.last_log_id <= own_last && is_reached {
            self.supporters.insert(voter);
        }
    }

    /// Returns whether a majority can do without the leader, so that a real election is worth its new term.
    pub(super) fn has_succeeded(&self) -> bool {
        is_quorum(&self.voter_sets, &self.supporters)
    }
}
