//! Tests the recipe for running migrations when several pods start.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use leasehold_system_tests::DevNode;
use rustix::process::Signal;

use super::host::{Host, wait_for_first_to_print, wait_for_waiters};
use super::page::{MIGRATIONS_HEADING, Recipe};

/// An idempotent script, like a real migration tool. It blocks until the test writes to the pipe.
const MIGRATE_SCRIPT: &str = "#!/bin/sh
[ ! -e ../broken ] || exit 3
[ ! -e ../done ] || { echo nothing to do; exit; }
echo begun
read -r _ <../pipe
touch ../done
echo migrated
";
const SERVE_SCRIPT: &str = "#!/bin/sh\necho serving\n";

fn start_pod(name: &str, pods_dir: &Path, dev: &DevNode, command: &str) -> Result<Host> {
    let home = pods_dir.join(name);
    fs::create_dir(&home)?;
    for (name, script) in [("migrate", MIGRATE_SCRIPT), ("serve", SERVE_SCRIPT)] {
        fs::write(home.join(name), script)?;
        fs::set_permissions(home.join(name), fs::Permissions::from_mode(0o755))?;
    }
    Host::start_shell(name, pods_dir, dev, command)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_pod_migrates_and_others_skip_migration() -> Result<()> {
    let command = Recipe::read(MIGRATIONS_HEADING)?.next_block("sh")?;
    let (dev, dir) = (DevNode::start()?, tempfile::tempdir()?);
    let pipe = dir.path().join("pipe");
    ensure!(Command::new("mkfifo").arg(&pipe).status()?.success(), "mkfifo failed");
    let pods = ["pod-1", "pod-2", "pod-3"].map(|name| start_pod(name, dir.path(), &dev, &command));
    let mut pods = pods.into_iter().collect::<Result<Vec<_>>>()?;

    let first = wait_for_first_to_print(&pods, "begun").await?;
    wait_for_waiters(&dev, "shop/migrations", 2).await?;
    pods.swap_remove(first).signal(Signal::KILL)?;

    let second = wait_for_first_to_print(&pods, "begun").await?;
    wait_for_waiters(&dev, "shop/migrations", 1).await?;
    tokio::task::spawn_blocking(move || fs::write(pipe, "go on\n")).await??;
    for pod in &mut pods {
        ensure!(pod.wait_for_exit().await?.success(), "{}", pod.output());
    }
    // Filter out the messages in which `leasehold lock` reports the current holder.
    let script_output =
        |output: String| output.lines().filter(|line| !line.starts_with("leasehold:")).collect::<Vec<_>>().join(", ");
    let output = [second, 1 - second].map(|pod| script_output(pods[pod].output()));
    ensure!(output == ["begun, migrated, serving", "nothing to do, serving"], "{output:?}");

    fs::write(dir.path().join("broken"), "")?;
    let mut broken = start_pod("pod-4", dir.path(), &dev, &command)?;
    let code = broken.wait_for_exit().await?.code().context("no exit code")?;
    ensure!(code == 3 && broken.output().is_empty(), "exited with {code}: {}", broken.output());
    Ok(())
}
