//! Why there is no leader, or none for this node, for the errors of calls. No call waits for that: the node finds it out
//! beforehand.

use std::sync::Arc;
use std::time::Duration;

use super::{RaftInstance, status};
use crate::cluster::bootstrap::MembershipState;
use crate::types::{ReadError, SubmitError, is_joined_id};

/// How often a node without a leader asks which members are silent. Most elections are shorter.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl RaftInstance {
    /// While no leader is known, keeps in mind which members are silent.
    pub(super) async fn monitor_quorum_loss(&self) {
        let mut leader = self.leadership.known_leader();
        while leader.wait_for(Option::is_none).await.is_ok() {
            while tokio::time::timeout(POLL_INTERVAL, leader.wait_for(Option::is_some)).await.is_err() {
                let reason = status::describe_quorum_loss(&self.query_members().await);
                *self.no_quorum_reason.lock() = reason.map(Arc::from);
            }
            *self.no_quorum_reason.lock() = None;
        }
    }

    fn no_leader_reason(&self) -> Option<Arc<str>> {
        let state = self.membership_state.lock().clone();
        match state {
            MembershipState::Member => self.no_quorum_reason.lock().clone(),
            MembershipState::Bootstrapping(_) | MembershipState::Joining(_) => {
                status::describe_problem(None, &state, &[]).map(Arc::from)
            }
        }
    }

    /// What this node waits for while it joins a cluster that is formed. Other nodes take calls meanwhile.
    pub(super) fn joining_reason(&self) -> Option<String> {
        match &*self.membership_state.lock() {
            MembershipState::Joining(why) => Some(why.clone()),
            MembershipState::Bootstrapping(why) if is_joined_id(*self.raft.node_id()) => Some(why.clone()),
            MembershipState::Bootstrapping(_) | MembershipState::Member => None,
        }
    }

    /// How far this node is with the log up to this entry.
    pub(super) fn catch_up_message(&self, last: u64) -> String {
        format!("catching up: applied log entry {} of {last}", *self.published.applied.borrow())
    }

    /// The error of a command for which there was no leader.
    pub(super) fn no_leader_submit_error(&self) -> SubmitError {
        match self.joining_reason() {
            Some(reason) => SubmitError::NotReady { reason },
            None => {
                SubmitError::NoLeader { retry_after: self.options.tuning.election_max, reason: self.no_leader_reason() }
            }
        }
    }

    /// The error of a read that no leader confirmed.
    pub(super) fn no_leader_read_error(&self) -> ReadError {
        match self.joining_reason() {
            Some(reason) => ReadError::NotReady { reason },
            None => {
                ReadError::NoLeader { retry_after: self.options.tuning.election_max, reason: self.no_leader_reason() }
            }
        }
    }
}
