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
    for id in new.ids() {
        new.node_mut(id).disable_bootstrap();
    }
    for id in [1, 2] {
        new.node_mut(id).start()?;
    }
    // A restore needs every node. Node 2 forwards the call to node 1.
    let (grace_period, second) = (format!("{GRACE_PERIOD_MS}ms"), new.node(2).client_address());
    let init = ["cluster", "init", "--from", &file, "--grace-period", &grace_period, "--endpoints", &second];
    let names_missing_node = || async {
        let output = run_cli(&new, &[&init[..], &["--timeout", "2s"]].concat()).ok()?;
        String::from_utf8_lossy(&output.stderr).contains("node 3").then_some(output)
    };
    let incomplete = eventually(CLUSTER_TIMEOUT, "init names the missing node", names_missing_node).await?;
    ensure!(incomplete.status.code() == Some(EXIT_UNAVAILABLE), "{incomplete:?}");
    let readiness = new.node(1).http_get("/readyz").await?;
    ensure!(readiness.starts_with("HTTP/1.0 503"), "{readiness}");

    new.node_mut(3).start()?;
    let restored = run_cli_ok(&new, &init)?;
    ensure!(restored.starts_with("restored the cluster as "), "{restored}");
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
    // Repeating the command changes nothing, also after a restart of the node that carried it out.
    new.node_mut(1).kill()?;
    new.node_mut(1).start()?;
    new.wait_for_leader().await?;
    let repeated = run_cli_ok(&new, &init)?;
    ensure!(repeated.contains("nothing was changed"), "{repeated}");
    ensure!(next_fencing_token(&new).await? > after, "tokens must increase");
    Ok(())
}
