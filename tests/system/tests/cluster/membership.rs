//! Tests membership changes under load: nodes lose their data, change addresses, join and leave.

use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use leasehold_client::{Client, ClientOptions};
use leasehold_system_tests::{TestRun, acquire_cluster_permit};
use leasehold_testkit::checker::Invariant::{C1, C2, C3, C4, C6, C7, C11};
use leasehold_testkit::cluster::{
    CLUSTER_TIMEOUT, Cluster, ClusterOptions, ExitOrCondition, eventually, leasehold_binary,
};

const EXIT_REJECTED: i32 = 65;

async fn raft_id(cluster: &Cluster, id: u64) -> Result<u64> {
    let status = cluster.status(id).await.context("no status")?;
    status.nodes.iter().find(|node| node.id == id).map(|node| node.member_id).context("node not listed")
}

/// Wipes a node's data, restarts the node, and waits until it has rejoined.
async fn wipe_and_rejoin(run: &mut TestRun, id: u64) -> Result<()> {
    let fault = run.begin_fault("the data of a node are gone", Some(id));
    let before = raft_id(&run.cluster, id).await?;
    run.cluster.node_mut(id).kill()?;
    run.cluster.node_mut(id).wipe()?;
    run.cluster.node_mut(id).start()?;
    run.cluster.wait_until_joined(id, before).await?;
    run.wait_for_progress().await?;
    run.end_fault(fault);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wiped_nodes_rejoin_under_load() -> Result<()> {
    // Retain so few log entries that a rejoining node needs a snapshot.
    let tuning = vec!["snapshot-entries = 300".into(), "keep-entries = 50".into()];
    let options = ClusterOptions { tuning, ..ClusterOptions::default() };
    let mut run = TestRun::start_with("membership", "wiped_nodes_rejoin_under_load", options).await?;
    let leader = run.cluster.wait_for_leader().await?;
    let others: Vec<u64> = run.cluster.ids().into_iter().filter(|id| *id != leader).collect();
    for id in [leader, others[0], others[1], leader] {
        wipe_and_rejoin(&mut run, id).await?;
    }
    run.finish(&[C1, C2, C3, C4, C6, C7, C11]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_recovers_when_all_peer_addresses_change() -> Result<()> {
    let mut run = TestRun::start("membership", "cluster_recovers_when_all_peer_addresses_change").await?;
    let fault = run.begin_fault("all nodes move", None);
    for id in run.cluster.ids() {
        run.cluster.node_mut(id).kill()?;
    }
    run.cluster.change_peer_ports()?;
    for id in run.cluster.ids() {
        run.cluster.node_mut(id).start()?;
    }
    run.cluster.wait_for_leader().await?;
    run.wait_for_progress().await?;
    run.end_fault(fault);
    run.finish(&[C1, C2, C3, C4, C6, C7, C11]).await
}

fn run_cli(cluster: &Cluster, args: &[&str]) -> Result<Output> {
    let endpoints = cluster.endpoints().join(",");
    Ok(Command::new(leasehold_binary()?).args(args).env("LEASEHOLD_ENDPOINTS", endpoints).output()?)
}

/// Waits until the node exits with code 65, and checks that its log contains `expected_text`.
async fn wait_for_rejection_exit(cluster: &mut Cluster, id: u64, expected_text: &str) -> Result<()> {
    let ExitOrCondition::Exited { status, .. } =
        cluster.wait_for_exit_or_condition(&[id], || async { None::<()> }).await?
    else {
        unreachable!("only an exit ends this wait")
    };
    let log_tail = cluster.node(id).log_tail();
    ensure!(
        status.code() == Some(EXIT_REJECTED) && log_tail.contains(expected_text),
        "node {id}: {status}, not {expected_text:?}:\n{log_tail}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_grows_from_one_node_to_five_and_shrinks_to_three() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let mut cluster = Cluster::start(ClusterOptions { nodes: 1, ..ClusterOptions::default() }).await?;
    let endpoint = cluster.node(1).client_address();
    let client = Client::connect(ClientOptions::new([endpoint])).await?;
    let held = client.lock("held").acquire().await?;
    for _ in 0..4 {
        let id = cluster.add_node()?;
        if id == 2 {
            // Node 1 lists only itself as a peer until it is restarted with the new node in its configuration.
            cluster.node_mut(1).terminate()?;
            cluster.node_mut(1).start()?;
        }
        cluster.node_mut(id).start()?;
        cluster.wait_until_joined(id, 0).await?;
    }
    for id in [5, 4] {
        let removed = run_cli(&cluster, &["cluster", "remove", &id.to_string()])?;
        ensure!(removed.status.success(), "{removed:?}");
        wait_for_rejection_exit(&mut cluster, id, "was removed from the cluster").await?;
    }
    let is_healthy = || async {
        cluster.status(2).await.filter(|status| status.nodes.len() == 3 && status.failures_tolerated == Some(1))
    };
    eventually(CLUSTER_TIMEOUT, "three nodes tolerate one failure", is_healthy).await?;
    ensure!(held.release().await?.released, "the lock was lost");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unsafe_removal_old_build_and_replaced_data_dir_are_rejected() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let mut cluster = Cluster::start(ClusterOptions::default()).await?;
    cluster.node_mut(3).kill()?;
    // With node 3 down, both remaining nodes are needed for a quorum.
    let rejection = run_cli(&cluster, &["cluster", "remove", "2"])?;
    let stderr = String::from_utf8_lossy(&rejection.stderr).into_owned();
    ensure!(rejection.status.code() == Some(EXIT_REJECTED) && stderr.contains("no majority"), "{rejection:?}");
    // A build that does not support the cluster's format level cannot join.
    let (data, backup) = (cluster.node(3).data_dir().to_owned(), cluster.dir().join("aside"));
    std::fs::rename(&data, &backup)?;
    cluster.node_mut(3).set_extra_args(&["--level-max", "8"]);
    cluster.node_mut(3).start()?;
    wait_for_rejection_exit(&mut cluster, 3, "Install the same build as on the other nodes").await?;
    cluster.node_mut(3).set_extra_args(&[]);
    cluster.node_mut(3).start()?;
    cluster.wait_until_joined(3, 3).await?;
    // Restore the old data directory.
    cluster.node_mut(3).terminate()?;
    std::fs::remove_dir_all(&data)?;
    std::fs::rename(&backup, &data)?;
    cluster.node_mut(3).start()?;
    wait_for_rejection_exit(&mut cluster, 3, "this data directory was replaced").await
}
