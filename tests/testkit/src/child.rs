//! A program that is run to its end, or to a limit.

use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::Command;

use crate::clock::Moment;

/// The cargo that runs this, or the one on the path, without the variables that describe the running package. The build
/// script of `ring` watches those, so everything above `ring` would be built again, and once more by the next cargo.
pub(crate) fn cargo_command() -> std::process::Command {
    let mut cargo = std::process::Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")) {
            cargo.env_remove(name);
        }
    }
    // Set by .ci/timed for the test harness, and watched by other build scripts.
    cargo.env_remove("RUSTC_BOOTSTRAP");
    cargo
}

/// Runs it in a process group of its own, and ends the whole group with it. No status: it was killed at the limit.
pub(crate) async fn run_with_timeout(command: &mut Command, limit: Duration) -> Result<(Option<ExitStatus>, Duration)> {
    let started = Moment::now();
    let mut child = command
        .stdin(std::process::Stdio::null())
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
        .with_context(|| format!("{} does not start", command.as_std().get_program().display()))?;
    let group = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
    let status = match tokio::time::timeout(limit, child.wait()).await {
        Ok(status) => Some(status?),
        Err(_) => None,
    };
    let elapsed = started.elapsed();
    if let Some(group) = group {
        // Nobody is left in it, mostly.
        let _ = kill_process_group(group, Signal::KILL);
    }
    if status.is_none() {
        child.wait().await?;
    }
    Ok((status, elapsed))
}
