//! Runs child processes with a timeout.

use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::Command;

use crate::clock::Moment;

/// Returns a command for the cargo that launched this process, or else the one on `PATH`.
///
/// The variables that describe the running package are removed. The build script of `ring` tracks them, so everything
/// that depends on `ring` would be rebuilt, and then rebuilt again by the next cargo invocation.
pub fn cargo_command() -> std::process::Command {
    let mut cargo = std::process::Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")) {
            cargo.env_remove(name);
        }
    }
    // .ci/timed sets this variable for the test harness. Some build scripts track it, so it would also cause rebuilds.
    cargo.env_remove("RUSTC_BOOTSTRAP");
    cargo
}

/// Set for the tests that [`optimized_cargo_command`] runs, so that they build their nodes the same way.
pub const OPTIMIZED_VARIABLE: &str = "LEASEHOLD_TEST_OPTIMIZED";

/// Like [`cargo_command`], but with the alias that optimizes the state machine, which makes the long tiers up to five
/// times faster. The command must run in a checkout.
pub fn optimized_cargo_command() -> std::process::Command {
    let mut cargo = cargo_command();
    cargo.arg("optimized").env(OPTIMIZED_VARIABLE, "1");
    cargo
}

/// Runs `command` in its own process group and kills the whole group afterwards. Returns the exit status (`None` on
/// timeout) and the elapsed time.
pub async fn run_with_timeout(command: &mut Command, limit: Duration) -> Result<(Option<ExitStatus>, Duration)> {
    let started = Moment::now();
    command.stdin(std::process::Stdio::null()).process_group(0).kill_on_drop(true);
    let spawned = command.spawn();
    let mut child = spawned.with_context(|| format!("cannot start {}", command.as_std().get_program().display()))?;
    let group = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
    let status = tokio::time::timeout(limit, child.wait()).await.ok().transpose()?;
    let elapsed = started.elapsed();
    if let Some(group) = group {
        // This usually fails because the group is already empty.
        let _ = kill_process_group(group, Signal::KILL);
    }
    if status.is_none() {
        child.wait().await?;
    }
    Ok((status, elapsed))
}
