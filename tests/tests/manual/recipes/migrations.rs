//! Migrations when several pods start.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use leasehold_tests::Dev;
use rustix::process::Signal;

use super::host::{Host, first_to_say, wait_for_waiters};
use super::page::{MIGRATIONS, Recipe};

/// Does what is not done yet, as migration tools do. It takes until somebody writes to the pipe.
const MIGRATE: &str = "#!/bin/sh
[ ! -e ../broken ] || exit 3
[ ! -e ../done ] || { echo nothing to do; exit; }
echo begun
read -r _ <../pipe
touch ../done
echo migrated
";
const SERVE: &str = "#!/bin/sh\necho serving\n";

fn pod(name: &str, cluster: &Path, dev: &Dev, command: &str) -> Result<Host> {
    let home = cluster.join(name);
    fs::create_dir(&home)?;
    for (name, script) in [("migrate", MIGRATE), ("serve", SERVE)] {
        fs::write(home.join(name), script)?;
        fs::set_permissions(home.join(name), fs::Permissions::from_mode(0o755))?;
    }
    Host::shell(name, cluster, dev, command)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_pod_migrates_and_the_others_see_that_it_is_done() -> Result<()> {
    let command = Recipe::read(MIGRATIONS)?.next("sh")?;
    let (dev, folder) = (Dev::start()?, tempfile::tempdir()?);
    let pipe = folder.path().join("pipe");
    ensure!(Command::new("mkfifo").arg(&pipe).status()?.success(), "no pipe");
    let pods = ["pod-1", "pod-2", "pod-3"].map(|name| pod(name, folder.path(), &dev, &command));
    let mut pods = pods.into_iter().collect::<Result<Vec<_>>>()?;

    let first = first_to_say(&pods, "begun").await?;
    wait_for_waiters(&dev, "shop/migrations", 2).await?;
    pods.swap_remove(first).signal(Signal::KILL)?;

    let second = first_to_say(&pods, "begun").await?;
    wait_for_waiters(&dev, "shop/migrations", 1).await?;
    tokio::task::spawn_blocking(move || fs::write(pipe, "go on\n")).await??;
    for pod in &mut pods {
        ensure!(pod.ended().await?.success(), "{}", pod.said());
    }
    // `leasehold lock` tells for whom it waits.
    let own_words =
        |said: String| said.lines().filter(|line| !line.starts_with("leasehold:")).collect::<Vec<_>>().join(", ");
    let said = [second, 1 - second].map(|pod| own_words(pods[pod].said()));
    ensure!(said == ["begun, migrated, serving", "nothing to do, serving"], "{said:?}");

    fs::write(folder.path().join("broken"), "")?;
    let mut broken = pod("pod-4", folder.path(), &dev, &command)?;
    let code = broken.ended().await?.code().context("an exit code")?;
    ensure!(code == 3 && broken.said().is_empty(), "it ended with {code}: {}", broken.said());
    Ok(())
}
