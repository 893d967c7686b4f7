//! Runs cargo, the simulation or a script in the scratch workspace, with a timeout.

use std::fs::File;
use std::path::Path;
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Result, ensure};
use leasehold_testkit::child::{self, run_with_timeout};
use tokio::process::Command;

use super::ScratchWorkspace;
use super::scratch::FEATURE_UNIFIER_PACKAGE;

#[derive(Debug)]
pub(super) struct ChildOutput {
    /// `None` if the process was killed on timeout.
    pub(super) status: Option<ExitStatus>,
    pub(super) elapsed: Duration,
    pub(super) stdout: String,
    pub(super) stderr: String,
}

impl ChildOutput {
    pub(super) fn succeeded(&self) -> bool {
        self.status.is_some_and(|status| status.success())
    }
}

impl ScratchWorkspace {
    /// Runs cargo with the dependency features of a workspace build, so that all test suites share one build of each
    /// dependency.
    pub(super) async fn run_cargo(&self, args: &[&str], log_dir: &Path, limit: Duration) -> Result<ChildOutput> {
        let mut command = Command::from(child::optimized_cargo_command());
        command.args(&args[..1]).args(["-p", FEATURE_UNIFIER_PACKAGE]).args(&args[1..]);
        self.run(command, log_dir, limit).await
    }

    /// Runs the most recently built simulation binary directly. `cargo run` cannot also select
    /// `FEATURE_UNIFIER_PACKAGE`, so it would rebuild the binary with different features.
    pub(super) async fn run_simulation(&self, args: &[&str], log_dir: &Path, limit: Duration) -> Result<ChildOutput> {
        let mut command = Command::new(self.target_dir().join("debug/sim"));
        command.args(args);
        self.run(command, log_dir, limit).await
    }

    /// Fails if the script could not run its checks, because a missing tool must not count as a caught bug.
    pub(super) async fn run_script(&self, args: &[&str], log_dir: &Path, limit: Duration) -> Result<ChildOutput> {
        let mut command = Command::new(std::path::absolute(self.source_dir().join("tests/run"))?);
        command.args(args);
        let output = self.run(command, log_dir, limit).await?;
        ensure!(
            output.succeeded() || output.stderr.contains("AssertionError"),
            "cannot run {args:?}: {}",
            output.stderr
        );
        Ok(output)
    }

    /// Runs a scenario with the most recently built binary. It leaves its cluster's data in `log_dir` if it fails.
    pub(super) async fn run_scenario(&self, args: &[&str], log_dir: &Path, limit: Duration) -> Result<ChildOutput> {
        let mut command = Command::new("bash");
        command.args(args).env("TMPDIR", std::path::absolute(log_dir)?);
        command.env("LEASEHOLD_BIN", std::path::absolute(self.target_dir().join("debug/leasehold"))?);
        self.run(command, log_dir, limit).await
    }

    /// Runs `command` with its output redirected to files in `log_dir`, because a test may print more than a pipe can
    /// buffer.
    async fn run(&self, mut command: Command, log_dir: &Path, limit: Duration) -> Result<ChildOutput> {
        let (stdout, stderr) = (log_dir.join("stdout"), log_dir.join("stderr"));
        command
            .current_dir(self.source_dir())
            .env("CARGO_TARGET_DIR", self.target_dir())
            .env("CARGO_INCREMENTAL", "1")
            .env("CARGO_TERM_COLOR", "never")
            .stdout(File::create(&stdout)?)
            .stderr(File::create(&stderr)?);
        let (status, elapsed) = run_with_timeout(&mut command, limit).await?;
        let read = |path: &Path| std::fs::read(path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        Ok(ChildOutput { status, elapsed, stdout: read(&stdout)?, stderr: read(&stderr)? })
    }
}
