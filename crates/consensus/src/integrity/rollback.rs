//! Detects a rolled-back data directory: votes and entries that this node acknowledged and no longer has (RULES.md,
//! M102).
//!
//! An operator may revert a data directory or a virtual machine to an older copy. If the node then voted normally, a
//! candidate without the lost entries could win, and granted locks would be lost. After startup, the node therefore
//! queries the other members for what it acknowledged to them. Until it has recovered all of that, it does not
//! campaign, and votes only for candidates that have those entries.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_proto::peer as pb;
use openraft::raft::VoteRequest;
use parking_lot::Mutex;

use crate::leader::leadership::Leadership;
use crate::raft::Raft;
use crate::raft::acknowledgements::Acknowledged;
use crate::storage::log::LogStore;
use crate::transport::Transport;
use crate::transport::convert::log_id_from_pb;
use crate::types::{LeaderId, LogId, Member, RaftId, TypeConfig, node_number};

/// The delay between rounds of queries.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The result of the rollback check.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum RollbackState {
    /// The other members have not been queried yet.
    #[default]
    Unchecked,
    Intact,
    RolledBack(Acknowledged),
}

/// Shares the result of the rollback check with the handler for vote requests.
#[derive(Debug, Default)]
pub(crate) struct RollbackGuard(Mutex<RollbackState>);

impl RollbackGuard {
    /// Returns whether to reject a vote request: either the check has not run yet, or granting the vote could
    /// contradict a lost acknowledgement.
    pub(crate) fn rejects_vote(&self, request: &VoteRequest<TypeConfig>) -> bool {
        match *self.0.lock() {
            RollbackState::Unchecked => true,
            RollbackState::Intact => false,
            RollbackState::RolledBack(ack) => {
                request.vote.leader_id <= ack.leader_id || request.last_log_id < ack.last_log_id
            }
        }
    }
}

type VoteAndLastLogId = (Option<LeaderId>, Option<LogId>);

/// Returns whether a node with this vote and log has lost something that it acknowledged. If its vote is higher than
/// the acknowledged one, a later leader may have truncated the log legitimately.
fn is_rolled_back(ack: Acknowledged, (vote, last): VoteAndLastLogId) -> bool {
    vote < Some(ack.leader_id) || vote == Some(ack.leader_id) && last < ack.last_log_id
}

/// Returns whether a rolled-back node has caught up with what it acknowledged.
fn is_recovered(ack: Acknowledged, (vote, last): VoteAndLastLogId) -> bool {
    vote >= Some(ack.leader_id) && last >= ack.last_log_id
}

/// Queries the other members after startup and updates the `RollbackGuard`.
pub(crate) struct RollbackCheck {
    pub(crate) raft: Raft,
    pub(crate) log: LogStore,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) transport: Arc<Transport>,
    pub(crate) rollback_guard: Arc<RollbackGuard>,
}

impl RollbackCheck {
    /// Returns once this node is not missing anything that it acknowledged, and either all members have responded or
    /// there is a leader.
    pub(crate) async fn run(self) {
        self.raft.runtime_config().elect(false);
        let mut lost_ack = None;
        loop {
            // This fails only if openraft has stopped.
            let Some(members) = self.other_members().await else { return };
            let responses = self.query_members(&members).await;
            // Read the log after the responses have arrived, so that it includes anything that this node acknowledged
            // in the meantime.
            let local = self.log.vote_and_last();
            let reported = responses.iter().filter_map(|response| Acknowledged::from_pb(response.promise?).ok()).max();
            if lost_ack.is_none()
                && let Some(ack) = reported.filter(|ack| is_rolled_back(*ack, local))
            {
                let missing = ack.last_log_id.map_or(0, |id| id.index).saturating_sub(local.1.map_or(0, |id| id.index));
                tracing::warn!(
                    missing,
                    "this data directory is missing writes that this node has acknowledged to its peers: was it \
                     reverted to an old copy? The node will not vote until it has caught up"
                );
                lost_ack = Some(ack);
            }
            let all_responded = responses.len() == members.len();
            let has_leader = self.leadership.known_leader().borrow().is_some();
            if let Some(ack) = lost_ack {
                let lacks_entries = |response: &pb::IdentifyResponse| {
                    response.last.and_then(|last| log_id_from_pb(last).ok()) < ack.last_log_id
                };
                let is_lost_everywhere = !has_leader && all_responded && responses.iter().all(lacks_entries);
                if is_lost_everywhere {
                    tracing::warn!(
                        "entries that this node acknowledged are missing on every node: continuing without them"
                    );
                }
                if is_lost_everywhere || is_recovered(ack, local) {
                    lost_ack = None;
                }
            }
            *self.rollback_guard.0.lock() = lost_ack.map_or(RollbackState::Intact, RollbackState::RolledBack);
            self.raft.runtime_config().elect(lost_ack.is_none());
            if lost_ack.is_none() && (all_responded || has_leader) {
                return;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    async fn other_members(&self) -> Option<Vec<(RaftId, Member)>> {
        let own = *self.raft.node_id();
        // Read the Raft state directly: right after startup, openraft's metrics do not reflect the log yet.
        let members = self.raft.with_raft_state(move |state| {
            let nodes = state.membership_state.effective().membership().nodes();
            nodes.filter(|(id, _)| **id != own).map(|(id, member)| (*id, member.clone())).collect()
        });
        members.await.ok()
    }

    async fn query_members(&self, members: &[(RaftId, Member)]) -> Vec<pb::IdentifyResponse> {
        let requests = members.iter().map(|(id, member)| async move {
            let response = self.transport.identify(&self.transport.address_book.address(*id, member)).await.ok()?;
            let response = Some(response).filter(|response| node_number(response.node_id) == node_number(*id))?;
            // The first election after startup may happen before the next periodic probe.
            self.transport.clocks.record(*id, response.unix_ms);
            Some(response)
        });
        join_all(requests).await.into_iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Term;

    fn leader(term: u64) -> LeaderId {
        LeaderId { term: Term(term), node_id: 1 }
    }

    fn entry(term: u64, index: u64) -> Option<LogId> {
        Some(LogId { leader_id: leader(term), index })
    }

    const fn ack(leader_id: LeaderId, last_log_id: Option<LogId>) -> Acknowledged {
        Acknowledged { leader_id, last_log_id }
    }

    #[test]
    fn rollback_is_detected_from_older_vote_or_shorter_log() {
        let acknowledged = ack(leader(5), entry(5, 100));
        assert!(is_rolled_back(acknowledged, (Some(leader(4)), entry(4, 200))), "it has not voted yet");
        assert!(is_rolled_back(acknowledged, (Some(leader(5)), entry(5, 99))));
        assert!(!is_rolled_back(acknowledged, (Some(leader(5)), entry(5, 100))));
        assert!(!is_rolled_back(acknowledged, (Some(leader(6)), entry(4, 89))), "the next leader has cut its log back");
        assert!(is_rolled_back(acknowledged, (None, None)));
    }

    #[test]
    fn rolled_back_node_rejects_candidates_without_acked_entries() {
        let request =
            |term, last| VoteRequest::new(crate::types::Vote { leader_id: leader(term), committed: false }, last);
        let rollback_guard = RollbackGuard::default();
        assert!(rollback_guard.rejects_vote(&request(9, entry(9, 900))), "it has not asked yet");
        *rollback_guard.0.lock() = RollbackState::RolledBack(ack(leader(5), entry(5, 100)));
        assert!(rollback_guard.rejects_vote(&request(5, entry(5, 100))), "it may have voted for another one");
        assert!(
            rollback_guard.rejects_vote(&request(6, entry(5, 99)))
                && rollback_guard.rejects_vote(&request(6, entry(4, 200)))
        );
        assert!(!rollback_guard.rejects_vote(&request(6, entry(5, 100))));
        *rollback_guard.0.lock() = RollbackState::Intact;
        assert!(!rollback_guard.rejects_vote(&request(1, None)));
    }

    #[test]
    fn entry_from_later_leader_completes_recovery() {
        let acknowledged = ack(leader(5), entry(5, 100));
        assert!(!is_recovered(acknowledged, (Some(leader(6)), entry(4, 89))));
        assert!(is_recovered(acknowledged, (Some(leader(6)), entry(6, 90))));
        assert!(is_recovered(acknowledged, (Some(leader(5)), entry(5, 100))));
    }
}
