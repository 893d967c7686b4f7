//! Runs the transport suite of tests/clients, which tests all five clients through a faulty proxy.

use anyhow::{Result, ensure};
use leasehold_system_tests::acquire_cluster_permit;
use leasehold_testkit::cluster::leasehold_binary;
use leasehold_testkit::third_party::tools;
use tokio::process::Command;

#[tokio::test]
async fn all_clients_pass_transport_suite() -> Result<()> {
    run_suite(&[]).await
}

#[tokio::test]
#[ignore = "slow: tests/run evidence libraries"]
async fn all_clients_survive_restarts() -> Result<()> {
    run_suite(&["--scenarios", "restart-*"]).await
}

async fn run_suite(arguments: &[&str]) -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let Some(python) = tools::find_python(&["asyncio", "ssl"])? else { return Ok(()) };
    let mut suite = Command::from(python.command());
    suite.arg(tools::programs_dir().join("../clients/run")).args(arguments);
    suite.args(["--rust-driver", env!("CARGO_BIN_EXE_transport-driver")]).env("LEASEHOLD_BIN", leasehold_binary()?);
    // The output is not captured, so that skipped languages are visible in a passing run.
    let status = suite.status().await?;
    ensure!(status.success(), "the transport suite failed ({status}): see the scenarios above");
    Ok(())
}
