//! Safety checks that keep a node from voting or serving when its data cannot be trusted.
//!
//! # When may a restarted node vote?
//!
//! Raft assumes that a node never loses a vote or an entry that it has acknowledged. Wiping or rolling back a data
//! directory breaks that assumption, so a restarted node goes through these steps:
//!
//! 1. If an earlier run left a stop marker in the data directory (`storage::stop_marker`), the node does not start.
//!    After a log conflict, it instead sets its data aside and starts with an empty directory.
//! 2. A node with an empty directory never votes as the old member. It joins under a new Raft id and votes once the
//!    leader has promoted it (`cluster`).
//! 3. Otherwise the node queries the other members for the votes and entries that it acknowledged to them. It rejects
//!    all vote requests, and does not campaign, until every query of this first round has returned, failed or timed
//!    out. An unreachable member can therefore delay voting by one `IDENTIFY_TIMEOUT`, plus the allowance for round
//!    trips.
//! 4. If the node has everything that was reported, it votes, even if some or all members did not respond. It repeats
//!    the query until all members respond or it has a leader, and a later response can still lead to step 5 or 6.
//! 5. If anything is missing, the directory was rolled back. The node does not campaign. It votes only for a candidate
//!    that is newer than the vote it acknowledged, and whose log is at least as up to date as the entries it
//!    acknowledged. This lasts until it has caught up, or until all members have responded, none has the entries, and
//!    there is no leader.
//! 6. A member that has restarted has lost its record of acknowledgements, but not its log. So while any member that
//!    responds has a newer log, the node does not campaign, and votes only for a candidate that is as up to date. This
//!    lasts until it has caught up, or for a bounded time.
//!
//! If no member that has the lost entries responds, or none wins in that time, a rolled-back node votes normally. It
//! can then help to elect a leader that lacks committed entries, and locks can be lost (RULES.md, M77).
//!
//! Independently of these steps, a node never votes for a candidate whose log is known to conflict with the entries
//! that it has applied.
//!
//! # Structure
//!
//! [`IntegrityState::step`] makes every decision. It is synchronous and does no I/O: it takes an [`Event`] and returns
//! [`Action`]s. The [`driver`] turns peer requests and the responses to its queries into events, and executes the
//! actions. Each check has a module:
//!
//! - [`rollback`]: this node has lost votes or entries that it acknowledged. Implements steps 3 to 5.
//! - [`newer_log`]: a running member has a newer log than this restarted node. Implements step 6.
//! - [`log_conflict`]: a leader's log conflicts with entries that this node has applied. The node rejects that leader,
//!   and stops if a majority follows it.
//! - [`divergence`]: nodes have different state hashes after the same log entry. A node stops unless a majority of the
//!   voters confirms its hash.
//! - [`foreign_cluster`]: a node in `--peers` belongs to another cluster. This node grants no new locks, unless its own
//!   cluster includes a majority of `--peers`. If a restored cluster has replaced its own, it stops permanently.

pub(crate) mod divergence;
pub(crate) mod driver;
pub(crate) mod foreign_cluster;
mod log_conflict;
mod newer_log;
mod rollback;
#[cfg(test)]
mod tests;

use self::divergence::{DivergenceCheck, HashReports};
use self::foreign_cluster::{ForeignClusterCheck, PeerScan};
use self::log_conflict::{ConflictingEntry, LeaderReport, LogConflictCheck};
use self::newer_log::NewerLogCheck;
use self::rollback::{AckReports, RollbackCheck};
use crate::storage::stop_marker::StopMarker;
use crate::types::{LeaderId, LogId, RaftId};

/// Something that this node has observed, with all the facts that the decision needs.
#[derive(Debug)]
enum Event<'a> {
    /// A candidate requests a vote or a pre-vote.
    VoteRequested { candidate: LeaderId, last_log_id: Option<LogId> },
    /// A round of [`Query::Acks`] has completed. Some members may not have responded.
    AcksReported(AckReports),
    /// A leader opens a stream of appends or of snapshot chunks.
    StreamOpened { leader: RaftId },
    /// A leader has sent an append, a heartbeat or a snapshot.
    EntriesReceived { leader: LeaderId, conflict: Option<ConflictingEntry> },
    /// A leader has responded to [`Query::Leader`].
    LeaderReported(LeaderReport),
    /// The members have responded to the periodic query for their state hashes.
    HashesReported(&'a HashReports),
    /// The members have responded to [`Query::HashesFrom`].
    MismatchRechecked(&'a HashReports),
    /// A scan for nodes of other clusters has completed.
    PeersScanned(PeerScan<'a>),
    /// A node of cluster `successor` reports that its cluster has replaced cluster `lost`.
    RetireRequested { own_cluster: &'a str, lost: &'a str, successor: &'a str },
}

/// What the driver must do in response to an event.
#[derive(Debug, PartialEq, Eq)]
enum Action {
    /// Reject the peer's request with this message.
    Reject(String),
    /// Allow or forbid this node to start elections.
    AllowCampaign(bool),
    /// Query other nodes, and report their responses as the next event.
    Query(Query),
    /// Write the marker to the data directory, and stop the node with this message. Returned at most once.
    Stop(StopMarker, String),
}

#[derive(Debug, PartialEq, Eq)]
enum Query {
    /// What this node has acknowledged to each of the other members, and their last entries.
    Acks,
    /// The last entry and the followers of the leader that opened the stream.
    Leader,
    /// Each member's state hashes from this log index onward.
    HashesFrom(u64),
}

/// The state of all checks. It starts over when the node's Raft id changes.
#[derive(Debug)]
pub(crate) struct IntegrityState {
    own_id: RaftId,
    rollback: RollbackCheck,
    newer_log: NewerLogCheck,
    log_conflict: LogConflictCheck,
    pub(crate) divergence: DivergenceCheck,
    pub(crate) foreign_cluster: ForeignClusterCheck,
    is_stopping: bool,
}

impl IntegrityState {
    fn new(own_id: RaftId) -> Self {
        let (rollback, newer_log, log_conflict, divergence, foreign_cluster) = Default::default();
        Self { own_id, rollback, newer_log, log_conflict, divergence, foreign_cluster, is_stopping: false }
    }

    fn step(&mut self, event: Event<'_>) -> Vec<Action> {
        let mut actions = match event {
            Event::VoteRequested { candidate, last_log_id } => {
                let is_unsafe = self.rollback.rejects_vote(candidate, last_log_id)
                    || self.newer_log.rejects_vote(last_log_id)
                    || self.log_conflict.recheck(candidate.node_id, last_log_id.map(|last| last.leader_id));
                let message = "vote rejected: this node may have acknowledged entries that the candidate lacks";
                Vec::from_iter(is_unsafe.then(|| Action::Reject(message.to_owned())))
            }
            Event::AcksReported(reports) => self.on_acks(&reports),
            Event::StreamOpened { leader } => self.log_conflict.on_stream_opened(leader),
            Event::EntriesReceived { leader, conflict } => self.log_conflict.on_entries(leader, conflict),
            Event::LeaderReported(report) => self.log_conflict.on_leader_report(self.own_id, &report),
            Event::HashesReported(reports) => self.divergence.on_hashes(self.own_id, reports),
            Event::MismatchRechecked(reports) => self.divergence.on_recheck(self.own_id, reports),
            Event::PeersScanned(scan) => self.foreign_cluster.on_scan(&scan),
            Event::RetireRequested { own_cluster, lost, successor } => {
                let is_replaced = own_cluster == lost && lost != successor;
                let message = is_replaced.then(|| foreign_cluster::replaced_message(lost, successor));
                Vec::from_iter(message.map(|message| Action::Stop(StopMarker::Retired, message)))
            }
        };
        // Only the first reason to stop is recorded.
        actions.retain(|action| !matches!(action, Action::Stop(..)) || !std::mem::replace(&mut self.is_stopping, true));
        assert!(
            self.rollback == RollbackCheck::Intact || !actions.contains(&Action::AllowCampaign(true)),
            "a node must not campaign while it may lack acknowledged entries"
        );
        actions
    }

    fn on_acks(&mut self, reports: &AckReports) -> Vec<Action> {
        self.rollback.on_acks(reports);
        self.newer_log.on_acks(reports);
        let may_campaign = self.rollback == RollbackCheck::Intact && !self.newer_log.is_deferring();
        let is_done = may_campaign && (reports.all_responded || reports.has_leader);
        let next_query = (!is_done).then_some(Action::Query(Query::Acks));
        [Action::AllowCampaign(may_campaign)].into_iter().chain(next_query).collect()
    }
}
