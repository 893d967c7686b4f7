//! A simulated host that runs a program from a recipe.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use anyhow::{Context, Result, ensure};
use leasehold_system_tests::DevNode;
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, eventually};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

/// A process group that is killed on drop.
pub(crate) struct Host {
    name: String,
    child: Child,
    log_path: PathBuf,
}

impl Host {
    /// Starts a program in its own directory, with empty standard input.
    pub(crate) fn start(name: &str, dir: &Path, dev: &DevNode, mut program: Command) -> Result<Self> {
        dev.configure_env(&mut program)?;
        Self::start_unconfigured(name, dir, program)
    }

    /// Like [`Self::start`], but does not point the program at a node.
    pub(crate) fn start_unconfigured(name: &str, dir: &Path, mut program: Command) -> Result<Self> {
        let home = dir.join(name);
        fs::create_dir_all(&home)?;
        let log_path = home.join("said");
        let output = File::create(&log_path)?;
        program.current_dir(&home).process_group(0);
        program.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        Ok(Self { name: name.to_owned(), child: program.spawn()?, log_path })
    }

    /// Starts a shell script.
    pub(crate) fn start_shell(name: &str, dir: &Path, dev: &DevNode, script: &str) -> Result<Self> {
        let mut shell = Command::new("sh");
        shell.args(["-c", script]);
        Self::start(name, dir, dev, shell)
    }

    /// Starts a shell script that calls `./PROGRAM`, which runs `lines` and then waits for [`Self::finish_job`].
    pub(crate) fn start_job(
        name: &str,
        dir: &Path,
        dev: &DevNode,
        (program, lines): (&str, &str),
        script: &str,
    ) -> Result<Self> {
        let home = dir.join(name);
        fs::create_dir_all(&home)?;
        fs::write(home.join(program), format!("#!/bin/sh\n{lines}\nuntil [ -e finish ]; do sleep 0.05; done\n"))?;
        fs::set_permissions(home.join(program), fs::Permissions::from_mode(0o755))?;
        Self::start_shell(name, dir, dev, script)
    }

    /// Lets the program of [`Self::start_job`] exit, and waits until its script has succeeded.
    pub(crate) async fn finish_job(&mut self) -> Result<()> {
        File::create(self.log_path.with_file_name("finish"))?;
        let status = self.wait_for_exit().await?;
        ensure!(status.success(), "{} ended with {status}: {}", self.name, self.output());
        Ok(())
    }

    /// Returns the combined stdout and stderr so far.
    pub(crate) fn output(&self) -> String {
        fs::read_to_string(&self.log_path).unwrap_or_default()
    }

    pub(crate) async fn wait_for_output(&self, text: &str) -> Result<()> {
        let has_printed = || async { self.output().contains(text).then_some(()) };
        let outcome = eventually(CLUSTER_TIMEOUT, &format!("{} prints {text:?}", self.name), has_printed).await;
        outcome.with_context(|| self.output())
    }

    /// Sends a signal to the host's process group. A command run by `leasehold lock` is in a separate group.
    pub(crate) fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill_process_group(self.pid()?, signal)?)
    }

    /// Sends SIGKILL to the main process only.
    pub(crate) fn kill(&self) -> Result<()> {
        Ok(kill_process(self.pid()?, Signal::KILL)?)
    }

    fn pid(&self) -> Result<Pid> {
        Pid::from_raw(self.child.id().cast_signed()).context("a process")
    }

    pub(crate) async fn wait_for_exit(&mut self) -> Result<ExitStatus> {
        let Self { name, child, log_path } = self;
        let exit_status = || std::future::ready(child.try_wait().ok().flatten());
        let outcome = eventually(CLUSTER_TIMEOUT, &format!("{name} ends"), exit_status).await;
        outcome.with_context(|| fs::read_to_string(log_path).unwrap_or_default())
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        // The processes may have already exited.
        let _ = self.signal(Signal::KILL);
        let _ = self.child.wait();
    }
}

/// Waits until a host has printed `text`, and returns its index.
pub(crate) async fn wait_for_first_to_print(hosts: &[Host], text: &str) -> Result<usize> {
    let check = || async { hosts.iter().position(|host| host.output().contains(text)) };
    let outcome = eventually(CLUSTER_TIMEOUT, &format!("a host prints {text:?}"), check).await;
    outcome.with_context(|| describe_output(hosts))
}

/// Returns the name and the output of each host, for an error message.
pub(crate) fn describe_output(hosts: &[Host]) -> String {
    hosts.iter().map(|host| format!("{}: {}\n", host.name, host.output())).collect()
}

/// Waits until the lock has exactly `count` waiters.
pub(crate) async fn wait_for_waiters(dev: &DevNode, lock: &str, count: u64) -> Result<()> {
    let check = || async { (dev.waiter_count(lock) == Some(count)).then_some(()) };
    eventually(CLUSTER_TIMEOUT, &format!("{count} wait for {lock}"), check).await
}
