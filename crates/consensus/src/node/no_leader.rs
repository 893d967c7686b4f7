//! Explains in request errors why this node has no leader. The reason is determined in the background, so that requests
//! do not wait for it.

use std::sync::Arc;
use std::time::Duration;

use super::{Node, RaftInstance, status};
use crate::cluster::bootstrap::MembershipState;
use crate::types::{ReadError, SubmitError};

/// How often a node without a leader checks which members are unreachable. Most elections take less time than this.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl Node {
    /// Returns the longest election timeout at the current round trip between nodes.
    #[must_use]
    pub fn election_timeout(&self) -> Duration {
        let instance = self.instance();
        instance.transport.timing.scale_timeout(instance.options.tuning.election_max)
    }
}

impl RaftInstance {
    /// Tracks which members are unreachable while there is no leader.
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
        let state = self.current_membership_state();
        match state {
            MembershipState::Member => self.no_quorum_reason.lock().clone(),
            MembershipState::AwaitingInit(_) | MembershipState::Bootstrapping(_) | MembershipState::Joining(_) => {
                status::describe_problem(None, &state, &[]).map(Arc::from)
            }
        }
    }

    /// Returns what this node is waiting for, if it is joining an existing cluster. The other nodes serve requests in
    /// the meantime.
    pub(super) fn joining_reason(&self) -> Option<String> {
        match &*self.membership_state.lock() {
            MembershipState::Joining(why) => Some(why.clone()),
            MembershipState::Bootstrapping(why) if self.raft.node_id().is_joined() => Some(why.clone()),
            MembershipState::AwaitingInit(_) | MembershipState::Bootstrapping(_) | MembershipState::Member => None,
        }
    }

    /// Describes this node's progress in applying the log up to index `last`.
    pub(super) fn catch_up_message(&self, last: u64) -> String {
        format!("catching up: applied log entry {} of {last}", self.published.applied_index())
    }

    /// Returns the error for a command that could not be sent to any leader.
    pub(super) fn no_leader_submit_error(&self) -> SubmitError {
        if let Some(reason) = self.joining_reason() {
            return SubmitError::NotReady { reason };
        }
        SubmitError::NoLeader { retry_after: self.options.tuning.election_max, reason: self.no_leader_reason() }
    }

    /// Returns the error for a read that no leader confirmed.
    pub(super) fn no_leader_read_error(&self) -> ReadError {
        if let Some(reason) = self.joining_reason() {
            return ReadError::NotReady { reason };
        }
        ReadError::NoLeader { retry_after: self.options.tuning.election_max, reason: self.no_leader_reason() }
    }
}
