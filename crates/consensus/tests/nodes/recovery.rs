//! Tests of snapshots, restarts, and requests without a quorum.

use std::path::Path;
use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_consensus::{ReadError, SubmitError, Tuning, debug};
use leasehold_state_machine::storage::SnapshotFile;
use leasehold_state_machine::{FencingToken, HeldLock, Operation, Outcome, Release};
use tokio::net::TcpListener;

use crate::cluster::{Cluster, TIMEOUT, is_held_with_token};

#[tokio::test]
async fn follower_catches_up_from_snapshot_after_log_purge() {
    let tuning = Tuning { snapshot_entries: 60, keep_entries: 10, ..Tuning::default() };
    let mut cluster = Cluster::start(3, tuning).await;
    let leader = cluster.wait_for_leader().await;
    let (offline, via) = if leader == 1 { (2, 3) } else { (1, if leader == 2 { 3 } else { 2 }) };
    let early = cluster.acquire(via, "early").await;
    cluster.stop(offline).await;
    let mut tokens = Vec::new();
    // Write well over one purge batch beyond a snapshot, so that the entries that the follower missed are purged.
    for index in 0..700 {
        let name = format!("lock-{index:03}");
        tokens.push((name.clone(), cluster.acquire(leader, &name).await));
    }
    cluster.restart(offline).await;
    let late = cluster.acquire(offline, "late").await;
    cluster.wait_for_catch_up().await;
    let node = &cluster.nodes[&offline];
    assert!(is_held_with_token(node, "early", early) && is_held_with_token(node, "late", late));
    assert!(tokens.iter().all(|(name, token)| is_held_with_token(node, name, *token)));
    // The missed entries are not in the follower's log, which shows that it caught up from a snapshot.
    cluster.stop(offline).await;
    let mut dump = Vec::new();
    debug::dump_log(&cluster.data_dir(offline), &mut dump).unwrap();
    let mut lines =
        dump.split(|byte| *byte == b'\n').map(|line| serde_json::from_slice::<serde_json::Value>(line).unwrap());
    let (snapshot, first) = (lines.next().unwrap(), lines.next().unwrap());
    assert!(snapshot["kind"] == "snapshot" && snapshot["hash"].is_string(), "{snapshot}");
    assert!(first["index"].as_u64().unwrap() > 100, "its log begins at {}", first["index"]);
    // The follower still has all the locks after a restart.
    cluster.restart(offline).await;
    cluster.acquire(offline, "last").await;
    assert!(tokens.iter().all(|(name, token)| is_held_with_token(&cluster.nodes[&offline], name, *token)));
}

/// If it did not, the leader would keep resending the corrupt snapshot. The follower would have to wait for the next
/// snapshot, which an idle cluster never writes.
#[tokio::test]
async fn leader_rewrites_corrupt_snapshot() {
    let tuning = Tuning { snapshot_entries: 300, keep_entries: 10, ..Tuning::default() };
    let mut cluster = Cluster::start(3, tuning).await;
    let leader = cluster.wait_for_leader().await;
    let offline = if leader == 1 { 2 } else { 1 };
    cluster.stop(offline).await;
    // The last snapshot is at about entry 600, and the log before it is purged.
    for index in 0..700 {
        cluster.acquire(leader, &format!("lock-{index:03}")).await;
    }
    let dir = cluster.data_dir(leader).join("snapshots");
    let newest = SnapshotFile::open_newest(&dir).unwrap().expect("no snapshot");
    let mut bytes = std::fs::read(&newest.path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0xff;
    std::fs::write(&newest.path, bytes).unwrap();
    cluster.restart(offline).await;
    cluster.acquire(offline, "late").await;
    cluster.wait_for_catch_up().await;
    let rewritten = SnapshotFile::open_newest(&dir).unwrap().expect("no new snapshot");
    assert!(rewritten.header.last_entry > newest.header.last_entry, "{rewritten:?}");
}

/// The leader must resend entries that the follower had already acknowledged. Otherwise these two nodes could not
/// commit anything without the third.
#[tokio::test]
async fn leader_resends_lost_entries_to_rolled_back_follower() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    let leader = cluster.wait_for_leader().await;
    let (offline, third) = if leader == 1 { (2, 3) } else { (1, 5 - leader) };
    cluster.acquire(offline, "early").await;
    cluster.stop(offline).await;
    let older = cluster.temp_dirs[&offline].path().join("older");
    copy_dir(&cluster.data_dir(offline), &older);
    cluster.restart(offline).await;
    for index in 0..30 {
        cluster.acquire(offline, &format!("lock-{index}")).await;
    }
    cluster.stop(offline).await;
    std::fs::remove_dir_all(cluster.data_dir(offline)).unwrap();
    std::fs::rename(&older, cluster.data_dir(offline)).unwrap();
    cluster.restart(offline).await;
    cluster.stop(third).await;
    let late = cluster.acquire(leader, "late").await;
    cluster.wait_for_catch_up().await;
    assert!(
        is_held_with_token(&cluster.nodes[&offline], "late", late)
            && is_held_with_token(&cluster.nodes[&leader], "late", late)
    );
}

#[tokio::test]
async fn requests_fail_without_quorum_and_succeed_once_it_returns() {
    let tuning = Tuning { leader_wait_max: Duration::from_millis(300), ..Tuning::default() };
    let mut cluster = Cluster::start(3, tuning).await;
    let token = cluster.acquire(1, "held").await;
    cluster.stop(2).await;
    cluster.stop(3).await;
    let mut leader_watch = cluster.nodes[&1].watch_leader();
    leader_watch.wait_for(Option::is_none).await.unwrap();
    let operation = cluster.acquire_operation("other");
    let node = cluster.nodes[&1].clone();
    let rejected = node.submit(operation, deadline_after(Duration::from_secs(5))).await;
    assert!(matches!(rejected, Err(SubmitError::NoLeader { .. } | SubmitError::OutcomeUnknown)), "{rejected:?}");
    let read = node.read_barrier(deadline_after(Duration::from_secs(5))).await;
    assert!(matches!(read, Err(ReadError::NoLeader { .. })), "{read:?}");
    let message = async {
        let names_unreachable_nodes =
            |message: &str| message.contains("no majority: 1 of 3 nodes is reachable (unreachable: 2, 3)");
        while !names_unreachable_nodes(
            &node.read_barrier(deadline_after(Duration::from_secs(1))).await.unwrap_err().to_string(),
        ) {}
        while !names_unreachable_nodes(
            &node
                .submit(cluster.acquire_operation("other"), deadline_after(Duration::from_secs(1)))
                .await
                .unwrap_err()
                .to_string(),
        ) {}
    };
    tokio::time::timeout(Duration::from_secs(20), message).await.expect("errors should list unreachable nodes");
    cluster.restart(2).await;
    let read = async { while node.read_barrier(deadline_after(Duration::from_secs(1))).await.is_err() {} };
    tokio::time::timeout(Duration::from_secs(20), read).await.expect("reads should recover");
    assert!(is_held_with_token(&node, "held", token));
    let locks = vec![HeldLock { name: "held".into(), token }];
    let release = Release { namespace: "default".into(), locks, all_or_nothing: false, exit_status: None };
    let outcome = node.submit(Operation::Release(release), deadline_after(Duration::from_secs(10))).await.unwrap();
    assert!(matches!(&outcome, Outcome::Released(released) if released[0].released), "{outcome:?}");
}

#[tokio::test]
async fn unreadable_checkpoint_is_rebuilt() {
    let mut cluster = Cluster::start(1, Tuning::default()).await;
    cluster.wait_for_leader().await;
    let token = cluster.acquire(1, "held").await;
    cluster.stop(1).await;
    let checkpoint = cluster.temp_dirs[&1].path().join("data/checkpoint");
    for file in ["db", "conf"] {
        std::fs::write(checkpoint.join(file), vec![0x5A; 4096]).unwrap();
    }
    cluster.restart(1).await;
    cluster.acquire(1, "next").await;
    assert!(is_held_with_token(&cluster.nodes[&1], "held", token));
}

/// Stops a node and removes the last entries from its log, but not from its checkpoint. Returns the locks granted in
/// those entries.
async fn drop_log_tail(cluster: &mut Cluster, id: u64) -> Vec<(String, FencingToken)> {
    for index in 0..40 {
        cluster.acquire(id, &format!("lock-{index}")).await;
    }
    let data = cluster.data_dir(id);
    let (log, log_backup) = (data.join("log"), data.with_extension("aside"));
    let has_snapshot = async {
        while std::fs::read_dir(data.join("snapshots")).unwrap().next().is_none() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TIMEOUT, has_snapshot).await.expect("no snapshot written");
    copy_dir(&log, &log_backup);
    let mut tokens = Vec::new();
    for index in 0..5 {
        let name = format!("late-{index}");
        tokens.push((name.clone(), cluster.acquire(id, &name).await));
    }
    cluster.stop(id).await;
    std::fs::remove_dir_all(&log).unwrap();
    copy_dir(&log_backup, &log);
    tokens
}

/// A follower applies entries that are durable on other nodes before they are on its own disk, so its state can be
/// ahead of its log after a crash.
#[tokio::test]
async fn follower_with_state_ahead_of_log_receives_missing_entries() {
    let mut cluster = Cluster::start(3, Tuning { snapshot_entries: 30, ..Tuning::default() }).await;
    let leader = cluster.wait_for_leader().await;
    let follower = if leader == 1 { 2 } else { 1 };
    let tokens = drop_log_tail(&mut cluster, follower).await;
    cluster.restart(follower).await;
    let next = cluster.acquire(follower, "next").await;
    cluster.wait_for_catch_up().await;
    let node = &cluster.nodes[&follower];
    assert!(
        is_held_with_token(node, "next", next)
            && tokens.iter().all(|(name, token)| is_held_with_token(node, name, *token))
    );
    // The follower's log is complete again, so it can form a majority with one other node.
    cluster.stop(leader).await;
    cluster.acquire(follower, "last").await;
    cluster.wait_for_catch_up().await;
    assert!(tokens.iter().all(|(name, token)| is_held_with_token(&cluster.nodes[&follower], name, *token)));
}

/// In a single-node cluster, no peer can resend the entries after the log has been rolled back.
#[tokio::test]
async fn single_node_with_state_ahead_of_log_starts_and_writes_snapshot() {
    let mut cluster = Cluster::start(1, Tuning { snapshot_entries: 30, ..Tuning::default() }).await;
    cluster.wait_for_leader().await;
    let data = cluster.data_dir(1);
    let tokens = drop_log_tail(&mut cluster, 1).await;
    cluster.restart(1).await;
    cluster.acquire(1, "next").await;
    assert!(tokens.iter().all(|(name, token)| is_held_with_token(&cluster.nodes[&1], name, *token)));
    // The log now starts after these entries, so they must be in a snapshot and not only in the checkpoint.
    cluster.stop(1).await;
    std::fs::remove_dir_all(data.join("checkpoint")).unwrap();
    cluster.restart(1).await;
    cluster.acquire(1, "last").await;
    assert!(tokens.iter().all(|(name, token)| is_held_with_token(&cluster.nodes[&1], name, *token)));
}

pub(crate) fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_dir(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// How long a leader must last to count as stable. It exceeds two election timeouts, the time for which a node still
/// reports a leader that has gone silent.
const STABLE_PERIOD: Duration = Duration::from_millis(1_500);

/// The first heartbeat must not wait for its stream to open. On this link, opening the stream takes the whole heartbeat
/// timeout, so no heartbeat would ever arrive in time.
///
/// Several election timeouts must pass without an election.
#[tokio::test]
async fn idle_high_latency_cluster_keeps_its_leader() {
    // The election timeout is two to four heartbeat intervals.
    let tuning = Tuning::default();
    let cluster = Cluster::start_with_latency(3, tuning.clone(), tuning.heartbeat * 3 / 10).await;
    let stable = async {
        loop {
            let before = cluster.nodes[&1].status().await;
            // No election may start during this sleep.
            tokio::time::sleep(2 * STABLE_PERIOD).await;
            let after = cluster.nodes[&1].status().await;
            if before.leader.is_some() && (before.leader, before.term) == (after.leader, after.term) {
                break;
            }
        }
    };
    tokio::time::timeout(2 * TIMEOUT, stable).await.expect("no stable leader");
}

#[tokio::test]
async fn restarted_node_receives_heartbeats_in_idle_cluster() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.wait_for_leader().await;
    cluster.stop(3).await;
    // Accept connections at the node's address and close them immediately.
    let dialed = async {
        let listener = TcpListener::bind(&cluster.peers[&3]).await.unwrap();
        for _ in 0..20 {
            drop(listener.accept().await.unwrap());
        }
    };
    tokio::time::timeout(TIMEOUT, dialed).await.expect("the leader should keep dialing");
    cluster.restart(3).await;
    let mut leader_watch = cluster.nodes[&3].watch_leader();
    let steady = async {
        loop {
            leader_watch.wait_for(Option::is_some).await.unwrap();
            if tokio::time::timeout(STABLE_PERIOD, leader_watch.wait_for(Option::is_none)).await.is_err() {
                return;
            }
        }
    };
    tokio::time::timeout(TIMEOUT, steady).await.expect("heartbeats should arrive");
}
