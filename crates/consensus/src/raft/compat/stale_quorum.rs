//! Confirms for every read that a quorum still follows this leader.
//!
//! openraft reports when a quorum last acknowledged the leader. However, it treats the response to an append as
//! acknowledging every request that ends at the same entry, even one that the follower has not received yet. A leader
//! that was paused could therefore mistake responses from before the pause for new ones, and serve a stale read.
//!
//! Reads therefore send their own heartbeats, which a follower accepts only if it has not voted for another node since.
//!
//! Tested by `vote_check_succeeds_only_for_peers_current_vote`. Remove this file when openraft matches each
//! response to the request that it acknowledges.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, FuturesUnordered};
use futures_util::{FutureExt as _, StreamExt as _};
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use crate::raft::network::{Network, PeerLink};
use crate::raft::{Raft, membership};
use crate::transport::ConnectionPurpose;
use crate::types::runtime::spawn;
use crate::types::{Member, RaftId, Vote, voter_members};

/// The delay before retrying a peer that was unreachable.
const RECONNECT_DELAY: Duration = Duration::from_millis(20);

/// The maximum number of reads that can wait for one peer's response.
const PENDING_CHECKS_MAX: usize = 65_536;

/// The queue of checks for one peer. Checks that arrive while a heartbeat is in flight share the next heartbeat.
struct PeerQueue {
    member: Member,
    checks: mpsc::Sender<VoteCheck>,
}

pub(super) struct VoteCheck {
    pub(super) vote: Vote,
    pub(super) reply: oneshot::Sender<bool>,
}

/// Checks whether the other voters still follow this node.
pub(crate) struct QuorumChecker {
    raft: Raft,
    network: Arc<Network>,
    peers: Mutex<BTreeMap<RaftId, PeerQueue>>,
}

impl QuorumChecker {
    pub(crate) fn new(raft: Raft, network: Arc<Network>) -> Self {
        Self { raft, network, peers: Mutex::default() }
    }

    /// Returns the vote under which this node is the leader, or `None` if it is not the leader.
    pub(crate) async fn own_vote(&self) -> Option<Vote> {
        let vote = self.raft.with_raft_state(|state| *state.vote_ref()).await.ok()?;
        (vote.committed && vote.leader_id.node_id == *self.raft.node_id()).then_some(vote)
    }

    /// Returns whether a quorum followed the leader with this vote at some point after the call started. If so, no
    /// leader with a later vote had been elected before the call.
    pub(crate) async fn confirm_leadership(&self, vote: Vote) -> bool {
        let own = *self.raft.node_id();
        let latest = membership::latest(&self.raft);
        let is_quorum = |following: &BTreeSet<RaftId>| {
            latest.get_joint_config().iter().all(|config| 2 * config.intersection(following).count() > config.len())
        };
        let mut following = BTreeSet::from([own]);
        let mut responses = FuturesUnordered::new();
        for (id, member) in voter_members(latest.membership()).filter(|(id, _)| *id != own) {
            responses.push(self.check_peer(id, member, vote).map(move |is_following| (id, is_following)));
        }
        while !is_quorum(&following) {
            match responses.next().await {
                Some((id, true)) => drop(following.insert(id)),
                Some((_, false)) => {}
                None => return false,
            }
        }
        true
    }

    fn check_peer(&self, id: RaftId, member: &Member, vote: Vote) -> impl Future<Output = bool> + Send + use<> {
        let (reply, response) = oneshot::channel();
        let mut peers = self.peers.lock();
        if peers.get(&id).is_none_or(|peer| peer.member != *member) {
            let (checks, receiver) = mpsc::channel(PENDING_CHECKS_MAX);
            spawn(run_vote_checks(self.network.new_link(id, member, ConnectionPurpose::Control), receiver));
            peers.insert(id, PeerQueue { member: member.clone(), checks });
        }
        // A full queue means that the peer has been unresponsive for a long time, so the check fails.
        let _queued = peers[&id].checks.try_send(VoteCheck { vote, reply });
        async move { response.await.unwrap_or(false) }
    }
}

pub(super) async fn run_vote_checks(mut link: PeerLink, mut checks: mpsc::Receiver<VoteCheck>) {
    let mut batch = Vec::new();
    while checks.recv_many(&mut batch, PENDING_CHECKS_MAX).await > 0 {
        let Some(vote) = batch.last().map(|last| last.vote) else { return };
        let heartbeat = AppendEntriesRequest { vote, prev_log_id: None, leader_commit: None, entries: Vec::new() };
        let responses = link.send_heartbeats(stream::iter([heartbeat])).await;
        let response = responses.ok().and_then(|mut responses| responses.pop()?.ok());
        for check in batch.drain(..) {
            // The read may already have reached a quorum and dropped the receiver.
            let _ = check.reply.send(matches!(response, Some(Ok(_))) && check.vote == vote);
        }
        if response.is_none() {
            // Avoid redialing a dead peer for every read.
            tokio::time::sleep(RECONNECT_DELAY).await;
        }
    }
}
