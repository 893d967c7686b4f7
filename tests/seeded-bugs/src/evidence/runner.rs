//! Runs one slice of a long-running test and writes its output to a file.

use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use leasehold_testkit::child::{optimized_cargo_command, run_with_timeout};
use tokio::process::Command;

use super::{Slice, SliceOutcome, SliceStep};

/// Time after which a step is considered hung.
const STEP_TIMEOUT: Duration = Duration::from_secs(3600);

/// Runs the steps in order until one fails, writing their output to `log`. `bin_dir` is cargo's output directory for
/// executables.
pub async fn run_slice(slice: &Slice, workspace: &Path, bin_dir: &Path, log: &Path) -> Result<SliceOutcome> {
    if let Some(dir) = log.parent() {
        fs::create_dir_all(dir)?;
    }
    let output = File::create(log).with_context(|| log.display().to_string())?;
    let mut outcome = SliceOutcome { passed: true, seconds: 0.0 };
    for step in &slice.steps {
        let (mut command, args) = match step {
            SliceStep::Cargo(args) => (Command::from(optimized_cargo_command()), args),
            SliceStep::Program(name, args) => (Command::new(bin_dir.join(name)), args),
            SliceStep::Script(path, args) => (Command::new(workspace.join(path)), args),
        };
        command.args(args).current_dir(workspace).stdout(output.try_clone()?).stderr(output.try_clone()?);
        let (status, elapsed) = run_with_timeout(&mut command, STEP_TIMEOUT).await?;
        outcome.seconds += elapsed.as_secs_f64();
        if !status.is_some_and(|status| status.success()) {
            outcome.passed = false;
            break;
        }
    }
    Ok(outcome)
}
