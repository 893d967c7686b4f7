//! Hands the leadership over: before a node stops, so that the others need not find out that their leader is gone, or
//! because an operator asks for it or removes the leader.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;

use crate::leader::leadership::Leadership;
use crate::raft::Raft;
use crate::types::{RaftId, node_number};

/// How long an election takes on a busy machine and a fast network. If it takes longer, the node stops all the same.
const SHUTDOWN_TRANSFER_TIMEOUT: Duration = Duration::from_millis(500);
/// How long new entries are held back while the next leader takes those before them.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);
/// If the next leader is not elected, the others elect one after an election time-out or two.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(2);

/// What caused a transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TransferInitiator {
    /// `cluster transfer-leader`. The new leader then ignores leader priorities.
    Operator,
    /// The leader is stopping, is being removed, or has a lower priority than another voter.
    Node,
}

/// Returns once another node leads, or after [`SHUTDOWN_TRANSFER_TIMEOUT`]. Does nothing on a node that does not lead.
pub(crate) async fn transfer_before_shutdown(leadership: &Leadership) {
    let Some(successor) = best_successor(&leadership.raft) else { return };
    let timeout = leadership.network.transport.timing.call_timeout(SHUTDOWN_TRANSFER_TIMEOUT);
    let transferred =
        tokio::time::timeout(timeout, trigger_and_wait(leadership, successor, TransferInitiator::Node)).await;
    let successor = node_number(successor);
    match transferred {
        Ok(()) => tracing::info!(successor, "another node is now the leader; this node can stop"),
        Err(_) => tracing::warn!(successor, "leadership transfer timed out; stopping anyway"),
    }
}

/// Makes `to` the leader if this node leads, or the best follower. Returns who leads then, if that is known.
///
/// A leader that transfers its leadership takes no entries until there is another one. So first it holds new entries
/// back, until the successor has everything. If that takes too long, this node goes on leading.
pub(crate) async fn transfer_leadership(
    leadership: &Leadership,
    to: Option<RaftId>,
    initiator: TransferInitiator,
) -> Option<RaftId> {
    let raft = &leadership.raft;
    if raft.as_leader().is_ok()
        && let Some(successor) = to.or_else(|| best_successor(raft))
        && successor != *raft.node_id()
    {
        let _pause = ProposalPause::new(leadership);
        let timeout = |base| leadership.network.transport.timing.call_timeout(base);
        if tokio::time::timeout(timeout(CATCH_UP_TIMEOUT), wait_until_caught_up(raft, successor)).await.is_ok() {
            let _in_time =
                tokio::time::timeout(timeout(ELECTION_TIMEOUT), trigger_and_wait(leadership, successor, initiator))
                    .await;
        } else {
            let successor = node_number(successor);
            tracing::warn!(
                successor,
                "leadership transfer cancelled: the target node did not catch up with the log in time; this node \
                 remains the leader"
            );
        }
    }
    raft.server_metrics().borrow_watched().current_leader
}

/// New entries are held back while this lives.
pub(crate) struct ProposalPause<'a>(&'a Leadership);

impl<'a> ProposalPause<'a> {
    pub(crate) fn new(leadership: &'a Leadership) -> Self {
        leadership.pauses.fetch_add(1, Ordering::AcqRel);
        Self(leadership)
    }
}

impl Drop for ProposalPause<'_> {
    fn drop(&mut self) {
        self.0.pauses.fetch_sub(1, Ordering::AcqRel);
        self.0.published.log_clock.proposer_wake.notify_one();
    }
}

/// Returns once this leader has applied its whole log, and `successor` has all of it.
async fn wait_until_caught_up(raft: &Raft, successor: RaftId) {
    let mut changes = raft.metrics();
    loop {
        {
            let metrics = changes.borrow_watched();
            let matched = metrics.replication.iter().flatten().find(|(id, _)| **id == successor);
            let matched = matched.and_then(|(_, matched)| matched.as_ref()).map(|matched| matched.index);
            let applied = metrics.last_applied.as_ref().map(|applied| applied.index);
            if matched == metrics.last_log_index && applied == metrics.last_log_index {
                return;
            }
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Returns once another node leads.
async fn trigger_and_wait(leadership: &Leadership, successor: RaftId, initiator: TransferInitiator) {
    leadership.network.is_manual_transfer.store(initiator == TransferInitiator::Operator, Ordering::Release);
    let raft = &leadership.raft;
    let own = *raft.node_id();
    let mut changes = raft.server_metrics();
    if raft.trigger().transfer_leader(successor).await.is_err() {
        return;
    }
    while changes.borrow_watched().current_leader.is_none_or(|leader| leader == own) {
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// The other voter that has most of the log. None if this node does not lead.
fn best_successor(raft: &Raft) -> Option<RaftId> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    if metrics.state != ServerState::Leader {
        return None;
    }
    let voters: BTreeSet<RaftId> = metrics.membership_config.membership().voter_ids().collect();
    let followers = metrics.replication.iter().flatten().filter(|(id, _)| **id != metrics.id && voters.contains(id));
    followers.filter(|(_, matched)| matched.is_some()).max_by_key(|(_, matched)| **matched).map(|(id, _)| *id)
}
