//! Nodes on older copies of their data folders: nobody knows which tokens were given out since.

use std::time::Duration;

use leasehold_consensus::{StopReason, Tuning};
use leasehold_state_machine::{FencingToken, LEVEL_COUNTERS, LEVEL_MAX};

use crate::cluster::{Cluster, SKEW_S};
use crate::recovery::copy;

/// Keeps a copy of the folder of a node that does not run.
fn keep_copy(cluster: &Cluster, id: u64) {
    copy(&cluster.data_dir(id), &cluster.folders[&id].path().join("older"));
}

fn put_back(cluster: &Cluster, id: u64) {
    std::fs::remove_dir_all(cluster.data_dir(id)).unwrap();
    std::fs::rename(cluster.folders[&id].path().join("older"), cluster.data_dir(id)).unwrap();
}

/// The last token before the folder is put back, and the first one after that.
async fn last_and_next(level: u32) -> (FencingToken, FencingToken) {
    let mut cluster = Cluster::start_with_levels(1, Tuning::default(), &[(1, level)]).await;
    // No lock is held. So the leader writes no entry for the sake of time, and the grant is in its first one.
    cluster.ready(1).await;
    cluster.stop(1).await;
    keep_copy(&cluster, 1);
    cluster.restart(1).await;
    let last = cluster.grant(1, "a").await;
    cluster.stop(1).await;
    put_back(&cluster, 1);
    cluster.restart(1).await;
    (last, cluster.grant(1, "a").await)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_that_the_folder_has_forgotten_is_not_given_out_again() {
    let (last, next) = last_and_next(LEVEL_MAX).await;
    assert!(next > last, "{next} after {last}");
}

/// Nodes of an older build could not follow.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn below_its_level_no_leader_raises_the_counters() {
    let (last, next) = last_and_next(LEVEL_COUNTERS - 1).await;
    assert_eq!(next, last);
}

/// The node that knew of the first grant was off meanwhile. Nobody can prevent the second one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_majority_goes_on_without_what_only_one_node_still_knows() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.grant(3, "before").await;
    cluster.stop(3).await;
    keep_copy(&cluster, 3);
    cluster.restart(3).await;
    cluster.ready(3).await;
    cluster.stop(1).await;
    let lost = cluster.grant(2, "payroll").await;
    cluster.stop(3).await;
    cluster.stop(2).await;
    put_back(&cluster, 3);
    // A reverted virtual machine may have the time of its snapshot. Of two clocks, the later one must count.
    cluster.skew_clock(3, -SKEW_S);
    for id in [3, 1] {
        cluster.restart(id).await;
    }
    let second = cluster.grant(1, "payroll").await;
    assert!(second > lost, "{second} after {lost}");
    cluster.restart(2).await;
    assert!(matches!(cluster.ended(2).await, StopReason::Outrun(why) if why.contains("rejoin")));
    cluster.restart(2).await;
    cluster.ready(2).await;
    assert!(cluster.grant(2, "next").await > second);
    assert!(cluster.data_dir(2).join("set-aside-1").join("log").is_dir());
    cluster.agree().await;
}

/// Where terms do not follow the time, the lost entries can have the greatest term, and their node can be elected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_log_conflicts_with_all_others_is_replaced() {
    let levels = [1, 2, 3].map(|id| (id, LEVEL_COUNTERS - 1));
    let mut cluster = Cluster::start_with_levels(3, Tuning::default(), &levels).await;
    cluster.grant(3, "before").await;
    cluster.agree().await;
    cluster.stop(1).await;
    cluster.stop(3).await;
    keep_copy(&cluster, 3);
    for round in 0..5 {
        cluster.stop(2).await;
        cluster.restart(2).await;
        cluster.restart(3).await;
        cluster.ready(2).await;
        cluster.grant(2, &format!("lost {round}")).await;
        cluster.stop(3).await;
    }
    cluster.stop(2).await;
    put_back(&cluster, 3);
    for id in [3, 1] {
        cluster.restart(id).await;
    }
    cluster.ready(1).await;
    cluster.grant(1, "kept").await;
    cluster.agree().await;
    cluster.restart(2).await;
    let why = cluster.ended(2).await;
    assert!(matches!(why, StopReason::Outrun(_) | StopReason::Diverged(_)), "{why:?}");
    cluster.grant(1, "next").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_on_an_older_copy_gets_the_rest_from_the_leader() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    let follower = cluster.leader().await % 3 + 1;
    cluster.grant(follower, "before").await;
    cluster.stop(follower).await;
    keep_copy(&cluster, follower);
    cluster.restart(follower).await;
    let last = cluster.grant(follower, "a").await;
    cluster.stop(follower).await;
    put_back(&cluster, follower);
    cluster.restart(follower).await;
    cluster.ready(follower).await;
    cluster.agree().await;
    assert!(crate::cluster::holds(&cluster.running[&follower], "a", last));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_clock_that_jumps_ahead_moves_neither_tokens_nor_terms() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.grant(1, "first").await;
    cluster.read_all_clocks().await;
    for (role, leader) in [("follower", 2), ("candidate", 1), ("leader", 1), ("former leader", 3)] {
        cluster.skew_clock(1, SKEW_S);
        cluster.transfer_leader(leader).await;
        cluster.grant_at_real_time(leader, role).await;
        cluster.skew_clock(1, 0);
        cluster.grant_at_real_time(leader, &format!("corrected {role}")).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_clock_jumps_waits_for_the_clocks_of_distant_peers() {
    let second = Duration::from_secs(1);
    let tuning = Tuning { heartbeat: second / 2, election_min: second, election_max: second * 2, ..Tuning::default() };
    let mut cluster = Cluster::start_far_apart(3, tuning, Duration::from_millis(150)).await;
    let leader = cluster.leader().await;
    cluster.grant(leader, "before").await;
    cluster.read_all_clocks().await;
    cluster.skew_clock(leader, SKEW_S);
    cluster.grant_at_real_time(leader, "after").await;
}

/// In the failover, the last reading of the stopped leader is the third one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failover_and_restart_ignore_one_clock_that_is_ahead() {
    let mut cluster = Cluster::place(3).await;
    cluster.skew_clock(3, SKEW_S);
    for id in 1..=3 {
        cluster.restart(id).await;
    }
    cluster.ready(1).await;
    cluster.transfer_leader(1).await;
    cluster.grant_at_real_time(1, "first").await;
    cluster.agree().await;
    cluster.read_all_clocks().await;
    cluster.stop(1).await;
    cluster.grant_at_real_time(2, "failover").await;
    for id in [2, 3] {
        cluster.stop(id).await;
    }
    for id in 1..=3 {
        cluster.restart(id).await;
    }
    cluster.grant_at_real_time(3, "restart").await;
}
