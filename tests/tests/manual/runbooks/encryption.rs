//! The runbooks of docs/security.md. Clients work all the time, and each round ends with the leader killed.

use std::fs;

use anyhow::{Result, ensure};
use leasehold_platform::net::Dialer;
use leasehold_testkit::cluster::{PATIENCE, StatusClient, eventually, trusting};

use super::page::Runbook;
use super::site::Site;

/// Where the page's secret lies on each machine.
const FOLDER: &str = "/etc/leasehold";

pub(crate) async fn make_secret(site: &mut Site, runbook: &mut Runbook) -> Result<()> {
    run_in_folder(site, &runbook.next("(umask 077; leasehold secret")?).await
}

/// Runs a command of the page where the secret of the first machine is, and copies that to the others.
async fn run_in_folder(site: &Site, command: &str) -> Result<()> {
    site.run_in_shell(1, &format!("cd {FOLDER}\n{command}")).await?;
    copy(site)
}

fn copy(site: &Site) -> Result<()> {
    for id in [2, 3] {
        fs::copy(site.secret_file(1), site.secret_file(id))?;
    }
    Ok(())
}

/// Restarts all nodes one by one. The one that leads comes last, and is killed.
async fn restart(site: &mut Site) -> Result<()> {
    let last = site.whole().await?;
    for id in site.running().into_iter().filter(|id| *id != last) {
        site.run(id, "systemctl restart leasehold").await?;
        site.whole().await?;
    }
    if site.whole().await? != last {
        site.run(1, &format!("leasehold cluster transfer-leader {last}")).await?;
    }
    site.machine(last).kill()?;
    site.whole_without(1).await?;
    site.machine(last).start()?;
    site.whole().await.map(drop)
}

/// Gives all nodes this setting, and restarts them under load.
async fn restart_with(site: &mut Site, plaintext: &str, during: &str) -> Result<()> {
    let settings = [("secret-file", format!("\"{FOLDER}/secret\"")), ("plaintext", format!("\"{plaintext}\""))];
    for id in site.running() {
        site.edit(id, &settings.each_ref().map(|(key, value)| (*key, value.as_str())))?;
    }
    restart_under_load(site, during).await
}

async fn restart_under_load(site: &mut Site, during: &str) -> Result<()> {
    let load = site.load().await?;
    restart(site).await?;
    load.finish(during).await
}

pub(crate) async fn convert(site: &mut Site, runbook: &mut Runbook) -> Result<()> {
    restart_with(site, "allow", "a restart with a secret, of clients without one").await?;
    site.give_secret_to_clients()?;
    restart_under_load(site, "a restart, of clients with the secret").await?;
    // Who still needs plaintext: nobody but those who ask for metrics.
    for id in site.running() {
        let metrics = site.run_in_shell(id, &format!("curl -fsS http://10.0.0.{id}:7402/metrics")).await?;
        for door in ["grpc", "peers"] {
            let unused = format!("leasehold_plaintext_connections_total{{door=\"{door}\",api=\"{door}\"}} 0");
            ensure!(metrics.contains(&unused), "node {id} lacks {unused}");
        }
    }
    restart_with(site, "deny", "the last step").await?;
    let open = StatusClient::ask_by(&Dialer::tcp(), &site.endpoints()[0]).await;
    ensure!(open.is_none(), "a client without TLS is answered");
    runbook.has_ended()
}

/// What somebody does to the lines of the secret's file.
type Edit = fn(Vec<&str>) -> Vec<String>;

pub(crate) async fn change(site: &mut Site, runbook: &mut Runbook) -> Result<()> {
    let old = trusting(&site.secret_file(1))?;
    run_in_folder(site, &runbook.next("leasehold secret >>")?).await?;
    let status = runbook.next("leasehold cluster status")?;
    let swap: Edit = |lines| lines.into_iter().rev().map(str::to_owned).collect();
    let remove: Edit = |lines| lines.into_iter().take(1).map(str::to_owned).collect();
    let rounds = [("the first round", None), ("the second round", Some(swap)), ("the third round", Some(remove))];
    for (round, change) in rounds {
        let load = site.load().await?;
        if let Some(change) = change {
            let file = site.secret_file(1);
            let lines = change(fs::read_to_string(&file)?.lines().collect());
            fs::write(&file, lines.join("\n") + "\n")?;
            copy(site)?;
        }
        // Each node asks the others for their secrets, and a busy one may answer late.
        let is_last = round == "the third round";
        let is_done = |told: &String| {
            told.contains("nodes 1, 2, 3: secret ") && told.contains("Start the next rotation step") != is_last
        };
        let told = || async { site.run_in_shell(1, &status).await.ok().filter(is_done).map(drop) };
        eventually(PATIENCE, &format!("the status says that {round} is over"), told).await?;
        load.finish(round).await?;
        site.give_secret_to_clients()?;
    }
    let late = StatusClient::ask_by(&old, &site.endpoints()[0]).await;
    ensure!(late.is_none(), "a client with the old secret is answered");
    Ok(())
}
