//! Cargo or the simulation, run on a scratch copy to its end or to a limit.

use std::fs::File;
use std::path::Path;
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::Result;
use tokio::process::Command;

use super::Scratch;
use super::scratch::WHOLE;
use crate::child::{self, run_to_end};

/// How a program ended.
#[derive(Debug)]
pub(super) struct Ended {
    /// None: it was killed at the limit.
    pub(super) status: Option<ExitStatus>,
    pub(super) took: Duration,
    pub(super) stdout: String,
    pub(super) stderr: String,
}

impl Ended {
    pub(super) fn succeeded(&self) -> bool {
        self.status.is_some_and(|status| status.success())
    }
}

/// Runs cargo with the features of the whole product, so that all tiers share one build of each dependency.
pub(super) async fn cargo(words: &[&str], scratch: &Scratch, notes: &Path, limit: Duration) -> Result<Ended> {
    let mut command = Command::from(child::cargo());
    command.args(&words[..1]).args(["-p", WHOLE]).args(&words[1..]);
    run(command, scratch, notes, limit).await
}

/// Runs the simulation that was built last. `cargo run` takes only one package, and would build it again.
pub(super) async fn simulation(words: &[&str], scratch: &Scratch, notes: &Path, limit: Duration) -> Result<Ended> {
    let mut command = Command::new(scratch.target().join("debug/sim"));
    command.args(words);
    run(command, scratch, notes, limit).await
}

/// The output goes to files in `notes`, because a test may print more than a pipe holds.
async fn run(mut command: Command, scratch: &Scratch, notes: &Path, limit: Duration) -> Result<Ended> {
    let (stdout, stderr) = (notes.join("stdout"), notes.join("stderr"));
    command
        .current_dir(scratch.sources())
        .env("CARGO_TARGET_DIR", scratch.target())
        .env("CARGO_INCREMENTAL", "1")
        .env("CARGO_TERM_COLOR", "never")
        .stdout(File::create(&stdout)?)
        .stderr(File::create(&stderr)?);
    let (status, took) = run_to_end(&mut command, limit).await?;
    let read = |path: &Path| std::fs::read(path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    Ok(Ended { status, took, stdout: read(&stdout)?, stderr: read(&stderr)? })
}
