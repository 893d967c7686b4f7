//! Clusters that are founded one after the other, with nothing left of the one before.

use leasehold_consensus::{Readiness, Tuning};
use leasehold_state_machine::FencingToken;

use crate::cluster::{Cluster, SKEW_S, SOON};

/// Stops the only node and starts it without its data, as a container without a volume does.
async fn begin_anew(cluster: &mut Cluster) {
    cluster.stop(1).await;
    std::fs::remove_dir_all(cluster.data_dir(1)).unwrap();
    cluster.restart(1).await;
}

/// Several times in a second, on most machines.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_begins_anew_at_once_gives_out_no_token_twice() {
    let mut cluster = Cluster::start(1, Tuning::default()).await;
    let mut last = FencingToken(0);
    for _ in 0..6 {
        for name in ["a", "b", "c"] {
            let token = cluster.grant(1, name).await;
            assert!(token > last, "{token} after {last}");
            last = token;
        }
        begin_anew(&mut cluster).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clock_that_is_behind_the_build_founds_nothing_until_it_is_set() {
    let mut cluster = Cluster::start(1, Tuning::default()).await;
    let before = cluster.grant(1, "a").await;
    cluster.skew_clock(1, i64::MIN);
    begin_anew(&mut cluster).await;
    match cluster.running[&1].readiness() {
        Readiness::NotReady(why) => assert!(why.contains("clock") && why.contains("days behind"), "{why}"),
        other => panic!("founded in 1970: {other:?}"),
    }
    assert!(cluster.running[&1].state().cluster().is_none());
    cluster.skew_clock(1, 0);
    let after = tokio::time::timeout(SOON, async {
        cluster.leader().await;
        cluster.grant(1, "a").await
    });
    assert!(after.await.expect("it is founded then") > before);
}

/// Node 1 forms the cluster, and usually leads first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bootstrap_ignores_one_wrong_clock_of_three() {
    for (wrong, skew_s) in [(1, -SKEW_S), (1, SKEW_S), (1, i64::MIN), (3, -SKEW_S)] {
        let mut cluster = Cluster::place(3).await;
        cluster.skew_clock(wrong, skew_s);
        for id in 1..=3 {
            cluster.restart(id).await;
        }
        cluster.ready(2).await;
        cluster.grant_at_real_time(2, &format!("node {wrong} is off by {skew_s} s")).await;
    }
}
