//! Tests of submitting commands, and of the log entries that result.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_consensus::{SubmitError, SubmitOutcome, SubmitPipeline, Tuning, debug};
use leasehold_state_machine::{
    CALL_MS_MAX, CancelAcquire, CancelOutcome, HeldLock, LOG_TIME_STEP_MS_MAX, Operation, Outcome, Release, RequestId,
};
use serde_json::Value;

use crate::cluster::{Cluster, TIMEOUT, is_held_with_token};

/// Returns the commands with the given operation from the log of node 1, which must be stopped.
fn logged_commands(cluster: &Cluster, operation: &str) -> Vec<Value> {
    let mut dump = Vec::new();
    debug::dump_log(&cluster.data_dir(1), &mut dump).unwrap();
    let lines = dump.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    let entries = lines.map(|line| serde_json::from_slice::<Value>(line).unwrap());
    let commands = entries.flat_map(|entry| entry["commands"].as_array().cloned().unwrap_or_default());
    commands.filter(|command| command["operation"].get(operation).is_some()).collect()
}

/// A cancel is retried until the current leader responds. With a deadline, delayed cancels would be rejected, and those
/// are the ones that matter most.
#[tokio::test]
async fn cancel_is_logged_without_deadline() {
    let mut cluster = Cluster::start(1, Tuning::default()).await;
    cluster.wait_for_leader().await;
    let cancel = CancelAcquire { request: RequestId { client: 7, counter: 5 }, attempt: 1, unless_renewed: false };
    let outcome = cluster.submit(1, Operation::CancelAcquire(cancel)).await.unwrap();
    assert_eq!(outcome, Outcome::Cancelled(CancelOutcome::NotFound));
    cluster.stop(1).await;
    let cancels = logged_commands(&cluster, "CancelAcquire");
    assert!(cancels.len() == 1 && cancels[0]["not_after"].is_null(), "{cancels:?}");
}

/// A command must not take effect after its deduplication record has expired.
#[tokio::test]
async fn acquire_is_logged_with_client_deadline() {
    let mut cluster = Cluster::start(1, Tuning::default()).await;
    cluster.wait_for_leader().await;
    cluster.acquire(1, "a").await;
    let now = cluster.nodes[&1].state().now().0;
    cluster.stop(1).await;
    let acquires = logged_commands(&cluster, "Acquire");
    assert_eq!(acquires.len(), 1);
    let not_after = acquires[0]["not_after"].as_u64().expect("an acquire has a deadline");
    let timeout_ms = u64::try_from(TIMEOUT.as_millis()).unwrap().min(CALL_MS_MAX);
    assert!(
        not_after > timeout_ms / 2 && not_after <= now + LOG_TIME_STEP_MS_MAX + timeout_ms,
        "{not_after}, at {now}"
    );
}

/// Waits for all pending submissions, and returns their results by name.
async fn collect_results(
    submissions: &mut SubmitPipeline<String>,
) -> BTreeMap<String, Result<SubmitOutcome, SubmitError>> {
    let mut results = BTreeMap::new();
    let mut completed = Vec::new();
    while !submissions.is_empty() {
        tokio::time::timeout(TIMEOUT, submissions.wait_for_completions(&mut completed))
            .await
            .expect("no response in time");
        for (name, result) in completed.drain(..) {
            assert!(results.insert(name.clone(), result).is_none(), "duplicate result for {name}");
        }
    }
    results
}

/// All commands are submitted through a follower, and the leader stops while half of them are in flight.
#[tokio::test]
async fn batched_submissions_complete_across_leader_change() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    let leader = cluster.wait_for_leader().await;
    cluster.acquire(leader, "first").await;
    let follower = (1..=3).find(|id| *id != leader).unwrap();
    let node = cluster.nodes[&follower].clone();
    let mut submissions = node.new_pipeline();
    let mut results = BTreeMap::new();
    for round in 0..2 {
        for lock in 0..100 {
            let name = format!("{round}-{lock}");
            let mut operation = cluster.acquire_operation(&name);
            if let Operation::Acquire(acquire) = &mut operation {
                // Earlier requests are still in flight.
                acquire.lowest_unanswered = 1;
            }
            submissions.submit(name, None, operation, deadline_after(TIMEOUT));
        }
        if round == 1 {
            cluster.stop(leader).await;
        }
        results.append(&mut collect_results(&mut submissions).await);
    }
    assert_eq!(results.len(), 200);
    for (name, result) in results {
        let Ok(SubmitOutcome::Certain(Outcome::Granted(granted))) = result else { panic!("{name}: {result:?}") };
        assert_eq!(granted.grants[0].name, name);
    }
}

/// The pipeline is dropped before the proposer or the forwarding stream has seen either command.
#[tokio::test]
async fn release_outlives_its_caller_but_acquire_does_not() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    let leader = cluster.wait_for_leader().await;
    for via in [leader, leader % 3 + 1] {
        let (held, wanted) = (format!("held-{via}"), format!("wanted-{via}"));
        let token = cluster.acquire(via, &held).await;
        let node = cluster.nodes[&via].clone();
        let locks = vec![HeldLock { name: held.clone(), token }];
        let release = Release { namespace: "default".into(), locks, all_or_nothing: false, exit_status: None };
        let mut submissions = node.new_pipeline();
        submissions.submit((), None, cluster.acquire_operation(&wanted), deadline_after(TIMEOUT));
        submissions.submit((), None, Operation::Release(release), deadline_after(TIMEOUT));
        drop(submissions);

        // This command follows the other two through the same queues, and fails unless its lock is free.
        cluster.acquire(via, &wanted).await;
        cluster.wait_for_catch_up().await;
        assert!(!is_held_with_token(&node, &held, token), "the release through node {via} was dropped");
    }
}

#[tokio::test]
async fn batched_submission_times_out_without_quorum() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    let leader = cluster.wait_for_leader().await;
    cluster.acquire(leader, "first").await;
    for follower in (1..=3).filter(|id| *id != leader) {
        cluster.stop(follower).await;
    }
    let node = cluster.nodes[&leader].clone();
    let mut submissions = node.new_pipeline();
    let operation = cluster.acquire_operation("second");
    submissions.submit("second".to_owned(), None, operation, deadline_after(Duration::from_millis(300)));
    let results = collect_results(&mut submissions).await;
    let result = &results["second"];
    assert!(matches!(result, Err(SubmitError::OutcomeUnknown | SubmitError::NoLeader { .. })), "{result:?}");
}

/// The follower keeps receiving heartbeats from the leader that has lost its quorum.
///
/// The leader must detect the loss.
#[tokio::test]
async fn follower_reports_no_leader_when_leader_loses_quorum() {
    let mut cluster = Cluster::start(5, Tuning::default()).await;
    let leader = cluster.wait_for_leader().await;
    let follower = if leader == 1 { 2 } else { 1 };
    cluster.acquire(follower, "first").await;
    let others: Vec<u64> = (1..=5).filter(|id| ![leader, follower].contains(id)).collect();
    for id in &others {
        cluster.stop(*id).await;
    }
    let mut leader_watch = cluster.nodes[&follower].watch_leader();
    tokio::time::timeout(TIMEOUT, leader_watch.wait_for(Option::is_none))
        .await
        .expect("leader loss not reported")
        .unwrap();
    // Retry: on a busy machine, a late heartbeat can also clear the leader temporarily.
    let no_leader_reported = async {
        loop {
            let operation = cluster.acquire_operation("second");
            match cluster.submit(follower, operation).await {
                Err(SubmitError::NoLeader { .. }) => break,
                result => assert!(matches!(result, Err(SubmitError::OutcomeUnknown)), "{result:?}"),
            }
        }
    };
    tokio::time::timeout(2 * TIMEOUT, no_leader_reported).await.expect("clients should get a no-leader error");
    cluster.restart(others[0]).await;
    cluster.acquire(follower, "third").await;
}
