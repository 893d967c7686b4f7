//! The checks that the peer service runs before it passes a request to openraft.

use leasehold_proto::peer as pb;
use leasehold_state_machine::EntryId;
use openraft::raft::VoteRequest;
use tonic::Status;

use super::Integrity;
use crate::integrity::log_conflict::{ConflictingEntry, LeaderReport};
use crate::integrity::{Event, Query};
use crate::raft::membership;
use crate::transport::convert::{log_id_from_pb, vote_from_pb};
use crate::types::{LeaderId, RaftId, TypeConfig, conflicts_with_applied, entry_id, log_id};

impl Integrity {
    pub(crate) fn check_vote(&self, request: &VoteRequest<TypeConfig>) -> Result<(), Status> {
        let (candidate, last_log_id) = (request.vote.leader_id, request.last_log_id);
        self.handle(Event::VoteRequested { candidate, last_log_id }).map(drop)
    }

    pub(crate) async fn check_stream(&self, leader: RaftId) -> Result<(), Status> {
        // If the leader's current log cannot be determined, the stream opens. Each message is still checked.
        if self.handle(Event::StreamOpened { leader })? == Some(Query::Leader)
            && let Some(report) = self.query_leader(leader).await
        {
            self.handle(Event::LeaderReported(report))?;
        }
        Ok(())
    }

    async fn query_leader(&self, leader: RaftId) -> Option<LeaderReport> {
        let membership = membership::latest(&self.raft);
        let address = self.transport.address_book.address(leader, membership.get_node(&leader)?);
        let response = self.transport.identify(&address).await.ok().filter(|response| response.node_id == leader.0)?;
        let last_writer = log_id_from_pb(response.last?).ok()?.leader_id;
        let followers = response.followers.into_iter().map(RaftId).collect();
        Some(LeaderReport { leader, last_writer, followers, voters: membership.voter_ids().collect() })
    }

    pub(crate) fn check_append(&self, message: &pb::AppendRequest) -> Result<(), Status> {
        // A malformed message is rejected later, when it is converted for openraft.
        let Ok(vote) = vote_from_pb(message.vote) else { return Ok(()) };
        // Almost all messages start after the last applied entry, and need no access to the state or the log.
        if message.prev.is_some_and(|prev| prev.index > self.published.state_index_bound()) {
            return self.handle(Event::EntriesReceived { leader: vote.leader_id, conflict: None }).map(drop);
        }
        let ids = message.prev.into_iter().chain(message.entries.iter().filter_map(|entry| entry.id));
        self.check_entries(vote.leader_id, ids.filter_map(|id| log_id_from_pb(id).ok()).map(entry_id))
    }

    /// Checks entries of the leader's log, in log order, against those that this node has applied.
    pub(crate) fn check_entries(&self, leader: LeaderId, ids: impl IntoIterator<Item = EntryId>) -> Result<(), Status> {
        // Read the state itself, because `published.applied_index` lags behind it while a snapshot is being installed.
        let applied = self.published.state.read().last_applied();
        let conflict = applied.and_then(|applied| {
            let mut ids = ids.into_iter().take_while(|id| id.index <= applied.index);
            ids.find(|id| conflicts_with_applied(*id, applied) || self.conflicts_with_log(*id, applied))
        });
        let conflict = conflict.map(|id| ConflictingEntry { index: id.index, own_vote: self.log.vote_and_last_id().0 });
        self.handle(Event::EntriesReceived { leader, conflict }).map(drop)
    }

    /// Returns whether the log shows that a different entry was applied at the index of `id`.
    fn conflicts_with_log(&self, id: EntryId, applied: EntryId) -> bool {
        // During a snapshot installation or after a crash, the state can be ahead of a log that ends in uncommitted
        // entries from a former leader. An error means that the log is unreadable, which openraft will detect.
        let was_applied = self.log.committed_id().is_some_and(|committed| id.index <= committed.index)
            || self.log.covers(log_id(applied)).unwrap_or(false);
        was_applied && self.log.conflicts_with(log_id(id)).unwrap_or(false)
    }

    pub(crate) fn handle_retire(&self, own_cluster: &str, request: &pb::RetireRequest) {
        let (lost, successor) = (&*request.cluster_id, &*request.successor_id);
        let _ = self.handle(Event::RetireRequested { own_cluster, lost, successor });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::testing::follower::{Follower, append_request, log_id, vote};
    use crate::transport::convert::{log_id_to_pb, vote_to_pb};
    use crate::types::LogId;

    fn integrity(follower: &Follower) -> Integrity {
        let (published, transport) = (Arc::clone(&follower.published), Arc::clone(&follower.network.transport));
        Integrity::new(follower.raft.clone(), published, follower.log.clone(), transport)
    }

    fn accepts_append_after(follower: &Follower, prev: LogId) -> bool {
        let (vote, prev) = (Some(vote_to_pb(vote(3))), Some(log_id_to_pb(prev)));
        integrity(follower).check_append(&pb::AppendRequest { vote, prev, ..Default::default() }).is_ok()
    }

    #[tokio::test]
    async fn conflict_with_snapshot_is_detected_before_its_index_is_published() {
        let follower = Follower::start().await;
        follower.raft.install_full_snapshot(vote(2), follower.snapshot_at(log_id(2, 40))).await.unwrap();
        follower.published.set_applied_index(0);
        for (term, index, is_accepted) in [(3, 20, false), (3, 40, false), (2, 20, true), (3, 41, true)] {
            assert_eq!(accepts_append_after(&follower, log_id(term, index)), is_accepted, "{term}, {index}");
        }
    }

    #[tokio::test]
    async fn uncommitted_entries_behind_state_are_not_conflicts() {
        let follower = Follower::start().await;
        let mut append = append_request(1, None, 0..=30);
        append.leader_commit = Some(log_id(1, 10));
        follower.raft.append_entries(append).await.unwrap().unwrap();
        follower.wait_until_applied(10).await;
        // A snapshot has replaced the state, and the log has not been purged yet.
        *follower.published.state.write() = follower.snapshot_at(log_id(2, 40)).snapshot.load().unwrap();
        assert!(integrity(&follower).check_entries(vote(2).leader_id, [entry_id(log_id(2, 11))]).is_ok());
        assert!(integrity(&follower).check_entries(vote(2).leader_id, [entry_id(log_id(2, 10))]).is_err());
    }
}
