//! Runs `tests/scripts/lib/namespaces`, which creates the hosts and ends everything that a run leaves behind.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use leasehold_testkit::workspace_root;

use super::super::shell::run;
use super::Host;

fn script() -> PathBuf {
    workspace_root().join("tests/scripts/lib/namespaces")
}

/// Re-executes this program in new namespaces. Returns `Ok` only if the process is already there.
///
/// Cargo cannot reach the network from there, so the new process is given `binary` instead of building it.
pub fn enter_namespaces(binary: &Path) -> Result<()> {
    if run(&[&script().to_string_lossy(), "check"]).is_ok() {
        return Ok(());
    }
    let mut command = Command::new(script());
    command.arg("run").arg(std::env::current_exe()?).args(std::env::args_os().skip(1));
    Err(command.env("LEASEHOLD_BIN", binary).exec()).with_context(|| format!("cannot run {}", script().display()))
}

pub(super) fn add_host(host: Host) -> Result<()> {
    run(&[&script().to_string_lossy(), "add", &host.namespace(), &host.address()]).map(drop)
}
