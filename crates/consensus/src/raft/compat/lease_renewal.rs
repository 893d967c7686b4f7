//! Lets appends renew a leader lease that was revoked.
//!
//! openraft keeps a revoked lease revoked until the vote changes. A follower that once mistook its leader for gone would
//! then grant every pre-vote for the rest of the term, so any other follower could depose a good leader.
//!
//! Tested below. The test fails once this file can be removed.

use std::time::Duration;

use parking_lot::Mutex;

use crate::types::Vote;

/// The vote whose lease was last revoked, and the monotonic time of that.
#[derive(Debug, Default)]
pub(crate) struct RevokedLease(Mutex<Option<(Vote, Duration)>>);

impl RevokedLease {
    pub(crate) fn record(&self, vote: Vote, now: Duration) {
        *self.0.lock() = Some((vote, now));
    }

    /// Returns whether the lease of `vote` was revoked, but its leader has been in contact again at `contact_at`. A
    /// message within `in_flight` of the revocation may have been sent before the leader exited or stepped down.
    pub(crate) fn is_renewed(&self, vote: Vote, contact_at: Duration, in_flight: Duration) -> bool {
        self.0.lock().is_some_and(|(revoked, at)| revoked == vote && contact_at > at + in_flight)
    }
}

#[cfg(test)]
mod tests {
    use openraft::raft::{TransferLeaderRequest, VoteRequest};

    use super::*;
    use crate::testing::follower::{Follower, append_request, vote};

    #[tokio::test]
    async fn openraft_grants_pre_vote_after_revocation_despite_appends() {
        let follower = Follower::start().await;
        let (raft, candidate) = (&follower.raft, Vote { committed: false, ..vote(2) });
        raft.append_entries(append_request(1, None, [])).await.unwrap().unwrap();
        let revocation = TransferLeaderRequest::new(vote(1), vote(1).leader_id.node_id, None);
        raft.handle_transfer_leader(revocation).await.unwrap().unwrap();
        raft.append_entries(append_request(1, None, [])).await.unwrap().unwrap();
        let response = raft.pre_vote(VoteRequest::new(candidate, None)).await.unwrap();
        assert!(response.vote_granted, "openraft no longer needs this workaround");
    }

    #[test]
    fn only_later_contact_with_same_leader_renews_lease() {
        let (lease, ms) = (RevokedLease::default(), Duration::from_millis);
        assert!(!lease.is_renewed(vote(1), ms(9_000), ms(400)));
        lease.record(vote(1), ms(1_000));
        for (term, contact_at, is_renewed) in [(1, 1_400, false), (1, 1_401, true), (2, 9_000, false)] {
            assert_eq!(lease.is_renewed(vote(term), ms(contact_at), ms(400)), is_renewed, "{term}, {contact_at}");
        }
    }
}
