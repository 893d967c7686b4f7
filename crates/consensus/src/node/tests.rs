//! Tests that need access to the internals of a running node.

use openraft::raft::{AppendEntriesRequest, VoteRequest};
use tempfile::TempDir;

use super::*;
use crate::leader::transfer::resign;
use crate::options::Tuning;
use crate::storage::Storage;
use crate::testing::{self, TEST_TIMEOUT};
use crate::types::term::Term;
use crate::types::timing::ROUND_TRIP_MAX;
use crate::types::{LogId, Vote, histogram};

/// Resets the node's published applied index to 0 and returns the old value. In an idle cluster, nothing else
/// updates it.
async fn simulate_lag(node: &Node) -> u64 {
    node.read_barrier(deadline_after(TEST_TIMEOUT)).await.unwrap();
    let applied = node.instance.published.applied_index();
    node.instance.published.set_applied_index(0);
    applied
}

async fn wait_for_readiness(node: &Node, expected: impl Fn(&Readiness) -> bool) {
    let wait = async {
        while !expected(&node.readiness()) {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, wait).await.unwrap_or_else(|_| panic!("{:?}", node.readiness()));
}

/// A single entry can take as long to apply as thousands of others.
#[tokio::test]
async fn lagging_node_is_not_ready() {
    let dir = TempDir::new().unwrap();
    let (node, _) = testing::start_node(dir.path()).await;
    wait_for_readiness(&node, |readiness| *readiness == Readiness::Ready).await;
    let applied = simulate_lag(&node).await;
    let message = format!("catching up: applied log entry 0 of {applied}");
    wait_for_readiness(&node, |readiness| *readiness == Readiness::NotReady(message.clone())).await;
    node.instance.published.set_applied_index(applied);
    wait_for_readiness(&node, |readiness| *readiness == Readiness::Ready).await;
    node.shutdown().await;
}

#[tokio::test]
async fn read_on_lagging_node_waits_until_its_deadline() {
    let dir = TempDir::new().unwrap();
    let leader_wait_max = Duration::from_millis(100);
    let tuning = Tuning { leader_wait_max, ..Tuning::default() };
    let (node, _) = testing::start_node_with(dir.path(), tuning, Storage::on_disk()).await;
    let applied = simulate_lag(&node).await;
    let error = node.read_barrier(deadline_after(2 * leader_wait_max)).await.unwrap_err();
    assert!(matches!(&error, ReadError::NotReady { reason } if reason.contains("catching up")), "{error}");
    let mut read = std::pin::pin!(node.read_barrier(deadline_after(TEST_TIMEOUT)));
    let result = tokio::time::timeout(3 * leader_wait_max, read.as_mut()).await;
    assert!(result.is_err(), "should still wait: {result:?}");
    node.instance.published.set_applied_index(applied);
    read.await.unwrap();
    node.shutdown().await;
}

async fn start_leader_that_never_campaigns_again(dir: &TempDir) -> Node {
    let (node, _) = testing::start_node(dir.path()).await;
    wait_for_readiness(&node, |readiness| *readiness == Readiness::Ready).await;
    node.instance().failover.is_plain_raft.store(true, Ordering::Relaxed);
    node.instance().raft.runtime_config().elect(false);
    node
}

/// Makes the node follow `leader` in term 100. That leader then falls silent.
async fn depose(node: &Node, leader: RaftId) {
    let vote = Vote::new_committed(Term(100), leader);
    let heartbeat = AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
    node.instance().raft.append_entries(heartbeat).await.unwrap().unwrap();
}

#[tokio::test]
async fn resigning_leader_stops_waiting_for_its_successor_once_it_is_deposed() {
    let dir = TempDir::new().unwrap();
    let node = start_leader_that_never_campaigns_again(&dir).await;
    let instance = node.instance();
    // Node 2 never catches up, and its disk would justify an hour of waiting.
    let resignation = resign(&instance.leadership, RaftId(2), Duration::from_secs(3_600));
    let both = futures_util::future::join(resignation, depose(&node, RaftId(3)));
    let (has_leader, ()) = tokio::time::timeout(TEST_TIMEOUT, both).await.expect("still waiting");
    assert!(has_leader);
    node.shutdown().await;
}

/// At distant sites, a leader appends entries while a challenge is in flight, and would otherwise outdate every one.
#[tokio::test]
async fn challenge_is_granted_although_the_log_has_grown_since() {
    let dir = TempDir::new().unwrap();
    let node = start_leader_that_never_campaigns_again(&dir).await;
    depose(&node, RaftId(2)).await;
    let instance = node.instance();
    let pre_vote = async |term, last_log_id| {
        let request = VoteRequest::new(Vote::new(Term(term), RaftId(3)), last_log_id);
        instance.failover.handle_pre_vote(request).await.unwrap()
    };
    let last = pre_vote(101, None).await.last_log_id;
    let lease_expiry = async {
        while !pre_vote(101, last).await.vote_granted {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, lease_expiry).await.expect("the leader lease expires");

    let outdated = last.map(|last| LogId { index: last.index - 1, ..last });
    assert!(!pre_vote(101, outdated).await.vote_granted);
    let response = pre_vote(u64::MAX, outdated).await;
    assert_eq!((response.vote_granted, response.last_log_id), (true, last), "the challenger compares the logs");
    node.shutdown().await;
}

fn assert_send<T: Send>(_: T) {}

/// Servers move these futures between threads.
#[expect(dead_code, reason = "only needs to compile")]
fn node_futures_are_send(node: &Node, operation: Operation, at: Instant) {
    assert_send(node.submit(operation, at));
    assert_send(node.read_barrier(at));
    assert_send(node.status());
    assert_send(node.raise_level(None, at));
    assert_send(node.transfer_leader(None, at));
    assert_send(node.wait_for_stop());
    assert_send(node.shutdown());
}

/// A new leader resumes log time from its last contact with the previous one.
#[tokio::test]
async fn leader_contact_advances_unlogged_time() {
    let dir = TempDir::new().unwrap();
    let (node, _) = testing::start_node(dir.path()).await;
    let instance = node.instance();
    // Every applied entry resets the unlogged time, so one contact may not be enough.
    let advanced = async {
        loop {
            tokio::time::sleep(RETRY_INTERVAL).await;
            let before = instance.published.log_clock.unlogged_time.elapsed();
            instance.leadership.record_leader_contact();
            if instance.published.log_clock.unlogged_time.elapsed() > before {
                break;
            }
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, advanced).await.expect("the contact is recorded");
    assert!(instance.leadership.leader_contact_age().is_some());
    node.shutdown().await;
}

/// Otherwise a distant voter that is out of memory would be ignored between two heartbeats.
#[tokio::test]
async fn distant_peer_counts_as_responsive_for_longer() {
    let dir = TempDir::new().unwrap();
    let (node, _) = testing::start_node(dir.path()).await;
    let (instance, tuning) = (node.instance(), Tuning::default());
    tokio::time::pause();
    instance.network.peer_stats.for_peer(RaftId(2)).record_response(histogram::now());
    tokio::time::advance(3 * tuning.election_max).await;
    assert!(instance.leadership.responsive_peers().is_empty());
    instance.transport.timing.update(ROUND_TRIP_MAX, false, tuning.election_min, tuning.election_max);
    assert!(instance.leadership.responsive_peers().contains_key(&RaftId(2)));
    tokio::time::resume();
    node.shutdown().await;
}
