//! What a call puts into the log.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_consensus::{Submissions, SubmitError, Submitted, Tuning, debug};
use leasehold_state_machine::{CALL_MS_MAX, CancelAcquire, Cancelled, Operation, Outcome, RequestId, STEP_MS_MAX};
use serde_json::Value;

use crate::cluster::{Cluster, SOON};

/// The commands of a stopped node's log whose operation is named so.
fn logged(cluster: &Cluster, operation: &str) -> Vec<Value> {
    let mut dump = Vec::new();
    debug::dump_log(&cluster.data_dir(1), &mut dump).unwrap();
    let lines = dump.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    let entries = lines.map(|line| serde_json::from_slice::<Value>(line).unwrap());
    let commands = entries.flat_map(|entry| entry["commands"].as_array().cloned().unwrap_or_default());
    commands.filter(|command| command["operation"].get(operation).is_some()).collect()
}

/// A cancel is repeated until the present leader answers it. A late one is needed most.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancels_carry_no_deadline() {
    let mut cluster = Cluster::start(1, Tuning::default()).await;
    cluster.leader().await;
    let cancel = CancelAcquire { request: RequestId { client: 7, counter: 5 }, attempt: 1, unless_renewed: false };
    let outcome = cluster.submit(1, Operation::CancelAcquire(cancel)).await.unwrap();
    assert_eq!(outcome, Outcome::Cancelled(Cancelled::NotFound));
    cluster.stop(1).await;
    let cancels = logged(&cluster, "CancelAcquire");
    assert!(cancels.len() == 1 && cancels[0]["not_after"].is_null(), "{cancels:?}");
}

/// Nothing may take effect later than what is remembered of it lasts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_carry_the_deadline_of_their_caller() {
    let mut cluster = Cluster::start(1, Tuning::default()).await;
    cluster.leader().await;
    cluster.grant(1, "a").await;
    let now = cluster.running[&1].state().now().0;
    cluster.stop(1).await;
    let acquires = logged(&cluster, "Acquire");
    assert_eq!(acquires.len(), 1);
    let not_after = acquires[0]["not_after"].as_u64().expect("an acquire has a deadline");
    let patience = u64::try_from(SOON.as_millis()).unwrap().min(CALL_MS_MAX);
    assert!(not_after > patience / 2 && not_after <= now + STEP_MS_MAX + patience, "{not_after}, at {now}");
}

/// Waits for all that are under way, and gives their answers by name.
async fn settle(submissions: &mut Submissions<String>) -> BTreeMap<String, Result<Submitted, SubmitError>> {
    let mut answers = BTreeMap::new();
    let mut settled = Vec::new();
    while !submissions.is_empty() {
        tokio::time::timeout(SOON, submissions.settle(&mut settled)).await.expect("an answer in time");
        for (name, answer) in settled.drain(..) {
            assert!(answers.insert(name.clone(), answer).is_none(), "{name} is answered once");
        }
    }
    answers
}

/// All of them go through a follower, and half of them lose their leader before they are answered.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_operations_of_one_caller_are_answered_each_under_its_name_whoever_leads() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    let leader = cluster.leader().await;
    cluster.grant(leader, "first").await;
    let follower = (1..=3).find(|id| *id != leader).unwrap();
    let node = cluster.running[&follower].clone();
    let mut submissions = node.submissions();
    let mut answers = BTreeMap::new();
    for round in 0..2 {
        for lock in 0..100 {
            let name = format!("{round}-{lock}");
            let mut operation = cluster.acquire(&name);
            if let Operation::Acquire(acquire) = &mut operation {
                // Those before it are under way too.
                acquire.lowest_unanswered = 1;
            }
            submissions.submit(name, None, operation, deadline_after(SOON));
        }
        if round == 1 {
            cluster.stop(leader).await;
        }
        answers.append(&mut settle(&mut submissions).await);
    }
    assert_eq!(answers.len(), 200);
    for (name, answer) in answers {
        let Ok(Submitted::Certain(Outcome::Granted(granted))) = answer else { panic!("{name}: {answer:?}") };
        assert_eq!(granted.grants[0].name, name);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operation_of_many_ends_with_its_time_though_the_leader_cannot_answer() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    let leader = cluster.leader().await;
    cluster.grant(leader, "first").await;
    for follower in (1..=3).filter(|id| *id != leader) {
        cluster.stop(follower).await;
    }
    let node = cluster.running[&leader].clone();
    let mut submissions = node.submissions();
    let operation = cluster.acquire("second");
    submissions.submit("second".to_owned(), None, operation, deadline_after(Duration::from_millis(300)));
    let answers = settle(&mut submissions).await;
    let answer = &answers["second"];
    assert!(matches!(answer, Err(SubmitError::FateUnknown | SubmitError::NoLeader { .. })), "{answer:?}");
}

/// It goes on hearing from that leader.
/// Takes longer than 5 s: a leader has to find that it is alone.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_whose_leader_has_lost_its_quorum_knows_none() {
    let mut cluster = Cluster::start(5, Tuning::default()).await;
    let leader = cluster.leader().await;
    let follower = if leader == 1 { 2 } else { 1 };
    cluster.grant(follower, "first").await;
    let others: Vec<u64> = (1..=5).filter(|id| ![leader, follower].contains(id)).collect();
    for id in &others {
        cluster.stop(*id).await;
    }
    let mut known = cluster.running[&follower].leader();
    tokio::time::timeout(SOON, known.wait_for(Option::is_none)).await.expect("it is told").unwrap();
    // A heartbeat that was late on a busy machine also looks so, and then the leader is known once more.
    let told = async {
        loop {
            let operation = cluster.acquire("second");
            match cluster.submit(follower, operation).await {
                Err(SubmitError::NoLeader { .. }) => break,
                answer => assert!(matches!(answer, Err(SubmitError::FateUnknown)), "{answer:?}"),
            }
        }
    };
    tokio::time::timeout(2 * SOON, told).await.expect("callers are told that there is no leader");
    cluster.restart(others[0]).await;
    cluster.grant(follower, "third").await;
}
