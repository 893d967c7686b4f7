//! The runbooks that turn on TLS and change the secret. Clients generate load throughout, and each rolling restart ends
//! by killing the leader.

use std::fs;

use anyhow::{Result, ensure};
use leasehold_platform::net::Dialer;
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, StatusClient, dialer_from_secret, eventually};

use super::deployment::Deployment;
use super::page::Runbook;

/// The directory that holds the secret on each machine.
const SECRET_DIR: &str = "/etc/leasehold";

/// Runs a command in the first machine's secret directory, then copies the secret to the other machines.
async fn run_in_secret_dir(deployment: &Deployment, command: &str) -> Result<()> {
    deployment.run_in_shell(1, &format!("cd {SECRET_DIR}\n{command}")).await?;
    distribute_secret(deployment)
}

fn distribute_secret(deployment: &Deployment) -> Result<()> {
    for id in [2, 3] {
        fs::copy(deployment.secret_file(1), deployment.secret_file(id))?;
    }
    Ok(())
}

/// Restarts all nodes one at a time. The leader goes last, and is killed rather than stopped.
async fn rolling_restart(deployment: &mut Deployment) -> Result<()> {
    let last = deployment.wait_until_healthy().await?;
    for id in deployment.running_ids().into_iter().filter(|id| *id != last) {
        deployment.run(id, "systemctl restart leasehold").await?;
        deployment.wait_until_healthy().await?;
    }
    if deployment.wait_until_healthy().await? != last {
        deployment.run(1, &format!("leasehold cluster transfer-leader {last}")).await?;
    }
    deployment.machine(last).node.kill();
    deployment.wait_until_healthy_except(1).await?;
    deployment.machine(last).start()?;
    deployment.wait_until_healthy().await.map(drop)
}

/// Sets `plaintext` and the secret file on all nodes, and restarts them under load.
async fn restart_with_plaintext_mode(deployment: &mut Deployment, plaintext: &str, phase: &str) -> Result<()> {
    let settings = [("secret-file", format!("\"{SECRET_DIR}/secret\"")), ("plaintext", format!("\"{plaintext}\""))];
    for id in deployment.running_ids() {
        deployment.edit_config(id, &settings.each_ref().map(|(key, value)| (*key, value.as_str())))?;
    }
    restart_under_load(deployment, phase).await
}

async fn restart_under_load(deployment: &mut Deployment, phase: &str) -> Result<()> {
    let load = deployment.start_load().await?;
    rolling_restart(deployment).await?;
    load.finish(phase).await
}

pub(crate) async fn convert_to_tls(deployment: &mut Deployment, runbook: &mut Runbook) -> Result<()> {
    run_in_secret_dir(deployment, "leasehold secret > secret").await?;
    restart_with_plaintext_mode(deployment, "allow", "a restart with a secret, of clients without one").await?;
    deployment.enable_client_tls()?;
    restart_under_load(deployment, "a restart, of clients with the secret").await?;
    // Only metrics scrapes should still use plaintext.
    for id in deployment.running_ids() {
        let metrics = deployment.run_in_shell(id, &format!("curl -fsS http://10.0.0.{id}:7402/metrics")).await?;
        for api in ["grpc", "peers"] {
            let unused = format!("leasehold_plaintext_connections_total{{api=\"{api}\"}} 0");
            ensure!(metrics.contains(&unused), "node {id} lacks {unused}");
        }
    }
    restart_with_plaintext_mode(deployment, "deny", "the last step").await?;
    let plaintext_status = StatusClient::fetch_with_dialer(&Dialer::tcp(), &deployment.endpoints()[0]).await;
    ensure!(plaintext_status.is_none(), "a client without TLS was served");
    runbook.ensure_no_commands_left()
}

/// A manual edit to the lines of the secret file.
type SecretFileEdit = fn(Vec<&str>) -> Vec<String>;

pub(crate) async fn rotate_secret(deployment: &mut Deployment, runbook: &mut Runbook) -> Result<()> {
    let old_dialer = dialer_from_secret(&deployment.secret_file(1))?;
    run_in_secret_dir(deployment, &runbook.expect_command("leasehold secret >>")?).await?;
    let status = runbook.expect_command("leasehold cluster status")?;
    let swap: SecretFileEdit = |lines| lines.into_iter().rev().map(str::to_owned).collect();
    let remove: SecretFileEdit = |lines| lines.into_iter().take(1).map(str::to_owned).collect();
    let rounds = [("the first round", None), ("the second round", Some(swap)), ("the third round", Some(remove))];
    for (round, edit) in rounds {
        let load = deployment.start_load().await?;
        if let Some(edit) = edit {
            let file = deployment.secret_file(1);
            let lines = edit(fs::read_to_string(&file)?.lines().collect());
            fs::write(&file, lines.join("\n") + "\n")?;
            distribute_secret(deployment)?;
        }
        // Poll, because the status is built by querying every node for its secrets, and a busy node may respond late.
        let is_last = round == "the third round";
        let is_done = |status_output: &String| {
            status_output.contains("nodes 1, 2, 3: secret ")
                && status_output.contains("Start the next rotation step") != is_last
        };
        let status_output = || async { deployment.run_in_shell(1, &status).await.ok().filter(is_done).map(drop) };
        eventually(CLUSTER_TIMEOUT, &format!("the status reports that {round} is over"), status_output).await?;
        load.finish(round).await?;
        deployment.enable_client_tls()?;
    }
    let old_secret_status = StatusClient::fetch_with_dialer(&old_dialer, &deployment.endpoints()[0]).await;
    ensure!(old_secret_status.is_none(), "a client with the old secret was served");
    Ok(())
}
