//! Starts processes of other systems and ends them in any case.

use std::ffi::OsString;
use std::fs::File;
use std::future::Future;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use leasehold_cli::exit::{Exit, Failure};
use tokio::process::{Child, Command};

/// How long a system may take until it serves.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const REMOVED_ENV_PREFIXES: [&str; 4] = ["ETCD", "CONSUL", "ZOO", "HAZELCAST"];
/// If a system does not start, so many lines of its log are shown.
const LOG_TAIL_LINES: usize = 10;

/// Running processes. Dropping this kills them.
#[derive(Debug, Default)]
pub(crate) struct ChildProcesses(Vec<ChildProcess>);

#[derive(Debug)]
struct ChildProcess {
    name: String,
    child: Child,
    log: PathBuf,
}

impl ChildProcesses {
    /// Starts a process. Its output goes to a file in the folder.
    pub(crate) fn start(&mut self, name: &str, dir: &Path, command: &mut Command) -> Result<(), Failure> {
        let to_failure = |error: std::io::Error| unavailable(&format!("cannot start {name}: {error}"));
        let log = dir.join(format!("{name}.log"));
        let file = File::create(&log).map_err(to_failure)?;
        command.stdin(Stdio::null()).stdout(file.try_clone().map_err(to_failure)?).stderr(file);
        // Variables of these systems are meant for the operator's own instances.
        let should_remove =
            |name: &OsString| REMOVED_ENV_PREFIXES.iter().any(|prefix| name.to_string_lossy().starts_with(prefix));
        std::env::vars_os().map(|(name, _)| name).filter(should_remove).for_each(|name| {
            command.env_remove(name);
        });
        // With a process group of its own it gets no signals of the terminal. This process ends it in order.
        command.process_group(0).kill_on_drop(true);
        let child = command.spawn().map_err(to_failure)?;
        self.0.push(ChildProcess { name: name.to_owned(), child, log });
        Ok(())
    }

    /// Waits until `ready` returns something. It fails if a process ends, or after a time limit.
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
            Err(unavailable(&format!(
                "timed out after {STARTUP_TIMEOUT:?} waiting for {description}{}",
                self.log_tails()
            )))
        })
    }

    /// Fails if a process has ended.
    pub(crate) fn ensure_running(&mut self) -> Result<(), Failure> {
        for process in &mut self.0 {
            if let Ok(Some(status)) = process.child.try_wait() {
                let (name, tail) = (process.name.clone(), log_tail(&process.log));
                return Err(unavailable(&format!("{name} exited: {status}{tail}")));
            }
        }
        Ok(())
    }

    fn log_tails(&self) -> String {
        self.0.iter().map(|process| log_tail(&process.log)).collect()
    }

    /// Kills all processes and waits for their ends.
    pub(crate) async fn kill_all(&mut self) {
        for mut process in self.0.drain(..) {
            // This fails if the process has ended already.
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

pub(crate) fn unavailable(problem: &str) -> Failure {
    Failure::new(Exit::Unavailable, format!("unavailable: {problem}"))
}

/// Finds a program on the path. The error names its Debian package.
pub(crate) fn find_in_path(program: &str, package: &str) -> Result<PathBuf, Failure> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).map(|dir| dir.join(program)).find(|path| path.is_file());
    found.ok_or_else(|| {
        unavailable(&format!("{program} not found in PATH; install it (Debian: apt-get install {package})"))
    })
}

/// The first line that a program prints about its version.
pub(crate) async fn version_line(program: &Path, flag: &str) -> String {
    let output = Command::new(program).arg(flag).stdin(Stdio::null()).output().await;
    let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default();
    text.lines().next().unwrap_or_default().to_owned()
}

/// Ports of loopback that are free now.
pub(crate) fn free_ports(count: usize) -> Result<Vec<u16>, Failure> {
    let to_failure = |error: std::io::Error| Failure::internal(format!("no free port: {error}"));
    // All are bound at the same time, so that no two are equal.
    let listeners = (0..count)
        .map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))
        .collect::<std::io::Result<Vec<_>>>()
        .map_err(to_failure)?;
    listeners.iter().map(|listener| Ok(listener.local_addr().map_err(to_failure)?.port())).collect()
}
