//! Nodes lose their data, move, join and leave, under clients at work.

use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use leasehold_client::{Client, ClientOptions};
use leasehold_testkit::checker::Invariant::{C1, C2, C3, C4, C6, C7, C11};
use leasehold_testkit::cluster::{Cluster, ClusterOptions, Ended, leasehold_binary};
use leasehold_tests::{Run, turn};

/// Exit code of what was refused.
const REFUSED: i32 = 65;

async fn member_id(cluster: &Cluster, id: u64) -> Result<u64> {
    let status = cluster.status(id).await.context("it answers")?;
    status.nodes.iter().find(|node| node.id == id).map(|node| node.member_id).context("it lists itself")
}

/// Takes the data of a node, starts it, and waits until it is whole again.
async fn empty(run: &mut Run, id: u64) -> Result<()> {
    let fault = run.fault_begins("the data of a node are gone", Some(id));
    let before = member_id(&run.cluster, id).await?;
    run.cluster.node_mut(id).kill()?;
    run.cluster.node_mut(id).wipe()?;
    run.cluster.node_mut(id).start()?;
    run.cluster.wait_joined(id, before).await?;
    run.progress().await?;
    run.fault_ends(fault);
    Ok(())
}

/// Takes longer than 5 s: every node loses its data, the leader of the moment first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_lost_their_data_come_back() -> Result<()> {
    // Small enough that they need a snapshot.
    let tuning = vec!["snapshot-entries = 300".into(), "keep-entries = 50".into()];
    let options = ClusterOptions { tuning, ..ClusterOptions::default() };
    let mut run = Run::start_with("membership", "nodes_that_lost_their_data_come_back", options).await?;
    let leader = run.cluster.wait_leader().await?;
    let others: Vec<u64> = run.cluster.ids().into_iter().filter(|id| *id != leader).collect();
    for id in [leader, others[0], others[1], leader] {
        empty(&mut run, id).await?;
    }
    // With luck, a snapshot has all that was acknowledged, and the logs have nothing of it to show for C6.
    run.finish(&[C1, C2, C3, C4, C7, C11]).await
}

/// Takes longer than 5 s: a whole cluster starts again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_nodes_move_at_once() -> Result<()> {
    let mut run = Run::start("membership", "all_nodes_move_at_once").await?;
    let fault = run.fault_begins("all nodes move", None);
    for id in run.cluster.ids() {
        run.cluster.node_mut(id).kill()?;
    }
    run.cluster.move_peers()?;
    for id in run.cluster.ids() {
        run.cluster.node_mut(id).start()?;
    }
    run.cluster.wait_leader().await?;
    run.progress().await?;
    run.fault_ends(fault);
    run.finish(&[C1, C2, C3, C4, C6, C7, C11]).await
}

fn leasehold(cluster: &Cluster, words: &[&str]) -> Result<Output> {
    let endpoints = cluster.endpoints().join(",");
    Ok(Command::new(leasehold_binary()?).args(words).env("LEASEHOLD_ENDPOINTS", endpoints).output()?)
}

/// Waits until a node has ended by itself with 65, and says these words.
async fn refused(cluster: &mut Cluster, id: u64, words: &str) -> Result<()> {
    let Ended::Process { status, .. } = cluster.wait_ended(&[id], || async { None::<()> }).await? else {
        unreachable!("nothing else was asked for")
    };
    let said = cluster.node(id).log_tail();
    ensure!(status.code() == Some(REFUSED) && said.contains(words), "node {id}: {status}, not {words:?}:\n{said}");
    Ok(())
}

/// Takes longer than 5 s: nodes join one after the other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_grows_from_one_node_to_five_and_shrinks_to_three() -> Result<()> {
    let _turn = turn().await;
    let mut cluster = Cluster::start(ClusterOptions { nodes: 1, ..ClusterOptions::default() }).await?;
    let endpoint = cluster.node(1).client_address();
    let client = Client::connect(ClientOptions::new([endpoint])).await?;
    let held = client.lock("held").acquire().await?;
    for _ in 0..4 {
        let id = cluster.add_node()?;
        if id == 2 {
            // It lists itself only, until it is started with the other one in its settings.
            cluster.node_mut(1).terminate()?;
            cluster.node_mut(1).start()?;
        }
        cluster.node_mut(id).start()?;
        cluster.wait_joined(id, 0).await?;
    }
    for id in [5, 4] {
        let removed = leasehold(&cluster, &["cluster", "remove", &id.to_string()])?;
        ensure!(removed.status.success(), "{removed:?}");
        refused(&mut cluster, id, "was removed from the cluster").await?;
    }
    let status = cluster.status(2).await.context("it answers")?;
    ensure!(status.nodes.len() == 3 && status.failures_tolerated == Some(1), "{status:?}");
    ensure!(held.release().await?.released, "it was held all the time");
    Ok(())
}

/// Takes longer than 5 s: several nodes end by themselves.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_must_not_join_is_refused_by_name() -> Result<()> {
    let _turn = turn().await;
    let mut cluster = Cluster::start(ClusterOptions::default()).await?;
    cluster.node_mut(3).kill()?;
    // The other two are needed.
    let refusal = leasehold(&cluster, &["cluster", "remove", "2"])?;
    let said = String::from_utf8_lossy(&refusal.stderr).into_owned();
    ensure!(refusal.status.code() == Some(REFUSED) && said.contains("no majority"), "{refusal:?}");
    // A build that cannot follow does not join.
    let (data, aside) = (cluster.node(3).data_dir().to_owned(), cluster.folder().join("aside"));
    std::fs::rename(&data, &aside)?;
    cluster.node_mut(3).start_with(&["--level-max", "1"]);
    cluster.node_mut(3).start()?;
    refused(&mut cluster, 3, "Install the same build as on the other nodes").await?;
    cluster.node_mut(3).start_with(&[]);
    cluster.node_mut(3).start()?;
    cluster.wait_joined(3, 3).await?;
    // The old folder comes back.
    cluster.node_mut(3).terminate()?;
    std::fs::remove_dir_all(&data)?;
    std::fs::rename(&aside, &data)?;
    cluster.node_mut(3).start()?;
    refused(&mut cluster, 3, "this data directory was replaced").await
}
