//! Clamps the commit index that a follower passes to openraft, so that it covers only entries known to match the
//! leader's log.
//!
//! openraft keeps the highest commit index that it has received, even from a message that it rejects, and assumes that
//! every later leader has that entry. After a data directory is rolled back, a later leader may lack it (RULES.md,
//! M77). openraft would then count entries that this node never had as applied, and skip the real entries at those
//! indexes.
//!
//! Tested below. Remove this file when openraft takes the commit index only from appends that match its log.

use openraft::raft::AppendEntriesRequest;

use crate::types::{LeaderId, LogId, TypeConfig};

/// The state of one stream of appends or heartbeats.
#[derive(Default)]
pub(crate) struct CommitBound {
    /// The last entry of the previous message, if that message matched this node's log. openraft may not have stored it
    /// yet.
    last_matched: Option<LogId>,
}

impl CommitBound {
    /// Clamps a message's commit index to its last entry. Clears the commit index if the message may not match this
    /// node's log or is from a former leader; a later append or heartbeat will carry it again. `voted` and `last` are
    /// this node's vote and last log id.
    pub(crate) fn clamp_commit(
        &mut self,
        message: &mut AppendEntriesRequest<TypeConfig>,
        (voted, last): (Option<LeaderId>, Option<LogId>),
    ) {
        let is_stored = |prev: LogId| last.is_some_and(|last| last.leader_id == prev.leader_id && last >= prev);
        let prev = message.prev_log_id;
        let matches_log =
            voted <= Some(message.vote.leader_id) && (prev == self.last_matched || prev.is_none_or(is_stored));
        self.last_matched = message.entries.last().map(|entry| entry.log_id).or(prev).filter(|_| matches_log);
        message.leader_commit = message.leader_commit.min(self.last_matched);
    }
}

#[cfg(test)]
mod tests {
    use openraft::entry::{EntryPayload, RaftEntry as _};

    use super::*;
    use crate::types::{Entry, RaftId, Term, Vote};

    fn log_id(term: u64, index: u64) -> LogId {
        LogId { leader_id: LeaderId { term: Term(term), node_id: RaftId(1) }, index }
    }

    /// Returns the commit index that openraft receives from the leader of term 5, which has committed entry 14. This
    /// node has voted in `term`, and its log ends at entry 4 of term 2.
    fn clamped_commit(
        bound: &mut CommitBound,
        term: u64,
        prev_log_id: Option<LogId>,
        entry: Option<LogId>,
    ) -> Option<LogId> {
        let vote = Vote { leader_id: log_id(5, 0).leader_id, committed: true };
        let entries = entry.map(|id| Entry::new(id, EntryPayload::Blank)).into_iter().collect();
        let mut message = AppendEntriesRequest { vote, prev_log_id, leader_commit: Some(log_id(5, 14)), entries };
        bound.clamp_commit(&mut message, (Some(log_id(term, 0).leader_id), Some(log_id(2, 4))));
        message.leader_commit
    }

    #[test]
    fn commit_is_dropped_if_append_does_not_match_log() {
        let bound = &mut CommitBound::default();
        assert_eq!(clamped_commit(bound, 2, None, None), None, "the first heartbeat");
        assert_eq!(clamped_commit(bound, 2, Some(log_id(2, 5)), None), None, "beyond the log");
        assert_eq!(clamped_commit(bound, 2, Some(log_id(3, 4)), None), None, "another entry at that index");
        assert_eq!(clamped_commit(bound, 2, Some(log_id(5, 12)), Some(log_id(5, 13))), None);
        assert_eq!(
            clamped_commit(bound, 2, Some(log_id(5, 13)), Some(log_id(5, 14))),
            None,
            "after a mismatched message"
        );
        assert_eq!(clamped_commit(bound, 6, Some(log_id(2, 4)), Some(log_id(5, 5))), None, "from a former leader");
    }

    #[test]
    fn commit_is_clamped_to_last_entry_of_append() {
        let bound = &mut CommitBound::default();
        assert_eq!(clamped_commit(bound, 2, Some(log_id(2, 3)), None), Some(log_id(2, 3)));
        assert_eq!(clamped_commit(bound, 2, Some(log_id(2, 4)), Some(log_id(5, 5))), Some(log_id(5, 5)));
        for index in 6..=15 {
            assert_eq!(
                clamped_commit(bound, 5, Some(log_id(5, index - 1)), Some(log_id(5, index))),
                Some(log_id(5, index.min(14)))
            );
        }
    }
}
