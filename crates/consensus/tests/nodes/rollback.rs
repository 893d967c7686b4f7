//! Tests of nodes whose data directories are rolled back, and which have no record of the tokens issued since.

use std::time::Duration;

use leasehold_consensus::{StopReason, Tuning};

use crate::cluster::{Cluster, SKEW_S};
use crate::recovery::copy_dir;

/// Saves a copy of a stopped node's data directory.
fn save_data_dir(cluster: &Cluster, id: u64) {
    copy_dir(&cluster.data_dir(id), &cluster.temp_dirs[&id].path().join("older"));
}

fn roll_back_data_dir(cluster: &Cluster, id: u64) {
    std::fs::remove_dir_all(cluster.data_dir(id)).unwrap();
    std::fs::rename(cluster.temp_dirs[&id].path().join("older"), cluster.data_dir(id)).unwrap();
}

#[tokio::test]
async fn token_is_not_reused_after_rollback() {
    let mut cluster = Cluster::start(1, Tuning::default()).await;
    // No lock is held, so the leader writes no entries to advance log time, and the grant is in its first entry.
    cluster.wait_until_ready(1).await;
    cluster.stop(1).await;
    save_data_dir(&cluster, 1);
    cluster.restart(1).await;
    let last = cluster.acquire(1, "a").await;
    cluster.stop(1).await;
    roll_back_data_dir(&cluster, 1);
    cluster.restart(1).await;
    let next = cluster.acquire(1, "a").await;
    assert!(next > last, "{next} after {last}");
}

/// The rollback loses a grant. The only node that still has that grant is offline, so the cluster cannot avoid granting
/// the lock a second time.
#[tokio::test]
async fn rolled_back_majority_continues_and_conflicting_node_rejoins() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.acquire(3, "before").await;
    cluster.stop(3).await;
    save_data_dir(&cluster, 3);
    cluster.restart(3).await;
    cluster.wait_until_ready(3).await;
    cluster.stop(1).await;
    let lost = cluster.acquire(2, "payroll").await;
    cluster.stop(3).await;
    cluster.stop(2).await;
    roll_back_data_dir(&cluster, 3);
    // A rolled-back VM may resume with the time of its snapshot. When only two nodes are up, the later of their clocks
    // must be used.
    cluster.skew_clock(3, -SKEW_S);
    for id in [3, 1] {
        cluster.restart(id).await;
    }
    let second = cluster.acquire(1, "payroll").await;
    assert!(second > lost, "{second} after {lost}");
    cluster.restart(2).await;
    assert!(matches!(cluster.wait_for_stop(2).await, StopReason::LogConflict(why) if why.contains("rejoin")));
    cluster.restart(2).await;
    cluster.wait_until_ready(2).await;
    assert!(cluster.acquire(2, "next").await > second);
    assert!(cluster.data_dir(2).join("set-aside-1").join("log").is_dir());
    cluster.wait_for_catch_up().await;
}

/// Terms follow the clocks. If those were ahead, the entries lost in a rollback have the highest term, and the node that
/// still has them can be elected.
#[tokio::test]
async fn node_whose_log_conflicts_with_all_peers_stops() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.acquire(3, "before").await;
    cluster.wait_for_catch_up().await;
    cluster.stop(1).await;
    cluster.stop(3).await;
    save_data_dir(&cluster, 3);
    cluster.stop(2).await;
    for id in [2, 3] {
        cluster.skew_clock(id, SKEW_S);
        cluster.restart(id).await;
    }
    cluster.wait_until_ready(2).await;
    cluster.acquire(2, "lost").await;
    for id in [3, 2] {
        cluster.stop(id).await;
        cluster.skew_clock(id, 0);
    }
    roll_back_data_dir(&cluster, 3);
    for id in [3, 1] {
        cluster.restart(id).await;
    }
    cluster.wait_until_ready(1).await;
    cluster.acquire(1, "kept").await;
    cluster.wait_for_catch_up().await;
    cluster.restart(2).await;
    let reason = cluster.wait_for_stop(2).await;
    assert!(matches!(reason, StopReason::LogConflict(_) | StopReason::Diverged(_)), "{reason:?}");
    cluster.acquire(1, "next").await;
}

#[tokio::test]
async fn rolled_back_follower_catches_up_from_leader() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    let follower = cluster.wait_for_leader().await % 3 + 1;
    cluster.acquire(follower, "before").await;
    cluster.stop(follower).await;
    save_data_dir(&cluster, follower);
    cluster.restart(follower).await;
    let last = cluster.acquire(follower, "a").await;
    cluster.stop(follower).await;
    roll_back_data_dir(&cluster, follower);
    cluster.restart(follower).await;
    cluster.wait_until_ready(follower).await;
    cluster.wait_for_catch_up().await;
    assert!(crate::cluster::is_held_with_token(&cluster.nodes[&follower], "a", last));
}

#[tokio::test]
async fn single_clock_jump_does_not_affect_tokens_or_terms() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.acquire(1, "first").await;
    cluster.wait_for_clock_samples().await;
    for (role, leader) in [("follower", 2), ("candidate", 1), ("leader", 1), ("former leader", 3)] {
        cluster.skew_clock(1, SKEW_S);
        cluster.transfer_leader(leader).await;
        cluster.acquire_and_check_clock(leader, role).await;
        cluster.skew_clock(1, 0);
        cluster.acquire_and_check_clock(leader, &format!("corrected {role}")).await;
    }
}

#[tokio::test]
async fn leader_waits_for_distant_peer_clocks_after_clock_jump() {
    let second = Duration::from_secs(1);
    let tuning = Tuning { heartbeat: second / 2, election_min: second, election_max: second * 2, ..Tuning::default() };
    let mut cluster = Cluster::start_with_latency(3, tuning, Duration::from_millis(150)).await;
    let leader = cluster.wait_for_leader().await;
    cluster.acquire(leader, "before").await;
    cluster.wait_for_clock_samples().await;
    cluster.skew_clock(leader, SKEW_S);
    cluster.acquire_and_check_clock(leader, "after").await;
}

/// During the failover, the last reading of the stopped leader's clock helps to outvote the skewed clock.
#[tokio::test]
async fn failover_and_restart_ignore_one_clock_that_is_ahead() {
    let mut cluster = Cluster::new_stopped(3).await;
    cluster.skew_clock(3, SKEW_S);
    for id in 1..=3 {
        cluster.restart(id).await;
    }
    cluster.wait_until_ready(1).await;
    cluster.transfer_leader(1).await;
    cluster.acquire_and_check_clock(1, "first").await;
    cluster.wait_for_catch_up().await;
    cluster.wait_for_clock_samples().await;
    cluster.stop(1).await;
    cluster.acquire_and_check_clock(2, "failover").await;
    for id in [2, 3] {
        cluster.stop(id).await;
    }
    for id in 1..=3 {
        cluster.restart(id).await;
    }
    cluster.acquire_and_check_clock(3, "restart").await;
}
