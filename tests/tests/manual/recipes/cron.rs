//! Cron jobs and scripts.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use anyhow::{Context, Result, ensure};
use leasehold_testkit::cluster::{PATIENCE, eventually, leasehold_binary};
use leasehold_tests::Dev;

use super::host::{Host, first_to_say};
use super::page::{CRON, Recipe};

/// Where the page has its programs.
const PROGRAMS: &str = "/usr/local/bin";
const NOT_ACQUIRED: i32 = 75;
const LOST: i32 = 76;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_host_runs_the_job_and_late_ones_do_not() -> Result<()> {
    let line = Recipe::read(CRON)?.next("text")?;
    let (dev, folder) = (Dev::start()?, tempfile::tempdir()?);
    symlink(leasehold_binary()?, folder.path().join("leasehold"))?;
    let job = folder.path().join("backup");
    fs::write(&job, "#!/bin/sh\necho made a backup\n")?;
    fs::set_permissions(&job, fs::Permissions::from_mode(0o755))?;
    // The first five say when.
    let command = line.split_whitespace().skip(5).collect::<Vec<_>>().join(" ");
    let command = command.replace(PROGRAMS, &folder.path().display().to_string());
    let hosts = ["anna", "ben"].map(|name| Host::shell(name, folder.path(), &dev, &command));
    let mut hosts = hosts.into_iter().collect::<Result<Vec<_>>>()?;
    let first = first_to_say(&hosts, "made a backup").await?;
    // By its clock it is time only now, and the backup has been made.
    hosts.push(Host::shell("carla", folder.path(), &dev, &command)?);
    let _first = hosts.swap_remove(first);
    for host in &mut hosts {
        let status = host.ended().await?;
        ensure!(status.code() == Some(NOT_ACQUIRED) && host.said().is_empty(), "{status}: {}", host.said());
    }
    Ok(())
}

/// Commands that print their process id.
const STAYS: &str = "echo $$; exec sleep 1000";
const LEAVES_ANOTHER: &str = "sleep 1000 >/dev/null 2>&1 & echo $!";

/// A tool of the table, with a lock of its own.
struct Tool<'a> {
    dev: &'a Dev,
    folder: &'a Path,
    /// What stands before the command, and the same for one who does not wait.
    under: String,
    trying: String,
}

impl Tool<'_> {
    fn start(&self, host: &str, command: &str) -> Result<Host> {
        let lines = format!("exec {} sh -c '{command}'", self.under);
        Host::shell(host, self.folder, self.dev, &lines)
    }

    fn is_free(&self) -> bool {
        self.dev.shell(&format!("{} true", self.trying)).is_ok()
    }
}

/// The process id that was printed.
async fn pid(host: &Host) -> Result<u32> {
    host.says("\n").await?;
    host.said().lines().next().and_then(|line| line.parse().ok()).with_context(|| host.said())
}

fn runs(pid: u32) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    !status.is_empty() && !status.contains(") Z ")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_table_says_what_becomes_of_a_command() -> Result<()> {
    let _line = Recipe::read(CRON)?.next("text")?;
    let (dev, folder) = (Dev::start()?, tempfile::tempdir()?);
    let (dev, folder) = (&dev, folder.path());
    for (number, command) in [STAYS, LEAVES_ANOTHER].into_iter().enumerate() {
        let lock = format!("leasehold lock script-{number} --ttl 1h");
        let leasehold = Tool { dev, folder, under: format!("{lock} --"), trying: format!("{lock} --try --") };
        let file = folder.join(format!("file-{number}"));
        let (under, trying) = (format!("flock {}", file.display()), format!("flock -n {}", file.display()));
        let flock = Tool { dev, folder, under, trying };
        for (tool, keeps) in [(leasehold, false), (flock, true)] {
            let mut host = tool.start(&format!("host-{number}-{keeps}"), command)?;
            let command_pid = pid(&host).await?;
            if command == STAYS {
                host.kill()?;
            }
            host.ended().await?;
            let is_so = || async { (runs(command_pid) == keeps && tool.is_free() != keeps).then_some(()) };
            eventually(PATIENCE, &format!("after {:?}: the command runs on: {keeps}", tool.under), is_so).await?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_that_is_cut_off_ends_before_its_lock_does() -> Result<()> {
    let dev = Dev::start()?;
    let folder = tempfile::tempdir()?;
    let mut host =
        Host::shell("anna", folder.path(), &dev, &format!("exec leasehold lock a --ttl 2s -- sh -c '{STAYS}'"))?;
    let command = pid(&host).await?;
    drop(dev);
    let status = host.ended().await?;
    ensure!(status.code() == Some(LOST) && !runs(command), "{status}: {}", host.said());
    Ok(())
}
