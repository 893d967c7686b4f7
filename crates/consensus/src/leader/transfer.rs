//! Leadership transfer. A leader transfers before it shuts down, so that the other nodes do not have to detect its
//! absence. It also transfers when an operator requests it or removes the leader.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;

use crate::leader::assessment::Assessment;
use crate::leader::failover::disk::Disk;
use crate::leader::leadership::Leadership;
use crate::raft::Raft;
use crate::types::{RaftId, Role, Vote};

/// How long a resigning leader waits for its successor. Long enough for an election on a busy machine and a fast
/// network.
const RESIGNATION_TIMEOUT: Duration = Duration::from_millis(500);
/// How long proposals are paused while the successor catches up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);
/// How long to wait for a new leader. If the successor is not elected, this node or another one is elected within one or
/// two election timeouts.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(2);

/// What caused a transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TransferInitiator {
    /// `cluster transfer-leader`. The new leader then ignores leader priorities.
    Operator,
    /// The leader is stopping, resigns, is being removed, or has a lower priority than another voter.
    Node,
}

impl Leadership {
    /// Records that the current leader, whose vote is `from`, is transferring leadership to this node at an operator's
    /// request.
    pub(crate) fn record_manual_transfer(&self, from: Vote) {
        *self.manual_transfer_term.lock() = Some(from.leader_id.term.election_count() + 1);
    }

    /// Returns whether this node became the leader through a manual transfer. It then ignores priorities for that term.
    pub(crate) fn suspends_priorities(&self) -> bool {
        let term = *self.manual_transfer_term.lock();
        term == Some(self.term()) && self.role() == Role::Leader
    }
}

/// Returns once another node is the leader, or after [`RESIGNATION_TIMEOUT`]. Does nothing if this node is not the
/// leader.
pub(crate) async fn transfer_before_shutdown(leadership: &Leadership) {
    let Some(successor) = best_successor(leadership) else { return };
    // If the transfer stalls, this node must not be elected again just before it exits.
    leadership.raft.runtime_config().elect(false);
    // A shutdown has a deadline, so it allows no time for slow disks.
    if resign(leadership, successor, Duration::ZERO).await {
        tracing::info!(successor = successor.number(), "another node is now the leader; this node can stop");
    } else {
        tracing::warn!(successor = successor.number(), "leadership transfer timed out; stopping anyway");
    }
}

/// Gives up leadership even if `successor` does not catch up, which leaves the choice to an election. Returns whether a
/// leader was elected within [`RESIGNATION_TIMEOUT`] plus `sync_time`.
///
/// `sync_time` is how long the successor's disk may need for the rest of the log. A successor that is still syncing does
/// not take over. All voters then campaign at once, and on slow disks their split vote stops grants for seconds.
pub(crate) async fn resign(leadership: &Leadership, successor: RaftId, sync_time: Duration) -> bool {
    let timeout = leadership.network.transport.timing.call_timeout(RESIGNATION_TIMEOUT);
    // A command that is in flight during the transfer is resent, which can leave the outcome of a release unknown.
    let _pause = ProposalPause::new(leadership);
    let transfer = async {
        let catch_up = wait_until_caught_up(&leadership.raft, successor);
        let _in_time = tokio::time::timeout(timeout / 2 + sync_time, catch_up).await;
        run_transfer(leadership, successor, TransferInitiator::Node).await;
    };
    tokio::time::timeout(timeout + sync_time, transfer).await.is_ok()
}

/// Transfers leadership to `to`, or by default to the best follower, if this node is the leader. Returns the leader
/// afterward, if known.
///
/// Once a transfer has started, openraft accepts no entries until the next election. This function therefore first
/// pauses proposals until the successor has the whole log. If that takes too long, this node remains the leader.
pub(crate) async fn transfer_leadership(
    leadership: &Leadership,
    to: Option<RaftId>,
    initiator: TransferInitiator,
) -> Option<RaftId> {
    let raft = &leadership.raft;
    if raft.as_leader().is_ok()
        && let Some(successor) = to.or_else(|| best_successor(leadership))
        && successor != *raft.node_id()
    {
        let _pause = ProposalPause::new(leadership);
        let timeout = |base| leadership.network.transport.timing.call_timeout(base);
        if tokio::time::timeout(timeout(CATCH_UP_TIMEOUT), wait_until_caught_up(raft, successor)).await.is_ok() {
            let election = run_transfer(leadership, successor, initiator);
            let _in_time = tokio::time::timeout(timeout(ELECTION_TIMEOUT), election).await;
        } else {
            let successor = successor.number();
            tracing::warn!(
                successor,
                "leadership transfer cancelled: the target node did not catch up with the log in time; this node \
                 remains the leader"
            );
        }
    }
    raft.server_metrics().borrow_watched().current_leader
}

/// A guard that pauses proposals until it is dropped.
pub(crate) struct ProposalPause<'a>(&'a Leadership);

impl<'a> ProposalPause<'a> {
    pub(crate) fn new(leadership: &'a Leadership) -> Self {
        leadership.proposal_pauses.fetch_add(1, Ordering::AcqRel);
        Self(leadership)
    }
}

impl Drop for ProposalPause<'_> {
    fn drop(&mut self) {
        self.0.proposal_pauses.fetch_sub(1, Ordering::AcqRel);
        self.0.published.log_clock.proposer_notify.notify_one();
    }
}

/// Waits until this leader has applied its whole log and `successor` has replicated all of it, or until it is deposed.
/// A deposed leader that kept waiting would not watch its replacement, and would propose nothing if it were re-elected.
async fn wait_until_caught_up(raft: &Raft, successor: RaftId) {
    let mut changes = raft.metrics();
    loop {
        {
            let metrics = changes.borrow_watched();
            let matched = metrics.replication.iter().flatten().find(|(id, _)| **id == successor);
            let matched = matched.and_then(|(_, matched)| matched.as_ref()).map(|matched| matched.index);
            let applied = metrics.last_applied.as_ref().map(|applied| applied.index);
            let is_caught_up = matched == metrics.last_log_index && applied == metrics.last_log_index;
            if is_caught_up || metrics.state != ServerState::Leader {
                return;
            }
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Starts the transfer and waits until an election has ended. If the transfer stalls, this node may win it.
async fn run_transfer(leadership: &Leadership, successor: RaftId, initiator: TransferInitiator) {
    leadership.network.is_manual_transfer.store(initiator == TransferInitiator::Operator, Ordering::Release);
    let raft = &leadership.raft;
    let mut changes = raft.server_metrics();
    let before = changes.borrow_watched().vote;
    let is_elected = |vote: Vote| vote.committed && (vote != before || vote.leader_id.node_id != *raft.node_id());
    if raft.trigger().transfer_leader(successor).await.is_err() {
        return;
    }
    while !is_elected(changes.borrow_watched().vote) {
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Returns the other voter with the highest match index, preferring healthy ones, or `None` if this node is not the
/// leader.
fn best_successor(leadership: &Leadership) -> Option<RaftId> {
    best_successor_with(leadership, |_| true)
}

/// Like [`best_successor`], but among equally healthy voters, prefers one with a suitable disk.
pub(super) fn best_successor_with(leadership: &Leadership, is_suitable: impl Fn(Disk) -> bool) -> Option<RaftId> {
    let (index, limits) = (leadership.catch_up_index().unwrap_or(0), leadership.limits());
    let evidence = leadership.recent_evidence(limits.echo_report_age());
    let metrics = leadership.raft.metrics();
    let metrics = metrics.borrow_watched();
    if metrics.state != ServerState::Leader {
        return None;
    }
    let voters: BTreeSet<RaftId> = metrics.membership_config.membership().voter_ids().collect();
    let followers = metrics.replication.iter().flatten().filter(|(id, _)| **id != metrics.id && voters.contains(id));
    let can_lead = |id| evidence.get(id).map(|known| Assessment::new(known.clone(), index, limits).can_lead(&voters));
    let followers = followers.filter(|(_, matched)| matched.is_some());
    let report = |id| evidence.get(id).map(|known| &known.report);
    let has_suitable_disk = |id| report(id).is_none_or(|report| is_suitable(Disk::of(report, limits)));
    followers.max_by_key(|(id, matched)| (can_lead(*id), has_suitable_disk(*id), **matched)).map(|(id, _)| *id)
}
