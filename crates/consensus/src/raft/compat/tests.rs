//! Appends to a real node, from a peer that the tests play.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use leasehold_platform::net::Dialer;
use leasehold_state_machine::{LEVEL_MAX, StateMachine};
use openraft::errors::RPCError;
use openraft::network::{NetStreamAppend, RPCOption, RaftNetworkFactory};
use openraft::raft::{AppendEntriesRequest, StreamAppendError};
use tempfile::TempDir;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{mpsc, oneshot};

use crate::apply::published::PublishedState;
use crate::apply::snapshots::Snapshots;
use crate::raft::compat::stale_quorum::{Question, answer_questions};
use crate::raft::network::{Network, PeerLink};
use crate::storage::identity::IdentityFile;
use crate::testing::{self, Deaf, Node, SOON};
use crate::transport::Transport;
use crate::transport::address_book::AddressBook;
use crate::types::clock::Clock;
use crate::types::runtime::spawn;
use crate::types::timing::Timing;
use crate::types::{LeaderId, LogId, Term, TypeConfig, Vote};

struct Pair {
    node: Node,
    link: PeerLink,
    heartbeats: PeerLink,
    _folders: [TempDir; 2],
}

/// A node that forms a cluster of its own, and the way of another one to it.
async fn node_and_link() -> Pair {
    let folders = [TempDir::new().unwrap(), TempDir::new().unwrap()];
    let (node, member) = testing::start(folders[0].path()).await;
    let other = IdentityFile::open(folders[1].path(), 2).unwrap();
    other.join(node.state().cluster().unwrap()).unwrap();
    let book = AddressBook::new(String::new(), BTreeMap::new(), Vec::new());
    let transport = Transport::new(Arc::new(other), Dialer::tcp(), book, Timing::default(), Clock::system());
    let published = PublishedState::new(Clock::system(), StateMachine::default(), 0, LEVEL_MAX, Arc::new(Deaf));
    let mut network = Network::new(
        transport,
        Snapshots::new(folders[1].path().to_owned(), None, &published),
        published.awaited.clone(),
        Duration::from_millis(100),
    );
    let (link, heartbeats) = (network.new_client(1, &member).await, network.new_heartbeat_client(1, &member).await);
    Pair { node, link, heartbeats, _folders: folders }
}

/// Later than the term of any election in this test.
const LATER: u64 = u64::MAX / 2;

/// As the leader of a later term would send it.
fn append() -> AppendEntriesRequest<TypeConfig> {
    let leader_id = LeaderId { term: Term(LATER), node_id: 2 };
    let vote = Vote { leader_id, committed: true };
    AppendEntriesRequest { vote, prev_log_id: None, leader_commit: None, entries: Vec::new() }
}

fn option() -> RPCOption {
    RPCOption::new(SOON)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_that_stops_in_the_middle_of_a_stream_is_an_error() {
    let Pair { node, mut link, _folders, .. } = node_and_link().await;
    let requests = stream::once(ready(append())).chain(stream::pending());
    let mut answers = link.stream_append(Box::pin(requests), option()).await.unwrap();
    let first = tokio::time::timeout(SOON, answers.next()).await.expect("an answer");
    assert!(matches!(first, Some(Ok(Ok(_)))), "{first:?}");
    node.shutdown().await;
    let end = tokio::time::timeout(SOON, answers.next()).await.expect("an end");
    assert!(matches!(end, Some(Err(RPCError::Unreachable(_)))), "{end:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_whose_requests_are_all_answered_ends_without_an_error() {
    let Pair { node, mut link, _folders, .. } = node_and_link().await;
    let mut answers = link.stream_append(stream::once(ready(append())), option()).await.unwrap();
    let first = tokio::time::timeout(SOON, answers.next()).await.expect("an answer");
    assert!(matches!(first, Some(Ok(Ok(_)))), "{first:?}");
    let end = tokio::time::timeout(SOON, answers.next()).await.expect("an end");
    assert!(end.is_none(), "{end:?}");
    drop(answers);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_requests_of_a_stream_end_when_nobody_reads_its_answers() {
    let Pair { node, mut link, _folders, .. } = node_and_link().await;
    let (held, mut released) = oneshot::channel::<()>();
    let requests = stream::once(ready(append())).chain(stream::pending()).map(move |request| {
        let _ = &held;
        request
    });
    let mut answers = link.stream_append(Box::pin(requests), option()).await.unwrap();
    tokio::time::timeout(SOON, answers.next()).await.expect("an answer");
    assert_eq!(released.try_recv(), Err(TryRecvError::Empty), "they are still to be made");
    drop(answers);
    tokio::time::timeout(SOON, released).await.expect("the connection lets go of them").unwrap_err();
    node.shutdown().await;
}

/// All of them share a stream, on which answers come in the order of their requests.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_heartbeat_that_was_given_up_does_not_answer_the_next_one() {
    let Pair { node, heartbeats: mut link, _folders, .. } = node_and_link().await;
    // The node stands for election when it hears nothing for a while: each time it hears of a higher term.
    let heartbeat = |round: u64, prev_log_id| {
        let vote = Vote { leader_id: LeaderId { term: Term(LATER + 1_000 * round), node_id: 2 }, committed: true };
        stream::once(ready(AppendEntriesRequest { vote, prev_log_id, ..append() }))
    };
    let missing = Some(LogId { leader_id: LeaderId { term: Term(LATER), node_id: 2 }, index: 1_000_000 });
    let mut times_given_up = 0;
    for round in 1..=20 {
        let mut answers = link.stream_append(heartbeat(round, None), option()).await.unwrap();
        let answer = tokio::time::timeout(SOON, answers.next()).await.expect("an answer");
        assert!(matches!(answer, Some(Ok(Ok(_)))), "{answer:?}");
        assert!(answers.next().await.is_none());
        drop(answers);
        // Sent, or about to be. Its answer would be another one.
        let mut given_up = link.stream_append(heartbeat(round, missing), option());
        times_given_up += u32::from(futures_util::poll!(&mut given_up).is_pending());
    }
    assert!(times_given_up > 0, "all were answered at once");
    let mut answers = link.stream_append(heartbeat(21, missing), option()).await.unwrap();
    let answer = tokio::time::timeout(SOON, answers.next()).await.expect("an answer");
    assert!(matches!(answer, Some(Ok(Err(_)))), "{answer:?}");
    drop(answers);
    node.shutdown().await;
}

/// To the leader, this is a follower that acknowledged entries, was rolled back, and then rejected a heartbeat.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acknowledgement_that_a_heartbeat_conflict_overtakes_is_rejected() {
    let Pair { node, mut link, mut heartbeats, _folders } = node_and_link().await;
    let mut overtaken = link.stream_append(stream::once(ready(append())), option()).await.unwrap();
    let mut conflict = heartbeats.stream_append(stream::once(ready(conflicting())), option()).await.unwrap();
    assert!(matches!(conflict.next().await, Some(Ok(Err(StreamAppendError::Conflict(_))))));
    let stale = overtaken.next().await;
    assert!(!matches!(stale, Some(Ok(Ok(_)))), "{stale:?}");
    drop(overtaken);
    let fresh = link.stream_append(stream::once(ready(append())), option()).await.unwrap().next().await;
    assert!(matches!(fresh, Some(Ok(_))), "{fresh:?}");
    node.shutdown().await;
}

/// openraft has passed an acknowledgement to its core only when it polls for the next one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_heartbeat_conflict_waits_for_an_acknowledgement_that_openraft_is_handling() {
    let Pair { node, mut link, mut heartbeats, _folders } = node_and_link().await;
    let mut responses = link.stream_append(stream::once(ready(append())), option()).await.unwrap();
    assert!(matches!(responses.next().await, Some(Ok(Ok(_)))));
    let mut conflict = heartbeats.stream_append(stream::once(ready(conflicting())), option());
    assert!(tokio::time::timeout(Duration::from_millis(100), &mut conflict).await.is_err());
    assert!(responses.next().await.is_none());
    assert!(matches!(conflict.await.unwrap().next().await, Some(Ok(Err(StreamAppendError::Conflict(_))))));
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quorum_is_confirmed_only_for_the_vote_that_the_peer_follows() {
    let Pair { node, heartbeats, _folders, .. } = node_and_link().await;
    let (questions, receiver) = mpsc::channel(1);
    spawn(answer_questions(heartbeats, receiver));
    // The node follows the later vote once it has seen it, so the first response must not count for the last read.
    let (earlier, later) = (append().vote, conflicting().vote);
    for (vote, expected) in [(earlier, true), (later, true), (earlier, false)] {
        let (follows, response) = oneshot::channel();
        assert!(questions.send(Question { vote, follows }).await.is_ok());
        assert_eq!(response.await, Ok(expected));
    }
    node.shutdown().await;
}

/// Names an entry that the node does not have.
fn conflicting() -> AppendEntriesRequest<TypeConfig> {
    let leader_id = LeaderId { term: Term(LATER + 1_000), node_id: 2 };
    let prev_log_id = Some(LogId { leader_id, index: 1_000_000 });
    AppendEntriesRequest { vote: Vote { leader_id, committed: true }, prev_log_id, ..append() }
}
