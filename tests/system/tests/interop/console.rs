//! Tests the web console in a real browser, the way an on-call operator would use it.

use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use leasehold_system_tests::acquire_all_cluster_permits;
use leasehold_testkit::cluster::{Cluster, ClusterOptions, leasehold_binary};
use leasehold_testkit::third_party::{Program, tools};

const PASSWORD: &str = "of-the-operators";
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_finds_and_force_releases_most_contended_lock() -> Result<()> {
    let Some(browser) = tools::find_browser()? else { return Ok(()) };
    // A browser beside other clusters starves the nodes, and the console then correctly reports them as degraded.
    let _permits = acquire_all_cluster_permits().await;
    let extra_args = vec!["--console-password".to_owned(), PASSWORD.to_owned(), "--tls-names=node.test".to_owned()];
    let cluster = Cluster::start(ClusterOptions { nodes: 1, extra_args, ..ClusterOptions::default() }).await?;
    let tracked = Command::new(leasehold_binary()?)
        .args(["track", "cron/backup", "--namespace", "ops", "--held-max", "1s"])
        .env("LEASEHOLD_ENDPOINTS", cluster.endpoints().join(","))
        .output()?;
    ensure!(tracked.status.success(), "{tracked:?}");
    let profile = tempfile::tempdir()?;
    let mut command = browser.command();
    command.arg(tools::programs_dir().join("browser/console.js"));
    command.env("LEASEHOLD_HTTP", cluster.node(1).http_address()).env("LEASEHOLD_CONSOLE_PASSWORD", PASSWORD);
    command.env("LEASEHOLD_PROFILE", profile.path());
    let output = Program::start("console.js", command)?.finish(PROGRAM_TIMEOUT).await?;
    ensure!(output.len() > 5 && output.iter().all(|line| line.starts_with("saw ")), "{output:#?}");
    Ok(())
}
