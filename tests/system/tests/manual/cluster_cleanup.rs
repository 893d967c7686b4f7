//! Tests that a local cluster and a scenario leave nothing behind that would block a CI job.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::net::TcpStream;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use leasehold_system_tests::acquire_cluster_permit;
use leasehold_testkit::cluster::eventually;
use leasehold_testkit::workspace_root;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use crate::cluster_faults::CONDITION_TIMEOUT;
use crate::cluster_script::ClusterScript;

/// Starts jobs that are hard to end: an orphan, and one that ignores SIGTERM. Whichever survives prints a line.
const JOBS: &str = "survive() { sleep 100; echo survived; }; (survive &); (trap '' TERM; survive) &";

#[test]
fn nodes_inherit_no_descriptor_of_the_caller() -> Result<()> {
    let script = ClusterScript::new()?;
    let path = script.dir.path().join("turn");
    let turn = File::create(&path)?;
    turn.lock()?;
    let mut up = script.command("bash");
    up.args(["-c", r#""$0" up 1 3<&0 42<&0"#]).arg(workspace_root().join("deploy/local/cluster.sh"));
    let output = up.stdin(turn).output()?;
    ensure!(output.status.success(), "{output:?}");
    drop(up);
    File::open(&path)?.try_lock().context("a node has the caller's file lock")
}

/// Runs `body` as a scenario, and calls `end` once it prints `ready`. Waits until its jobs and its node have ended, and
/// returns the test's script and the scenario's directory.
async fn run_until_ended(body: &str, end: fn(Pid) -> rustix::io::Result<()>) -> Result<(ClusterScript, PathBuf)> {
    let _permit = acquire_cluster_permit().await;
    let script = ClusterScript::new()?;
    let mut command = script.command("bash");
    command.args(["-c", &format!(r#". "$0" --nodes 1; echo "work=$work"; {JOBS} {body}"#)]);
    command.arg(workspace_root().join("deploy/local/lib/scenario.sh")).env("TMPDIR", script.dir.path());
    let mut scenario = command.current_dir(script.dir.path()).process_group(0).stdout(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(scenario.stdout.take().context("no output")?).lines().map_while(io::Result::ok);
    let work = lines.find_map(|line| line.strip_prefix("work=").map(PathBuf::from)).context("no cluster")?;
    ensure!(lines.any(|line| line == "ready"));
    end(Pid::from_child(&scenario))?;
    // Every job has the output open. The scenario stays a zombie meanwhile, as under a runner that reads before it waits.
    ensure!(lines.all(|line| line != "survived"), "a job has outlived the scenario");
    scenario.wait()?;
    eventually(CONDITION_TIMEOUT, "the node ends", || async { TcpStream::connect(script.client_address(1)).err() })
        .await?;
    Ok((script, work))
}

async fn ensure_nothing_is_left(body: &str, end: fn(Pid) -> rustix::io::Result<()>) -> Result<()> {
    let (_script, work) = run_until_ended(body, end).await?;
    eventually(CONDITION_TIMEOUT, "the directory is deleted", || async { fs::metadata(&work).err().map(drop) }).await
}

const IN_CHECK: &str = "f() { survive & cluster stop 1; echo ready; survive; }; check f";

#[tokio::test]
async fn scenario_that_exits_leaves_nothing() -> Result<()> {
    ensure_nothing_is_left("echo ready", |_| Ok(())).await
}

#[tokio::test]
async fn terminated_scenario_leaves_nothing() -> Result<()> {
    ensure_nothing_is_left(IN_CHECK, |pid| kill_process(pid, Signal::TERM)).await
}

#[tokio::test]
async fn killed_scenario_leaves_nothing() -> Result<()> {
    ensure_nothing_is_left(IN_CHECK, |pid| kill_process(pid, Signal::KILL)).await
}

#[tokio::test]
async fn scenario_whose_group_is_killed_leaves_nothing() -> Result<()> {
    ensure_nothing_is_left(IN_CHECK, |pid| kill_process_group(pid, Signal::KILL)).await
}

#[tokio::test]
async fn failed_scenario_keeps_its_logs_even_without_its_exit_trap() -> Result<()> {
    let (_script, work) = run_until_ended("trap - EXIT; echo ready; failed on purpose", |_| Ok(())).await?;
    ensure!(work.join("cluster/node-1.log").exists());
    Ok(())
}
