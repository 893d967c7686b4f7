//! Tests that send appends, votes and snapshots to a real node from a simulated peer.

use std::collections::BTreeMap;
use std::future::{pending, ready};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use leasehold_platform::net::Dialer;
use leasehold_state_machine::storage::SnapshotFile;
use leasehold_state_machine::{Batch, BootstrapCluster, Command, LEVEL_MAX, Limits, LogTime, Operation, StateMachine};
use openraft::errors::RPCError;
use openraft::network::{NetSnapshot, NetStreamAppend, NetVote, RPCOption, RaftNetworkFactory};
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use tempfile::TempDir;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use crate::apply::applier::to_raft_snapshot;
use crate::apply::published::PublishedState;
use crate::apply::snapshots::SnapshotStore;
use crate::raft::network::{Network, PeerLink};
use crate::storage::identity::IdentityFile;
use crate::testing::{self, Node, NoopObserver, TEST_TIMEOUT};
use crate::transport::Transport;
use crate::transport::address_book::AddressBook;
use crate::types::clock::Clock;
use crate::types::timing::AdaptiveTiming;
use crate::types::{LeaderId, LogId, RaftId, Term, TypeConfig, Vote, entry_id};

struct LinkFixture {
    node: Node,
    link: PeerLink,
    heartbeat_link: PeerLink,
    _dirs: [TempDir; 2],
}

/// Starts a single-node cluster, and creates links to it from a simulated second node.
async fn link_fixture() -> LinkFixture {
    let dirs = [TempDir::new().unwrap(), TempDir::new().unwrap()];
    let (node, member) = testing::start_node(dirs[0].path()).await;
    let other = IdentityFile::open(dirs[1].path(), 2).unwrap();
    other.record_cluster(node.state().cluster().unwrap()).unwrap();
    let book = AddressBook::new(String::new(), BTreeMap::new(), Vec::new());
    let transport = Transport::new(Arc::new(other), Dialer::tcp(), book, AdaptiveTiming::default(), Clock::system());
    let published = PublishedState::new(Clock::system(), StateMachine::default(), 0, LEVEL_MAX, Arc::new(NoopObserver));
    let mut network = Network::new(
        transport,
        SnapshotStore::new(dirs[1].path().to_owned(), None, &published),
        published.commit_notices(tokio::sync::watch::channel(0).1, Duration::from_millis(100)),
    );
    let (link, heartbeat_link) =
        (network.new_client(RaftId(1), &member).await, network.new_heartbeat_client(RaftId(1), &member).await);
    LinkFixture { node, link, heartbeat_link, _dirs: dirs }
}

/// Higher than the term of any election in these tests.
const HIGH_TERM: u64 = u64::MAX / 2;

/// Returns an empty append from the leader of a higher term.
fn append_request() -> AppendEntriesRequest<TypeConfig> {
    let leader_id = LeaderId { term: Term(HIGH_TERM), node_id: RaftId(2) };
    let vote = Vote { leader_id, committed: true };
    AppendEntriesRequest { vote, prev_log_id: None, leader_commit: None, entries: Vec::new() }
}

fn rpc_option() -> RPCOption {
    RPCOption::new(TEST_TIMEOUT)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peer_shutdown_mid_stream_returns_error() {
    let LinkFixture { node, mut link, _dirs, .. } = link_fixture().await;
    let requests = stream::once(ready(append_request())).chain(stream::pending());
    let mut responses = link.stream_append(Box::pin(requests), rpc_option()).await.unwrap();
    let first = tokio::time::timeout(TEST_TIMEOUT, responses.next()).await.expect("no response");
    assert!(matches!(first, Some(Ok(Ok(_)))), "{first:?}");
    node.shutdown().await;
    let end = tokio::time::timeout(TEST_TIMEOUT, responses.next()).await.expect("the stream should end");
    assert!(matches!(end, Some(Err(RPCError::Unreachable(_)))), "{end:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fully_acknowledged_stream_ends_without_error() {
    let LinkFixture { node, mut link, _dirs, .. } = link_fixture().await;
    let mut responses = link.stream_append(stream::once(ready(append_request())), rpc_option()).await.unwrap();
    let first = tokio::time::timeout(TEST_TIMEOUT, responses.next()).await.expect("no response");
    assert!(matches!(first, Some(Ok(Ok(_)))), "{first:?}");
    let end = tokio::time::timeout(TEST_TIMEOUT, responses.next()).await.expect("the stream should end");
    assert!(end.is_none(), "{end:?}");
    drop(responses);
    node.shutdown().await;
}

/// The runtime has one thread, so the connection does not run between the drop and the check.
#[tokio::test]
async fn dropping_response_stream_drops_request_stream_at_once() {
    let LinkFixture { node, mut link, _dirs, .. } = link_fixture().await;
    let (held, mut released) = oneshot::channel::<()>();
    let requests = stream::once(ready(append_request())).chain(stream::pending()).map(move |request| {
        let _ = &held;
        request
    });
    let mut responses = link.stream_append(Box::pin(requests), rpc_option()).await.unwrap();
    tokio::time::timeout(TEST_TIMEOUT, responses.next()).await.expect("no response");
    assert_eq!(released.try_recv(), Err(TryRecvError::Empty), "the requests are still open");
    drop(responses);
    assert_eq!(released.try_recv(), Err(TryRecvError::Closed));
    node.shutdown().await;
}

/// All heartbeats share one stream, on which responses arrive in request order.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn response_to_abandoned_heartbeat_is_not_reused() {
    let LinkFixture { node, heartbeat_link: mut link, _dirs, .. } = link_fixture().await;
    // The node campaigns if it receives nothing for a while, so each round uses a higher term.
    let heartbeat = |round: u64, prev_log_id| {
        let vote =
            Vote { leader_id: LeaderId { term: Term(HIGH_TERM + 1_000 * round), node_id: RaftId(2) }, committed: true };
        stream::once(ready(AppendEntriesRequest { vote, prev_log_id, ..append_request() }))
    };
    let missing = Some(LogId { leader_id: LeaderId { term: Term(HIGH_TERM), node_id: RaftId(2) }, index: 1_000_000 });
    let mut abandoned_count = 0;
    for round in 1..=20 {
        let mut responses = link.stream_append(heartbeat(round, None), rpc_option()).await.unwrap();
        let response = tokio::time::timeout(TEST_TIMEOUT, responses.next()).await.expect("no response");
        assert!(matches!(response, Some(Ok(Ok(_)))), "{response:?}");
        assert!(responses.next().await.is_none());
        drop(responses);
        // Abandon a heartbeat that has been sent or is about to be. Its response would be a conflict, so the next
        // heartbeat would fail if it received that response by mistake.
        let mut abandoned = link.stream_append(heartbeat(round, missing), rpc_option());
        abandoned_count += u32::from(futures_util::poll!(&mut abandoned).is_pending());
    }
    assert!(abandoned_count > 0, "no heartbeat was abandoned");
    let mut responses = link.stream_append(heartbeat(21, missing), rpc_option()).await.unwrap();
    let response = tokio::time::timeout(TEST_TIMEOUT, responses.next()).await.expect("no response");
    assert!(matches!(response, Some(Ok(Err(_)))), "{response:?}");
    drop(responses);
    node.shutdown().await;
}

/// Gives the node a vote for the sender in a later term, as if the sender had been rolled back from that term.
/// `exchange` then sends a request with the sender's older vote, and returns the vote that openraft would receive.
async fn assert_lost_vote_is_disowned(link: &mut PeerLink, exchange: impl AsyncFn(&mut PeerLink, Vote) -> Vote) {
    // The node campaigns if it receives nothing for a while. It then responds with its own vote, and the round repeats.
    for round in 1..=20 {
        let term = Term(HIGH_TERM + 1_000 * round);
        let heartbeat = AppendEntriesRequest { vote: Vote::new_committed(term, RaftId(2)), ..append_request() };
        let mut responses = link.stream_append(stream::once(ready(heartbeat)), rpc_option()).await.unwrap();
        let response = tokio::time::timeout(TEST_TIMEOUT, responses.next()).await.expect("no response");
        assert!(matches!(response, Some(Ok(Ok(_)))), "{response:?}");
        drop(responses);
        let received = exchange(link, append_request().vote).await;
        if received.leader_id.node_id != RaftId(1) {
            assert_eq!(received, Vote::new(term, RaftId(0)), "the vote should be for nobody");
            return;
        }
    }
    panic!("the node has campaigned in every round");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_vote_in_response_to_vote_request_is_disowned() {
    let LinkFixture { node, mut link, _dirs, .. } = link_fixture().await;
    assert_lost_vote_is_disowned(&mut link, async |link, vote| {
        let request = VoteRequest::new(Vote { committed: false, ..vote }, None);
        link.vote(request, rpc_option()).await.unwrap().vote
    })
    .await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_vote_in_response_to_snapshot_is_disowned() {
    let LinkFixture { node, mut link, _dirs, .. } = link_fixture().await;
    // The node checks the snapshot's cluster before it compares the votes.
    let cluster = node.state().cluster().unwrap();
    let bootstrap = BootstrapCluster { cluster, counter_start: 1, limits: Limits::default(), level: LEVEL_MAX };
    let last = entry_id(LogId { leader_id: append_request().vote.leader_id, index: 1_000_000 });
    let commands = vec![Command::new(Operation::Bootstrap(bootstrap))];
    let (mut state, dir) = (StateMachine::new(), TempDir::new().unwrap());
    state.apply(last, &Batch { time: LogTime(0), stamped_by: last.leader, commands });
    let file = SnapshotFile::write_from_state(dir.path(), &mut state).unwrap();
    assert_lost_vote_is_disowned(&mut link, async |link, vote| {
        let snapshot = to_raft_snapshot(file.clone()).unwrap();
        link.full_snapshot(vote, snapshot, pending(), rpc_option()).await.unwrap().vote
    })
    .await;
    node.shutdown().await;
}
