//! Tests of divergence detection: a node with the wrong state stops, reports why, and never serves that state again.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_consensus::{Node, StartError, StopReason, SubmitError, Tuning, debug};
use leasehold_state_machine::storage::Checkpoint;
use leasehold_state_machine::{HeldLock, Operation, Outcome, Release, RestoreError, StateMachine};
use tokio::task::JoinHandle;

use crate::cluster::{Cluster, TIMEOUT, is_held_with_token};

/// Changes the owner of a lock in a stopped node's checkpoint, and updates the state hash to match.
fn corrupt_checkpoint(checkpoint: &Path) {
    let checkpoint = Checkpoint::open(checkpoint).unwrap();
    let mut rows = checkpoint.load().unwrap().unwrap().to_rows();
    let owner = b"test";
    let find_owner = |value: &[u8]| value.windows(owner.len()).position(|part| part == owner);
    let (at, row) = rows.iter_mut().find_map(|(_, value)| Some((find_owner(value)?, value))).unwrap();
    row[at] = b'j';
    let Err(RestoreError::HashMismatch { computed, recorded }) = StateMachine::from_rows(rows.clone()) else {
        panic!("an altered row went undetected");
    };
    let (old, new) = (recorded.to_le_bytes(), computed.to_le_bytes());
    let header = rows.iter_mut().find_map(|(_, value)| {
        let at = value.windows(old.len()).position(|part| part == old)?;
        Some(&mut value[at..at + old.len()])
    });
    header.unwrap().copy_from_slice(&new);
    checkpoint.replace(rows).unwrap();
    checkpoint.flush().unwrap();
}

async fn stop_all_and_corrupt(cluster: &mut Cluster, corrupted: u64) {
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    corrupt_state(cluster, corrupted);
}

fn corrupt_state(cluster: &Cluster, id: u64) {
    corrupt_checkpoint(&cluster.data_dir(id).join("checkpoint"));
}

async fn wait_for_divergence(cluster: &mut Cluster, id: u64) -> String {
    match cluster.wait_for_stop(id).await {
        StopReason::Diverged(reason) => reason,
        other => panic!("node {id}: {other:?}"),
    }
}

async fn assert_restart_fails(cluster: &mut Cluster, id: u64) {
    // The second attempt must fail too.
    for _ in 0..2 {
        match cluster.try_restart(id).await {
            Err(StartError::Diverged(reason)) => {
                assert!(reason.contains("diverged") && reason.contains("it will rejoin"), "{reason}");
            }
            other => panic!("node {id}: {other:?}"),
        }
    }
}

/// Timeout that allows for several rounds of state hash comparison.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(8);

#[tokio::test]
async fn diverged_node_stops_and_cannot_restart() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    let token = cluster.acquire(1, "held").await;
    cluster.wait_for_catch_up().await;
    cluster.stop(3).await;
    corrupt_state(&cluster, 3);
    cluster.restart(3).await;
    let reason = wait_for_divergence(&mut cluster, 3).await;
    for part in ["after log entry", "(this node)", "on node 1", "on node 2", "majority of the voters disagrees with"] {
        assert!(reason.contains(part), "{part}: {reason}");
    }
    assert_restart_fails(&mut cluster, 3).await;

    // The other nodes keep serving and still agree with each other.
    let next = cluster.acquire(2, "others go on").await;
    cluster.wait_for_catch_up().await;
    for id in [1, 2] {
        let node = &cluster.nodes[&id];
        assert!(is_held_with_token(node, "held", token) && is_held_with_token(node, "others go on", next));
        let before = node.divergence_stats().comparison_count;
        let again = async {
            while node.divergence_stats().comparison_count == before {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, again).await.expect("should compare with the other node");
        let other = node.divergence_stats().members[&leasehold_consensus::RaftId(3 - id)];
        assert!(other.agreed_index.is_some() && other.mismatch_index.is_none(), "{other:?}");
    }
    // The diverged node's log can still be dumped.
    debug::dump_log(&cluster.data_dir(3), &mut Vec::new()).unwrap();
}

#[tokio::test]
async fn diverged_leader_stops() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.acquire(1, "held").await;
    cluster.wait_for_catch_up().await;
    stop_all_and_corrupt(&mut cluster, 1).await;
    // Give node 2 long election timeouts, so that node 1 becomes the leader. No majority can disagree with node 1 until
    // node 3 is back.
    let quick = cluster.tuning.clone();
    let (election_min, election_max) = (Duration::from_millis(2_900), Duration::from_secs(3));
    cluster.tuning = Tuning { election_min, election_max, ..quick.clone() };
    cluster.restart(2).await;
    cluster.tuning = quick;
    cluster.restart(1).await;
    assert_eq!(cluster.wait_for_leader().await, 1);
    cluster.restart(3).await;
    wait_for_divergence(&mut cluster, 1).await;
    assert_restart_fails(&mut cluster, 1).await;
    cluster.acquire(2, "under another leader").await;
}

#[tokio::test]
async fn two_diverged_nodes_stop_serving_without_tiebreaker() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.acquire(1, "held").await;
    cluster.wait_for_catch_up().await;
    stop_all_and_corrupt(&mut cluster, 1).await;
    cluster.restart(1).await;
    cluster.restart(2).await;
    let (one, other) = (cluster.nodes[&1].clone(), cluster.nodes[&2].clone());
    let (first, second) = tokio::time::timeout(TIMEOUT, async {
        tokio::select! {
            _ = one.wait_for_stop() => (1, 2),
            _ = other.wait_for_stop() => (2, 1),
        }
    })
    .await
    .expect("one node should stop");
    // The second node usually detects the divergence too. If the first one stops before being queried, the second keeps
    // running, but the cluster is unavailable until a third node breaks the tie.
    let second_stopped = tokio::time::timeout(COMPARISON_TIMEOUT, cluster.nodes[&second].wait_for_stop()).await.is_ok();
    drop((one, other));
    let stopped = if second_stopped { vec![first, second] } else { vec![first] };
    for id in stopped {
        let reason = wait_for_divergence(&mut cluster, id).await;
        assert!(reason.contains("No hash is confirmed"), "{reason}");
        assert_restart_fails(&mut cluster, id).await;
    }
    if !second_stopped {
        let mut leader = cluster.nodes[&second].watch_leader();
        let alone = tokio::time::timeout(TIMEOUT, leader.wait_for(Option::is_none)).await;
        assert!(alone.is_ok(), "a node without a majority has no leader");
    }
}

/// Acquires and releases locks through a node until `stop` is set or the node stops. The node's data directory stays
/// locked until all handles to the node are dropped.
async fn run_workload(node: Node, acquire: Vec<Operation>, stop: Arc<AtomicBool>) {
    for operation in acquire {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        let Operation::Acquire(request) = &operation else { panic!("{operation:?}") };
        let name = request.locks[0].name.clone();
        // Failures are expected during leader changes, and are not retried.
        let granted = match node.submit(operation, deadline_after(TIMEOUT)).await {
            Ok(Outcome::Granted(granted)) => granted,
            Err(SubmitError::Stopping) => return,
            _ => continue,
        };
        let locks = vec![HeldLock { name, token: granted.grants[0].token }];
        let release = Release { namespace: "default".into(), locks, all_or_nothing: false, exit_status: None };
        let _ = node.submit(Operation::Release(release), deadline_after(TIMEOUT)).await;
    }
}

/// Waits until every running node has made `extra_count` further comparisons, and asserts that none differed. Returns
/// the total number of comparisons.
async fn wait_for_comparisons(cluster: &Cluster, extra_count: u64) -> u64 {
    let mut total = 0;
    for (id, node) in &cluster.nodes {
        let from = node.divergence_stats().comparison_count;
        let enough = async {
            while node.divergence_stats().comparison_count < from + extra_count {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let waited = tokio::time::timeout(Duration::from_secs(60), enough).await;
        assert!(waited.is_ok(), "too few comparisons on node {id}: {:?}", node.status().await);
        let comparisons = node.divergence_stats();
        assert_eq!(comparisons.mismatch_count, 0, "node {id}: {comparisons:?}");
        total += comparisons.comparison_count;
    }
    total
}

/// Nodes compare state hashes every two seconds, and the test needs several rounds.
#[tokio::test]
async fn restarts_and_snapshots_under_load_cause_no_divergence() {
    let tuning = Tuning { snapshot_entries: 200, keep_entries: 50, ..Tuning::default() };
    let mut cluster = Cluster::start(3, tuning).await;
    // The others cannot replace a first leader that has not yet contacted them.
    cluster.acquire(1, "bootstrapped").await;
    cluster.wait_for_catch_up().await;
    let mut total = 0;
    for turn in 0..2 {
        let leader = cluster.wait_for_leader().await;
        let stop = Arc::new(AtomicBool::new(false));
        let mut loads: BTreeMap<u64, Vec<JoinHandle<()>>> = BTreeMap::new();
        for (id, node) in cluster.nodes.clone() {
            for worker in 0..4 {
                let name = format!("lock-{worker}");
                let acquire: Vec<Operation> = (0..20_000).map(|_| cluster.acquire_operation(&name)).collect();
                let load = tokio::spawn(run_workload(node.clone(), acquire, Arc::clone(&stop)));
                loads.entry(id).or_default().push(load);
            }
        }
        // Restart the leader in the first round, and a follower in the second.
        let offline = if turn % 2 == 0 { leader } else { leader % 3 + 1 };
        cluster.stop(offline).await;
        for load in loads.remove(&offline).unwrap() {
            tokio::time::timeout(TIMEOUT, load).await.expect("calls to a stopped node should end").unwrap();
        }
        total += wait_for_comparisons(&cluster, 3).await;
        cluster.restart(offline).await;
        total += wait_for_comparisons(&cluster, 3).await;
        stop.store(true, Ordering::Relaxed);
        for load in loads.into_values().flatten() {
            load.await.unwrap();
        }
    }
    cluster.wait_for_catch_up().await;
    println!("{total} state hashes were compared");
    assert!(total > 20, "{total}");
}
