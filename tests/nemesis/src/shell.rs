//! Runs system commands.

use std::io::Write;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

/// Runs a command to completion and returns its stdout. On failure, the error includes its stderr.
pub(super) fn run(argv: &[&str]) -> Result<String> {
    run_with_input(argv, "")
}

/// Like `run`, but writes `input` to the command's stdin.
pub(super) fn run_with_input(argv: &[&str], input: &str) -> Result<String> {
    let (program, arguments) = argv.split_first().context("a command has a program")?;
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().with_context(|| format!("cannot start {program}"))?;
    if let Some(mut stdin) = child.stdin.take() {
        // If the command exits early, its exit status and stderr explain why.
        let _ = stdin.write_all(input.as_bytes());
    }
    let output = child.wait_with_output()?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`{}`: {}: {}", argv.join(" "), output.status, stderr.trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
