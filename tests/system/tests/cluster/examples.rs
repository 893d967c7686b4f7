//! Runs the client's examples against a real cluster and checks their output.

use std::process::{Command, Output};

use anyhow::{Result, ensure};
use leasehold_system_tests::acquire_cluster_permit;
use leasehold_testkit::cluster::{Cluster, ClusterOptions, client_example_binary};

async fn run_example(example: &'static str, cluster: &Cluster) -> Result<String> {
    let endpoints = cluster.endpoints().join(",");
    let output: Output = tokio::task::spawn_blocking(move || -> Result<Output> {
        // Include literal quotes, which `docker run --env-file` does not strip.
        let endpoints = format!("\"{endpoints}\"");
        Ok(Command::new(client_example_binary(example)?).env("LEASEHOLD_ENDPOINTS", endpoints).output()?)
    })
    .await??;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{example} exited with {}:\n{stdout}\n{stderr}", output.status);
    Ok(stdout)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fenced_storage_example_rejects_paused_holder() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let cluster = Cluster::start(ClusterOptions::default()).await?;
    let stdout = run_example("fenced_storage", &cluster).await?;
    ensure!(stdout.contains("rejected, the token is too old"), "{stdout}");
    ensure!(stdout.contains("updates lost: 0 with fencing, 1 without"), "{stdout}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn election_example_elects_each_candidate_in_turn() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let cluster = Cluster::start(ClusterOptions::default()).await?;
    let stdout = run_example("election", &cluster).await?;
    for name in ["anna", "ben", "carla"] {
        ensure!(stdout.contains(&format!("{name} says \"goodbye\"")), "{stdout}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_lock_example_succeeds() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let cluster = Cluster::start(ClusterOptions { nodes: 1, ..ClusterOptions::default() }).await?;
    run_example("first_lock", &cluster).await.map(drop)
}
