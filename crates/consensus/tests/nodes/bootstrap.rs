//! Tests of bootstrapping a cluster: repeatedly from an empty data directory, and with wrong clocks.

use leasehold_consensus::{Readiness, Tuning};
use leasehold_state_machine::FencingToken;

use crate::cluster::{Cluster, SKEW_S, TIMEOUT};

/// Restarts the only node without its data, like a container without a volume.
async fn wipe_and_restart(cluster: &mut Cluster) {
    cluster.stop(1).await;
    std::fs::remove_dir_all(cluster.data_dir(1)).unwrap();
    cluster.restart(1).await;
}

/// On most machines, this bootstraps several times within one second.
#[tokio::test]
async fn immediate_rebootstrap_does_not_reuse_tokens() {
    let mut cluster = Cluster::start(1, Tuning::default()).await;
    let mut last = FencingToken(0);
    for _ in 0..6 {
        for name in ["a", "b", "c"] {
            let token = cluster.acquire(1, name).await;
            assert!(token > last, "{token} after {last}");
            last = token;
        }
        wipe_and_restart(&mut cluster).await;
    }
}

#[tokio::test]
async fn bootstrap_waits_while_clock_is_before_build_time() {
    let mut cluster = Cluster::start(1, Tuning::default()).await;
    let before = cluster.acquire(1, "a").await;
    cluster.skew_clock(1, i64::MIN);
    wipe_and_restart(&mut cluster).await;
    match cluster.nodes[&1].readiness() {
        Readiness::NotReady(reason) => assert!(reason.contains("clock") && reason.contains("days behind"), "{reason}"),
        other => panic!("bootstrapped in 1970: {other:?}"),
    }
    assert!(cluster.nodes[&1].state().cluster().is_none());
    cluster.skew_clock(1, 0);
    let after = tokio::time::timeout(TIMEOUT, async {
        cluster.wait_for_leader().await;
        cluster.acquire(1, "a").await
    });
    assert!(after.await.expect("should bootstrap") > before);
}

/// Node 1 bootstraps the cluster, and is usually the first leader.
#[tokio::test]
async fn bootstrap_ignores_one_wrong_clock_of_three() {
    for (wrong, skew_s) in [(1, -SKEW_S), (1, SKEW_S), (1, i64::MIN), (3, -SKEW_S)] {
        let mut cluster = Cluster::new_stopped(3).await;
        cluster.skew_clock(wrong, skew_s);
        for id in 1..=3 {
            cluster.restart(id).await;
        }
        cluster.wait_until_ready(2).await;
        cluster.acquire_and_check_clock(2, &format!("node {wrong} is off by {skew_s} s")).await;
    }
}
