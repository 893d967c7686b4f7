//! The console of a node in a real browser, as somebody uses it at night.

use std::time::Duration;

use anyhow::{Result, ensure};
use leasehold_testkit::clients::{Program, tools};
use leasehold_testkit::cluster::{Cluster, ClusterOptions};
use leasehold_tests::turn;

const PASSWORD: &str = "of-the-operators";
const PROGRAM_MAX: Duration = Duration::from_secs(120);

/// Takes longer than 5 s: ten thousand locks are taken and waited for, and a browser starts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_lock_that_hurts_most_is_found_and_taken_away_in_a_browser() -> Result<()> {
    let Some(browser) = tools::browser()? else { return Ok(()) };
    let _turn = turn().await;
    let flags = vec!["--console-password".to_owned(), PASSWORD.to_owned()];
    let cluster = Cluster::start(ClusterOptions { nodes: 1, flags, ..ClusterOptions::default() }).await?;
    let profile = tempfile::tempdir()?;
    let mut command = browser.command();
    command.arg(tools::programs().join("browser/console.js"));
    command.env("LEASEHOLD_HTTP", cluster.node(1).http_address()).env("LEASEHOLD_CONSOLE_PASSWORD", PASSWORD);
    command.env("LEASEHOLD_PROFILE", profile.path());
    let seen = Program::start("console.js", command)?.finish(PROGRAM_MAX).await?;
    ensure!(seen.len() > 5 && seen.iter().all(|line| line.starts_with("saw ")), "{seen:#?}");
    Ok(())
}
