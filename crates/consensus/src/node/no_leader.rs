//! Why there is no leader, or none for this node, for the errors of calls. No call waits for that: the node finds it out
//! beforehand.

use std::sync::Arc;
use std::time::Duration;

use super::{Parts, status};
use crate::cluster::bootstrap::Standing;
use crate::types::{ReadError, SubmitError, is_joined};

/// How often a node without a leader asks which members are silent. Most elections are shorter.
const ASK_EVERY: Duration = Duration::from_millis(500);

impl Parts {
    /// While no leader is known, keeps in mind which members are silent.
    pub(super) async fn note_silence(&self) {
        let mut leader = self.leadership.known();
        while leader.wait_for(Option::is_none).await.is_ok() {
            while tokio::time::timeout(ASK_EVERY, leader.wait_for(Option::is_some)).await.is_err() {
                let silence = status::no_majority(&self.ask_members().await);
                *self.silence.lock() = silence.map(Arc::from);
            }
            *self.silence.lock() = None;
        }
    }

    fn why_no_leader(&self) -> Option<Arc<str>> {
        let standing = self.standing.lock().clone();
        match standing {
            Standing::Member => self.silence.lock().clone(),
            Standing::Founding(_) | Standing::Joining(_) => status::trouble(None, &standing, &[]).map(Arc::from),
        }
    }

    /// What this node waits for while it joins a cluster that is formed. Other nodes take calls meanwhile.
    pub(super) fn joining(&self) -> Option<String> {
        match &*self.standing.lock() {
            Standing::Joining(why) => Some(why.clone()),
            Standing::Founding(why) if is_joined(*self.raft.node_id()) => Some(why.clone()),
            Standing::Founding(_) | Standing::Member => None,
        }
    }

    /// How far this node is with the log up to this entry.
    pub(super) fn catching_up(&self, last: u64) -> String {
        format!("catching up: applied log entry {} of {last}", *self.published.applied.borrow())
    }

    /// The error of a command for which there was no leader.
    pub(super) fn no_leader(&self) -> SubmitError {
        match self.joining() {
            Some(why) => SubmitError::NotReady { why },
            None => SubmitError::NoLeader { retry_after: self.options.tuning.election_max, why: self.why_no_leader() },
        }
    }

    /// The error of a read that no leader confirmed.
    pub(super) fn unconfirmed(&self) -> ReadError {
        match self.joining() {
            Some(why) => ReadError::NotReady { why },
            None => ReadError::NoLeader { retry_after: self.options.tuning.election_max, why: self.why_no_leader() },
        }
    }
}
