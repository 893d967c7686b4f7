//! Tests of which peer messages a node accepts.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::{Stream, stream};
use leasehold_consensus::Tuning;
use leasehold_proto::peer::peer_client::PeerClient;
use leasehold_proto::peer::{
    AppendRequest, AppendResponse, HandOverRequest, IdentifyRequest, IdentifyResponse, LeaderId, LogId,
    ReadIndexRequest, TransferLeaderRequest, Vote, VoteRequest,
};
use tokio_stream::StreamExt as _;
use tonic::transport::Channel;
use tonic::{Code, Request, Status, Streaming};

use crate::cluster::{Cluster, TIMEOUT, applied_index};

/// A client of a node's peer port that poses as a peer.
struct FakePeer {
    client: PeerClient<Channel>,
    target_identity: IdentifyResponse,
}

impl FakePeer {
    async fn dial(cluster: &Cluster, id: u64) -> Self {
        let mut client = PeerClient::connect(format!("http://{}", cluster.peers[&id])).await.unwrap();
        let target_identity = client.identify(IdentifyRequest::default()).await.unwrap().into_inner();
        Self { client, target_identity }
    }

    /// Sends a read index request from node 1 with the incarnation `from` to node 1 with the incarnation `to`.
    async fn send_read_index(&mut self, from: u64, to: u64, cluster: &str) -> Result<(), Status> {
        let mut request = Request::new(ReadIndexRequest {});
        let metadata = request.metadata_mut();
        metadata.insert("leasehold-from", format!("1-{from:016x}").parse().unwrap());
        metadata.insert("leasehold-to", format!("1-{to:016x}").parse().unwrap());
        metadata.insert("leasehold-cluster", cluster.parse().unwrap());
        self.client.read_index(request).await.map(drop)
    }

    /// Sends the same heartbeat repeatedly as `from`, until the node stops.
    async fn repeat_heartbeat(mut self, from: IdentifyResponse, heartbeat: AppendRequest) {
        let heartbeats = stream::repeat(heartbeat).throttle(Duration::from_micros(500));
        let mut responses = self.append(&from, heartbeats).await.unwrap();
        while let Ok(Some(_)) = responses.message().await {}
    }

    /// Opens a heartbeat stream as `from`.
    async fn append(
        &mut self,
        from: &IdentifyResponse,
        heartbeats: impl Stream<Item = AppendRequest> + Send + 'static,
    ) -> Result<Streaming<AppendResponse>, Status> {
        let mut request = self.request_from(from, heartbeats);
        request.metadata_mut().insert("leasehold-heartbeats", "1".parse().unwrap());
        Ok(self.client.append(request).await?.into_inner())
    }

    fn request_from<T>(&self, from: &IdentifyResponse, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let metadata = request.metadata_mut();
        for (header, node) in [("leasehold-from", from), ("leasehold-to", &self.target_identity)] {
            metadata.insert(header, format!("{}-{:016x}", node.node_id, node.incarnation).parse().unwrap());
        }
        metadata.insert("leasehold-cluster", from.cluster_id.as_ref().unwrap().parse().unwrap());
        request
    }
}

fn assert_rejected(result: Result<(), Status>, reason: &str) {
    let status = result.unwrap_err();
    assert!(status.code() == Code::FailedPrecondition && status.message().contains(reason), "{status}");
}

/// Votes and entries addressed to a lost data directory must not be delivered to its replacement.
#[tokio::test]
async fn message_to_wrong_incarnation_is_rejected() {
    let cluster = Cluster::start(1, Tuning::default()).await;
    cluster.wait_for_leader().await;
    let mut peer = FakePeer::dial(&cluster, 1).await;
    let (own, id) = (peer.target_identity.incarnation, peer.target_identity.cluster_id.clone().unwrap());
    peer.send_read_index(own, own, &id).await.unwrap();
    assert_rejected(peer.send_read_index(own, own ^ 1, &id).await, "wiped or swapped");
}

/// A sender whose incarnation (data directory id) differs from the one in the membership lacks that member's vote and
/// acknowledged entries.
#[tokio::test]
async fn message_from_wrong_incarnation_or_cluster_is_rejected() {
    let cluster = Cluster::start(1, Tuning::default()).await;
    cluster.wait_for_leader().await;
    let mut peer = FakePeer::dial(&cluster, 1).await;
    let (own, id) = (peer.target_identity.incarnation, peer.target_identity.cluster_id.clone().unwrap());
    assert_rejected(peer.send_read_index(own ^ 1, own, &id).await, "is registered with data directory");
    assert_rejected(peer.send_read_index(own, own, "0123456789abcdef").await, "belongs to cluster");
}

/// The leader delays commit notices only for a follower that reports no subscribers.
#[tokio::test]
async fn append_response_reports_whether_the_node_has_subscribers() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.acquire(1, "before").await;
    cluster.wait_for_catch_up().await;
    let sender = FakePeer::dial(&cluster, 2).await.target_identity;
    let vote = Some(Vote { leader: Some(LeaderId { term: 0, node: 2 }), committed: true });
    for without_subscribers in [true, false] {
        cluster.observer.without_subscribers.store(without_subscribers, Ordering::Relaxed);
        let heartbeat = stream::iter([AppendRequest { vote, ..Default::default() }]);
        let mut responses = FakePeer::dial(&cluster, 3).await.append(&sender, heartbeat).await.unwrap();
        assert_eq!(responses.message().await.unwrap().unwrap().without_subscribers, without_subscribers);
    }
}

/// After a data directory has been rolled back, a former leader can announce a commit that the new leader's log lacks.
#[tokio::test]
async fn new_leader_ignores_commit_index_of_former_leader() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.acquire(2, "before").await;
    let former = FakePeer::dial(&cluster, 2).await.target_identity;
    cluster.stop(2).await;
    // The message must arrive between an election and its first commit.
    for round in 0..3 {
        cluster.wait_until_ready(1).await;
        cluster.acquire(1, &format!("round {round}")).await;
        let lost = LogId { index: 1_000, ..FakePeer::dial(&cluster, 1).await.target_identity.last.unwrap() };
        let vote = Vote { leader: Some(LeaderId { term: 0, node: 2 }), committed: true };
        let heartbeat =
            AppendRequest { vote: Some(vote), leader_commit: Some(lost), alone: true, ..Default::default() };
        for id in [1, 3] {
            cluster.stop(id).await;
        }
        for id in [1, 3] {
            cluster.restart(id).await;
            tokio::spawn(FakePeer::dial(&cluster, id).await.repeat_heartbeat(former.clone(), heartbeat.clone()));
        }
    }
    cluster.wait_until_ready(1).await;
    cluster.acquire(1, "after").await;
    assert!(cluster.nodes.values().all(|node| applied_index(node) < 1_000));
}

/// The fake peer poses as node 2 with a rolled-back data directory. The real node 2 then plays the part of the repaired
/// node.
#[tokio::test]
async fn node_can_lead_after_log_conflict_is_repaired() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    for needs_vote_of_3 in [false, true] {
        cluster.acquire(2, &format!("before {needs_vote_of_3}")).await;
        cluster.wait_for_catch_up().await;
        let rolled_back = FakePeer::dial(&cluster, 2).await.target_identity;
        cluster.stop(2).await;
        let leader = Some(LeaderId { term: u64::MAX / 2, node: 2 });
        let vote = Some(Vote { leader, committed: true });
        // After the conflict, even a heartbeat without a previous log id is rejected in that term.
        for prev in [Some(LogId { leader, index: 1 }), None] {
            let message = stream::iter([AppendRequest { vote, prev, ..Default::default() }]);
            if let Ok(mut responses) = FakePeer::dial(&cluster, 3).await.append(&rolled_back, message).await {
                assert_eq!(responses.message().await.unwrap(), None);
            }
        }
        cluster.restart(2).await;
        cluster.wait_until_ready(2).await;
        if needs_vote_of_3 {
            cluster.stop(1).await;
        }
        cluster.transfer_leader(2).await;
        cluster.acquire(3, &format!("after {needs_vote_of_3}")).await;
        cluster.wait_for_catch_up().await;
    }
}

/// The successor stops after it was chosen. openraft accepts no entries from the start of a transfer until an election.
#[tokio::test]
async fn stalled_transfer_ends_with_an_election() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    // If log time advances just after the successor stops, the transfer is cancelled before it starts.
    for round in 0..5 {
        let before = cluster.acquire(1, &format!("before {round}")).await;
        let leader = cluster.wait_for_leader().await;
        let (successor, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
        let mut peer = FakePeer::dial(&cluster, leader).await;
        let sender = FakePeer::dial(&cluster, other).await.target_identity;
        let term = cluster.nodes[&leader].metrics().await.term;
        cluster.wait_for_catch_up().await;
        cluster.stop(successor).await;
        let request = peer.request_from(&sender, HandOverRequest { to: successor });
        assert_ne!(peer.client.hand_over(request).await.unwrap().into_inner().leader, Some(successor));
        assert!(cluster.acquire(other, &format!("after {round}")).await > before);
        if cluster.nodes[&leader].metrics().await.term > term {
            return;
        }
        cluster.restart(successor).await;
        cluster.wait_until_ready(successor).await;
    }
    panic!("no transfer started");
}

/// A follower revokes the lease when it takes its leader for gone, for example because a firewall refuses a connection.
#[tokio::test]
async fn follower_rejects_pre_votes_again_once_its_leader_has_stayed() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.acquire(1, "before").await;
    let rejected = async {
        loop {
            let id = cluster.wait_for_leader().await;
            cluster.wait_for_catch_up().await;
            let leader = FakePeer::dial(&cluster, id).await.target_identity;
            let mut follower = FakePeer::dial(&cluster, id % 3 + 1).await;
            let rival = FakePeer::dial(&cluster, (id + 1) % 3 + 1).await.target_identity;
            let vote = Some(Vote { leader: leader.last.unwrap().leader, committed: true });
            let revocation = TransferLeaderRequest { from: vote, to: id, last: None, automatic: true };
            follower.client.transfer_leader(follower.request_from(&leader, revocation)).await.unwrap();

            let candidate = LeaderId { term: leader.last.unwrap().leader.unwrap().term + 1, node: rival.node_id };
            let pre_vote = VoteRequest {
                vote: Some(Vote { leader: Some(candidate), committed: false }),
                last: leader.last.map(|last| LogId { index: u64::MAX >> 1, ..last }),
                leadership_transfer: false,
                pre_vote: true,
            };
            let mut was_granted = false;
            loop {
                let response =
                    follower.client.vote(follower.request_from(&rival, pre_vote)).await.unwrap().into_inner();
                // On a busy machine, an election may come in between.
                if response.vote != vote {
                    break;
                } else if was_granted && !response.granted {
                    return;
                }
                was_granted |= response.granted;
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
    };
    tokio::time::timeout(TIMEOUT, rejected).await.expect("the lease should be revoked, and then renewed");
}

/// The test gives a follower the vote that it would have if the leader had been rolled back from a later term.
#[tokio::test]
async fn leader_is_elected_anew_if_peer_has_its_lost_vote() {
    for committed in [false, true] {
        let mut cluster = Cluster::start(3, Tuning::default()).await;
        cluster.acquire(1, "before").await;
        cluster.wait_for_catch_up().await;
        let leader = cluster.wait_for_leader().await;
        let sender = FakePeer::dial(&cluster, leader).await.target_identity;
        let lost = LeaderId { term: sender.last.unwrap().leader.unwrap().term + 5, node: leader };
        let vote = Some(Vote { leader: Some(lost), committed });
        let mut follower = FakePeer::dial(&cluster, leader % 3 + 1).await;
        if committed {
            let heartbeat = stream::iter([AppendRequest { vote, ..Default::default() }]);
            follower.append(&sender, heartbeat).await.unwrap().message().await.unwrap().unwrap();
        } else {
            let last = Some(LogId { leader: Some(lost), index: u64::MAX });
            let request = VoteRequest { vote, last, leadership_transfer: true, pre_vote: false };
            let request = follower.request_from(&sender, request);
            assert!(follower.client.vote(request).await.unwrap().into_inner().granted);
        }
        let term_of_next_entry = async {
            loop {
                let last = FakePeer::dial(&cluster, leader).await.target_identity.last;
                match last.unwrap().leader.unwrap().term {
                    term if term >= lost.term => break term,
                    _ => tokio::time::sleep(Duration::from_millis(20)).await,
                }
            }
        };
        let term = tokio::time::timeout(TIMEOUT, term_of_next_entry).await.expect("no leader was elected");
        assert!(term > lost.term, "the lost term was led again");
        cluster.acquire(leader, "after").await;
        cluster.wait_for_catch_up().await;
    }
}
