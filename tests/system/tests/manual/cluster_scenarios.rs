//! Runs the scenarios in `deploy/local`. Each must pass, and must fail on a service that breaks its guarantee.

use anyhow::{Result, ensure};
use leasehold_system_tests::acquire_cluster_permit;
use leasehold_testkit::workspace_root;

use crate::cluster_script::ClusterScript;

/// Makes the binary grant every lock, even if it is held.
const GRANT_HELD_LOCKS: &str = r#"[ "$1" != acquire ] || set -- "$@" --shared"#;

async fn check_scenario(name: &str, arguments: &[&str], failure: &str) -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let mut script = ClusterScript::new()?;
    for (code, verdict) in [(0, "PASSED: "), (1, failure)] {
        let mut scenario = script.command(workspace_root().join("deploy/local").join(name));
        let output = scenario.args(arguments).env("TMPDIR", script.dir.path()).output()?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(output.status.code() == Some(code) && text.contains(verdict), "{name}: {}\n{text}", output.status);
        ensure!(std::net::TcpStream::connect(script.client_address(1)).is_err(), "{name} has left a node running");
        if code == 0 {
            script.wrap_binary(GRANT_HELD_LOCKS)?;
        }
    }
    Ok(())
}

#[tokio::test]
async fn partitioned_leader_passes_and_detects_second_holder() -> Result<()> {
    check_scenario("partitioned-leader.sh", &[], "FAILED: bob was not denied").await
}

#[tokio::test]
async fn clock_jump_passes_and_detects_second_holder() -> Result<()> {
    check_scenario("clock-jump.sh", &[], "FAILED: bob was not denied").await
}

#[tokio::test]
async fn lost_disk_passes_and_detects_second_holder() -> Result<()> {
    check_scenario("lost-disk.sh", &[], "FAILED: bob was not denied").await
}

#[tokio::test]
async fn random_faults_passes_and_detects_second_holder() -> Result<()> {
    check_scenario("random-faults.sh", &["10"], "lost the lock before their lease had expired").await
}
