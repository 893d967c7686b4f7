//! Runs one slice, with its output in a file.

use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::process::Command;

use super::{Outcome, Slice, Step};
use crate::child::{cargo, run_to_end};

/// No step of a slice takes so long, if it does not hang.
const LIMIT: Duration = Duration::from_secs(3600);

/// Runs the steps one after the other, until one fails. `built` is the folder that cargo puts programs into; `log` gets
/// the output.
pub async fn run(slice: &Slice, workspace: &Path, built: &Path, log: &Path) -> Result<Outcome> {
    if let Some(folder) = log.parent() {
        fs::create_dir_all(folder)?;
    }
    let output = File::create(log).with_context(|| log.display().to_string())?;
    let mut outcome = Outcome { passed: true, seconds: 0.0 };
    for step in &slice.steps {
        let (mut command, words) = match step {
            Step::Cargo(words) => (Command::from(cargo()), words),
            Step::Program(name, words) => (Command::new(built.join(name)), words),
            Step::Script(path, words) => (Command::new(workspace.join(path)), words),
        };
        command.args(words).current_dir(workspace).stdout(output.try_clone()?).stderr(output.try_clone()?);
        let (status, took) = run_to_end(&mut command, LIMIT).await?;
        outcome.seconds += took.as_secs_f64();
        if !status.is_some_and(|status| status.success()) {
            outcome.passed = false;
            break;
        }
    }
    Ok(outcome)
}
