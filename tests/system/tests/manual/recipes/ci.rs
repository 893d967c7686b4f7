//! Runs the steps of the CI recipe as a runner does: each in a shell of its own, and the last one in every case.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use leasehold_system_tests::DevNode;
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, eventually};
use rustix::process::Signal;

use super::host::Host;
use super::page::{CI_HEADING, page_code_blocks};

const LOCK: &str = "shop/deploy";

/// Starts the step with this name, for the run `run`.
fn start_step(name: &str, run: &str, dir: &Path, dev: &DevNode) -> Result<Host> {
    let blocks = page_code_blocks("recipes.md")?;
    let workflow = &blocks.iter().find(|block| block.heading == CI_HEADING).context("no CI recipe")?.text;
    let step = workflow.split("- ").find(|step| step.starts_with(&format!("name: {name}\n"))).context("no step")?;
    ensure!(name != "Unlock" || step.contains("if: always()"), "a cancelled job would skip {step}");
    let mut shell = Command::new("env");
    shell.args(["--default-signal=INT", "bash", "-e", "-c", step.split_once("run: |\n").context("no script")?.1]);
    let temporary = dir.join(run);
    std::fs::create_dir_all(&temporary)?;
    shell.env("RUNNER_TEMP", temporary).env("GITHUB_RUN_ID", run);
    Host::start(&format!("{run}-{name}"), dir, dev, shell)
}

async fn run_step(name: &str, run: &str, dir: &Path, dev: &DevNode) -> Result<()> {
    let mut step = start_step(name, run, dir, dev)?;
    ensure!(step.wait_for_exit().await?.success(), "{}", step.output());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_spans_steps_and_a_cancelled_run_leaves_nothing() -> Result<()> {
    let probe = Command::new("env").args(["--default-signal=INT", "jq", "--version"]).output();
    if !probe.is_ok_and(|output| output.status.success()) {
        leasehold_testkit::report_skipped("GNU env or jq is not installed; the CI recipe is not run");
        return Ok(());
    }
    let (dev, dir) = (DevNode::start()?, tempfile::tempdir()?);
    let waiters = || Some(dev.get_lock(LOCK).ok()?["waiters"].as_array()?.len());
    run_step("Lock", "1", dir.path(), &dev).await?;
    let token = dev.holder_token(LOCK).context("the lock must outlast its step")?;

    let mut cancelled = start_step("Lock", "2", dir.path(), &dev)?;
    eventually(CLUSTER_TIMEOUT, "the second run waits", || async { waiters().filter(|count| *count == 1) }).await?;
    cancelled.signal(Signal::INT)?;
    cancelled.wait_for_exit().await?;
    run_step("Unlock", "2", dir.path(), &dev).await?;
    ensure!(dev.holder_token(LOCK) == Some(token) && waiters() == Some(0), "{}", dev.get_lock(LOCK)?);

    run_step("Unlock", "1", dir.path(), &dev).await?;
    ensure!(dev.holder_token(LOCK).is_none());
    Ok(())
}
