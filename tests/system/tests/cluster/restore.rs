//! Tests restoring a new cluster from a backup after two of three nodes are permanently lost.

use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use leasehold_client::{Client, ClientOptions, Token};
use leasehold_system_tests::acquire_cluster_permit;
use leasehold_testkit::cluster::{
    CLUSTER_TIMEOUT, Cluster, ClusterOptions, ExitOrCondition, eventually, leasehold_binary,
};

const EXIT_REJECTED: i32 = 65;
const EXIT_UNAVAILABLE: i32 = 69;
const GRACE_PERIOD_MS: u64 = 3_000;

fn run_cli(cluster: &Cluster, args: &[&str]) -> Result<Output> {
    let endpoints = cluster.endpoints().join(",");
    Ok(Command::new(leasehold_binary()?).args(args).env("LEASEHOLD_ENDPOINTS", endpoints).output()?)
}

fn run_cli_ok(cluster: &Cluster, args: &[&str]) -> Result<String> {
    let output = run_cli(cluster, args)?;
    ensure!(output.status.success(), "{args:?}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

/// Acquires and releases a lock, retrying until that succeeds. Returns the fencing token.
async fn next_fencing_token(cluster: &Cluster) -> Result<Token> {
    let client = Client::connect(ClientOptions::new(cluster.endpoints())).await?;
    let grant = || async {
        let guard = client.lock("orders").acquire().await.ok()?;
        let token = guard.token();
        guard.release().await.ok().map(|_| token)
    };
    eventually(CLUSTER_TIMEOUT, "a lock is granted and released", grant).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_replaces_lost_cluster_and_old_nodes_exit() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let mut lost = Cluster::start(ClusterOptions::default()).await?;
    let before = next_fencing_token(&lost).await?;
    run_cli_ok(&lost, &["limits", "set", "--namespace", "billing", "leases-max=55"])?;
    run_cli_ok(&lost, &["acquire", "held", "--ttl", "1h"])?;
    let live = run_cli_ok(&lost, &["cluster", "backup"])?;
    lost.wait_until_all_applied().await?;
    for id in [1, 2] {
        lost.node_mut(id).kill()?;
    }
    // Without a quorum, an online backup fails. A backup from the survivor's data directory still works.
    let failed_backup = run_cli(&lost, &["cluster", "backup"])?;
    ensure!(
        failed_backup.status.code() == Some(EXIT_UNAVAILABLE) && failed_backup.stdout.is_empty(),
        "{failed_backup:?}"
    );
    lost.node_mut(3).kill()?;
    let dir = lost.node(3).data_dir().to_string_lossy().into_owned();
    let saved = run_cli_ok(&lost, &["cluster", "backup", "--data-dir", &dir])?;
    ensure!(saved.contains("leases_max = 55") && live.contains("leases_max = 55"), "{saved}\n{live}");
    let file = lost.dir().join("leasehold.backup").to_string_lossy().into_owned();
    std::fs::write(&file, saved)?;

    let mut new = Cluster::new_unstarted(&ClusterOptions::default())?;
    new.node_mut(2).set_extra_args(&["--restore", &file, "--quiet", &format!("{GRACE_PERIOD_MS}ms")]);
    for id in [1, 2] {
        new.node_mut(id).start()?;
    }
    // The cluster does not serve requests until node 3 has joined.
    let is_waiting_for_node = || async {
        new.node(1)
            .http_get("/readyz")
            .await
            .ok()
            .filter(|response| response.contains("once these nodes in --peers have joined: 3"))
    };
    let readiness = eventually(CLUSTER_TIMEOUT, "the nodes say when the cluster opens", is_waiting_for_node)
        .await
        .context(new.node(2).log_tail())?;
    ensure!(readiness.starts_with("HTTP/1.0 503"), "{readiness}");
    let status = new.status(1).await.context("no status")?;
    ensure!(status.trouble.contains("the cluster was restored"), "{status:?}");
    // Pass only a running node as the endpoint. The CLI reports the last error that it encountered, which could
    // otherwise be a connection error from node 3.
    let rejected = run_cli(&new, &["acquire", "orders", "--try", "--endpoints", &new.node(1).client_address()])?;
    let message = String::from_utf8_lossy(&rejected.stderr).into_owned();
    ensure!(rejected.status.code() == Some(EXIT_UNAVAILABLE) && message.contains("have joined: 3"), "{rejected:?}");

    new.node_mut(3).start()?;
    let after = next_fencing_token(&new).await?;
    let status = new.status(2).await.context("no status")?;
    ensure!(after > before, "tokens must increase: {before} {after}");
    ensure!(status.log_time_ms > GRACE_PERIOD_MS && status.nodes.len() == 3, "{status:?}");
    let limits = run_cli_ok(&new, &["limits", "get", "billing", "-o", "json"])?;
    ensure!(limits.contains("55"), "{limits}");

    for id in [1, 2] {
        lost.node_mut(id).start()?;
    }
    for _ in 0..2 {
        // Either node may exit first.
        let running: Vec<u64> = [1, 2].into_iter().filter(|id| lost.node(*id).is_responsive()).collect();
        let ExitOrCondition::Exited { id, status } =
            lost.wait_for_exit_or_condition(&running, || async { None::<()> }).await?
        else {
            unreachable!("only an exit ends this wait")
        };
        let message = lost.node(id).log_tail();
        ensure!(
            status.code() == Some(EXIT_REJECTED) && message.contains("was replaced by cluster"),
            "node {id}: {status}:\n{message}"
        );
    }
    // Restarting with the same `--restore` flags must be safe.
    new.node_mut(2).kill()?;
    new.node_mut(2).start()?;
    new.wait_for_leader().await?;
    ensure!(next_fencing_token(&new).await? > after, "tokens must increase");
    Ok(())
}
