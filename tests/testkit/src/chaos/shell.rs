//! The system's own tools, run for what they do.

use std::io::Write;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

/// Runs a program to its end; what it says when it fails is the error.
pub(super) fn run(argv: &[&str]) -> Result<String> {
    run_with_input(argv, "")
}

/// The same with something to read.
pub(super) fn run_with_input(argv: &[&str], input: &str) -> Result<String> {
    let (program, arguments) = argv.split_first().context("a command has a program")?;
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().with_context(|| format!("{program} does not start"))?;
    if let Some(mut stdin) = child.stdin.take() {
        // One that ends early says why itself.
        let _ = stdin.write_all(input.as_bytes());
    }
    let output = child.wait_with_output()?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`{}`: {}: {}", argv.join(" "), output.status, stderr.trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
