//! Spawns the processes of other systems and ensures that they are killed afterward.

use std::ffi::OsString;
use std::fs::File;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use leasehold_command_io::exit::Failure;
use tokio::process::{Child, Command};

/// Time allowed for a system to start serving.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const ENV_PREFIXES_TO_REMOVE: [&str; 4] = ["ETCD", "CONSUL", "ZOO", "HAZELCAST"];
/// Number of log lines shown if a system fails to start.
const LOG_TAIL_LINES: usize = 10;

/// A set of child processes, which are killed on drop.
#[derive(Debug, Default)]
pub(crate) struct ChildProcesses(Vec<ChildProcess>);

#[derive(Debug)]
struct ChildProcess {
    name: String,
    child: Child,
    log_path: PathBuf,
}

impl ChildProcesses {
    /// Spawns a process and redirects its output to a log file in `dir`.
    pub(crate) fn start(&mut self, name: &str, dir: &Path, command: &mut Command) -> Result<(), Failure> {
        let to_failure = |error: std::io::Error| Failure::unavailable(format!("cannot start {name}: {error}"));
        let log_path = dir.join(format!("{name}.log"));
        let file = File::create(&log_path).map_err(to_failure)?;
        command.stdin(Stdio::null()).stdout(file.try_clone().map_err(to_failure)?).stderr(file);
        // Do not pass on variables such as `ETCD_*`: they are meant for the user's own instances of these systems.
        let should_remove =
            |name: &OsString| ENV_PREFIXES_TO_REMOVE.iter().any(|prefix| name.to_string_lossy().starts_with(prefix));
        std::env::vars_os().map(|(name, _)| name).filter(should_remove).for_each(|name| {
            command.env_remove(name);
        });
        // A separate process group shields the child from terminal signals, so that this process controls its shutdown.
        command.process_group(0).kill_on_drop(true);
        let child = command.spawn().map_err(to_failure)?;
        self.0.push(ChildProcess { name: name.to_owned(), child, log_path });
        Ok(())
    }

    /// Polls `ready` until it returns `Some`. Fails if a process exits or the startup timeout elapses.
    pub(crate) async fn wait_until<T, F: Future<Output = Option<T>>>(
        &mut self,
        description: &str,
        mut ready: impl FnMut() -> F,
    ) -> Result<T, Failure> {
        let polling = async {
            loop {
                self.ensure_running()?;
                if let Some(found) = ready().await {
                    return Ok(found);
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let result = tokio::time::timeout(STARTUP_TIMEOUT, polling).await;
        result.unwrap_or_else(|_| {
            let tails: String = self.0.iter().map(|process| log_tail(&process.log_path)).collect();
            Err(Failure::unavailable(format!("timed out after {STARTUP_TIMEOUT:?} waiting for {description}{tails}")))
        })
    }

    /// Returns an error if any process has exited.
    pub(crate) fn ensure_running(&mut self) -> Result<(), Failure> {
        for process in &mut self.0 {
            if let Ok(Some(status)) = process.child.try_wait() {
                let (name, tail) = (process.name.clone(), log_tail(&process.log_path));
                return Err(Failure::unavailable(format!("{name} exited: {status}{tail}")));
            }
        }
        Ok(())
    }

    /// Kills all processes and waits for them to exit.
    pub(crate) async fn kill_all(&mut self) {
        for mut process in self.0.drain(..) {
            // `kill` fails if the process has already exited, which is harmless.
            let _ = process.child.kill().await;
        }
    }
}

fn log_tail(log: &Path) -> String {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    let last = &lines[lines.len().saturating_sub(LOG_TAIL_LINES)..];
    last.iter().map(|line| format!("\n  {line}")).collect()
}

/// Looks up `program` in `PATH`. The error names the Debian package that provides it.
pub(crate) fn find_in_path(program: &str, package: &str) -> Result<PathBuf, Failure> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).map(|dir| dir.join(program)).find(|path| path.is_file());
    found.ok_or_else(|| {
        Failure::unavailable(format!("{program} not found in PATH; install it (Debian: apt-get install {package})"))
    })
}

/// Returns the first line of a program's version output.
pub(crate) async fn version_line(program: &Path, flag: &str) -> String {
    let output = Command::new(program).arg(flag).stdin(Stdio::null()).output().await;
    let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default();
    text.lines().next().unwrap_or_default().to_owned()
}

/// Returns `count` loopback ports that are currently free.
pub(crate) fn free_ports(count: usize) -> Result<Vec<u16>, Failure> {
    let to_failure = |error: std::io::Error| Failure::internal(format!("no free port: {error}"));
    // Keep all ports bound at the same time so that they are distinct.
    let listeners = (0..count).map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).map_err(to_failure));
    let listeners = listeners.collect::<Result<Vec<_>, _>>()?;
    listeners.iter().map(|listener| Ok(listener.local_addr().map_err(to_failure)?.port())).collect()
}
