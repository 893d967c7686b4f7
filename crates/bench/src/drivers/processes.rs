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
const READY_MAX: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(50);
const THEIR_VARIABLES: [&str; 4] = ["ETCD", "CONSUL", "ZOO", "HAZELCAST"];
/// If a system does not start, so many lines of its log are shown.
const LOG_LINES: usize = 10;

/// Running processes. Dropping this kills them.
#[derive(Debug, Default)]
pub(crate) struct Processes(Vec<Process>);

#[derive(Debug)]
struct Process {
    name: String,
    child: Child,
    log: PathBuf,
}

impl Processes {
    /// Starts a process. Its output goes to a file in the folder.
    pub(crate) fn start(&mut self, name: &str, folder: &Path, command: &mut Command) -> Result<(), Failure> {
        let failed = |error: std::io::Error| unavailable(&format!("cannot start {name}: {error}"));
        let log = folder.join(format!("{name}.log"));
        let file = File::create(&log).map_err(failed)?;
        command.stdin(Stdio::null()).stdout(file.try_clone().map_err(failed)?).stderr(file);
        // Variables of these systems are meant for the operator's own instances.
        let is_theirs =
            |name: &OsString| THEIR_VARIABLES.iter().any(|prefix| name.to_string_lossy().starts_with(prefix));
        std::env::vars_os().map(|(name, _)| name).filter(is_theirs).for_each(|name| {
            command.env_remove(name);
        });
        // With a process group of its own it gets no signals of the terminal. This process ends it in order.
        command.process_group(0).kill_on_drop(true);
        let child = command.spawn().map_err(failed)?;
        self.0.push(Process { name: name.to_owned(), child, log });
        Ok(())
    }

    /// Waits until `ready` returns something. It fails if a process ends, or after a time limit.
    pub(crate) async fn wait<T, F: Future<Output = Option<T>>>(
        &mut self,
        what: &str,
        mut ready: impl FnMut() -> F,
    ) -> Result<T, Failure> {
        let looking = async {
            loop {
                self.check()?;
                if let Some(found) = ready().await {
                    return Ok(found);
                }
                tokio::time::sleep(LOOK_EVERY).await;
            }
        };
        let looked = tokio::time::timeout(READY_MAX, looking).await;
        looked.unwrap_or_else(|_| {
            Err(unavailable(&format!("timed out after {READY_MAX:?} waiting for {what}{}", self.logged())))
        })
    }

    /// Fails if a process has ended.
    pub(crate) fn check(&mut self) -> Result<(), Failure> {
        for process in &mut self.0 {
            if let Ok(Some(status)) = process.child.try_wait() {
                let (name, logged) = (process.name.clone(), last_lines(&process.log));
                return Err(unavailable(&format!("{name} exited: {status}{logged}")));
            }
        }
        Ok(())
    }

    fn logged(&self) -> String {
        self.0.iter().map(|process| last_lines(&process.log)).collect()
    }

    /// Kills all processes and waits for their ends.
    pub(crate) async fn end(&mut self) {
        for mut process in self.0.drain(..) {
            // This fails if the process has ended already.
            let _ = process.child.kill().await;
        }
    }
}

fn last_lines(log: &Path) -> String {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    let last = &lines[lines.len().saturating_sub(LOG_LINES)..];
    last.iter().map(|line| format!("\n  {line}")).collect()
}

pub(crate) fn unavailable(problem: &str) -> Failure {
    Failure::new(Exit::Unavailable, format!("unavailable: {problem}"))
}

/// Finds a program on the path. The error names its Debian package.
pub(crate) fn find(program: &str, package: &str) -> Result<PathBuf, Failure> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).map(|folder| folder.join(program)).find(|path| path.is_file());
    found.ok_or_else(|| {
        unavailable(&format!("{program} not found in PATH; install it (Debian: apt-get install {package})"))
    })
}

/// The first line that a program prints about its version.
pub(crate) async fn first_line(program: &Path, flag: &str) -> String {
    let output = Command::new(program).arg(flag).stdin(Stdio::null()).output().await;
    let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default();
    text.lines().next().unwrap_or_default().to_owned()
}

/// Ports of loopback that are free now.
pub(crate) fn free_ports(count: usize) -> Result<Vec<u16>, Failure> {
    let failed = |error: std::io::Error| Failure::internal(format!("no free port: {error}"));
    // All are bound at the same time, so that no two are equal.
    let listeners = (0..count)
        .map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))
        .collect::<std::io::Result<Vec<_>>>()
        .map_err(failed)?;
    listeners.iter().map(|listener| Ok(listener.local_addr().map_err(failed)?.port())).collect()
}
