//! What this node has promised, and lost with its data (RULES.md, M102).
//!
//! An operator may put back an older copy of a data folder, or the snapshot of a virtual machine. If the node then voted
//! as if nothing had happened, a node without its entries could win, and locks that were granted would be forgotten. So
//! after a start it asks the others what they have heard from it. Until it has that again, it stands for no election,
//! and votes only for nodes that have it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_proto::peer as pb;
use openraft::raft::VoteRequest;
use parking_lot::Mutex;

use crate::leader::leadership::Leadership;
use crate::raft::Raft;
use crate::raft::acknowledgements::Promise;
use crate::storage::log::LogStore;
use crate::transport::Transport;
use crate::transport::convert::log_id_from_pb;
use crate::types::{LeaderId, LogId, Member, NodeId, TypeConfig, slot_of};

/// The pause between two rounds of questions.
const PAUSE: Duration = Duration::from_millis(100);

/// What this node owes to its cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Known {
    /// It has not asked yet.
    #[default]
    Nothing,
    Free,
    Owes(Promise),
}

/// What this node owes to its cluster, for those who count its vote.
#[derive(Debug, Default)]
pub(crate) struct Debt(Mutex<Known>);

impl Debt {
    /// Whether this node cannot judge a candidate, or knows that the candidate lacks what this node had.
    pub(crate) fn forbids(&self, request: &VoteRequest<TypeConfig>) -> bool {
        match *self.0.lock() {
            Known::Nothing => true,
            Known::Free => false,
            Known::Owes(promise) => request.vote.leader_id <= promise.to || request.last_log_id < promise.last,
        }
    }
}

/// What a node has: its vote, and the last entry in its log.
type Has = (Option<LeaderId>, Option<LogId>);

/// Whether a node with this vote and log has forgotten a promise. After a greater vote, a later leader may have cut the
/// log back rightly.
fn is_forgotten(promise: Promise, (vote, last): Has) -> bool {
    vote < Some(promise.to) || vote == Some(promise.to) && last < promise.last
}

/// Whether a node that had forgotten a promise has all of it again.
fn is_kept(promise: Promise, (vote, last): Has) -> bool {
    vote >= Some(promise.to) && last >= promise.last
}

/// Asks the other members after a start.
pub(crate) struct Recall {
    pub(crate) raft: Raft,
    pub(crate) log: LogStore,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) transport: Arc<Transport>,
    pub(crate) debt: Arc<Debt>,
}

impl Recall {
    /// Returns once this node owes nothing.
    pub(crate) async fn run(self) {
        self.raft.runtime_config().elect(false);
        let mut owed = None;
        loop {
            // This fails only once openraft has stopped.
            let Some(members) = self.others().await else { return };
            let answers = self.ask(&members).await;
            // After the answers: what the others have heard meanwhile is on this disk.
            let has = self.log.vote_and_last();
            let told = answers.iter().filter_map(|answer| Promise::from_pb(answer.promise?).ok()).max();
            if owed.is_none()
                && let Some(promise) = told.filter(|promise| is_forgotten(*promise, has))
            {
                let missing = promise.last.map_or(0, |id| id.index).saturating_sub(has.1.map_or(0, |id| id.index));
                tracing::warn!(
                    missing,
                    "this data directory is missing writes that this node has acknowledged to its peers: was it \
                     reverted to an old copy? The node will not vote until it has caught up"
                );
                owed = Some(promise);
            }
            let has_all_answered = answers.len() == members.len();
            let has_leader = self.leadership.known().borrow().is_some();
            if let Some(promise) = owed {
                let lacks_it = |answer: &pb::IdentifyResponse| {
                    answer.last.and_then(|last| log_id_from_pb(last).ok()) < promise.last
                };
                let is_lost = !has_leader && has_all_answered && answers.iter().all(lacks_it);
                if is_lost {
                    tracing::warn!(
                        "entries that this node acknowledged are missing on every node: continuing without them"
                    );
                }
                if is_lost || is_kept(promise, has) {
                    owed = None;
                }
            }
            *self.debt.0.lock() = owed.map_or(Known::Free, Known::Owes);
            self.raft.runtime_config().elect(owed.is_none());
            if owed.is_none() && (has_all_answered || has_leader) {
                return;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn others(&self) -> Option<Vec<(NodeId, Member)>> {
        let own = *self.raft.node_id();
        // A moment after the start, openraft's metrics do not show yet what is in the log.
        let members = self.raft.with_raft_state(move |state| {
            let nodes = state.membership_state.effective().membership().nodes();
            nodes.filter(|(id, _)| **id != own).map(|(id, member)| (*id, member.clone())).collect()
        });
        members.await.ok()
    }

    async fn ask(&self, members: &[(NodeId, Member)]) -> Vec<pb::IdentifyResponse> {
        let asked = members.iter().map(|(id, member)| async move {
            let answer = self.transport.identify(&self.transport.book.address(*id, member)).await.ok()?;
            let answer = Some(answer).filter(|answer| slot_of(answer.node_id) == slot_of(*id))?;
            // The first election after a start may come before the next periodic probe.
            self.transport.clocks.record(*id, answer.unix_ms);
            Some(answer)
        });
        join_all(asked).await.into_iter().flatten().collect()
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

    const fn promise(to: LeaderId, last: Option<LogId>) -> Promise {
        Promise { to, last }
    }

    #[test]
    fn only_an_older_folder_has_forgotten_something() {
        let acknowledged = promise(leader(5), entry(5, 100));
        assert!(is_forgotten(acknowledged, (Some(leader(4)), entry(4, 200))), "it has not voted yet");
        assert!(is_forgotten(acknowledged, (Some(leader(5)), entry(5, 99))));
        assert!(!is_forgotten(acknowledged, (Some(leader(5)), entry(5, 100))));
        assert!(!is_forgotten(acknowledged, (Some(leader(6)), entry(4, 89))), "the next leader has cut its log back");
        assert!(is_forgotten(acknowledged, (None, None)));
    }

    #[test]
    fn until_it_has_caught_up_it_votes_only_for_nodes_that_have_what_it_had() {
        let request =
            |term, last| VoteRequest::new(crate::types::Vote { leader_id: leader(term), committed: false }, last);
        let debt = Debt::default();
        assert!(debt.forbids(&request(9, entry(9, 900))), "it has not asked yet");
        *debt.0.lock() = Known::Owes(promise(leader(5), entry(5, 100)));
        assert!(debt.forbids(&request(5, entry(5, 100))), "it may have voted for another one");
        assert!(debt.forbids(&request(6, entry(5, 99))) && debt.forbids(&request(6, entry(4, 200))));
        assert!(!debt.forbids(&request(6, entry(5, 100))));
        *debt.0.lock() = Known::Free;
        assert!(!debt.forbids(&request(1, None)));
    }

    #[test]
    fn a_later_leader_makes_up_for_what_is_missing() {
        let acknowledged = promise(leader(5), entry(5, 100));
        assert!(!is_kept(acknowledged, (Some(leader(6)), entry(4, 89))));
        assert!(is_kept(acknowledged, (Some(leader(6)), entry(6, 90))));
        assert!(is_kept(acknowledged, (Some(leader(5)), entry(5, 100))));
    }
}
