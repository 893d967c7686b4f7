//! Observes and signals the process of a node, which need not be a child of this one.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

/// How often a condition in another process is checked.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    Running,
    Frozen,
    Exited,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct NodeProcess(Pid);

impl NodeProcess {
    pub(crate) fn new(pid: u32) -> Option<Self> {
        Pid::from_raw(i32::try_from(pid).ok()?).map(Self)
    }

    pub(crate) fn pid(self) -> i32 {
        self.0.as_raw_pid()
    }

    /// A process counts as exited only once its last thread has, because until then it keeps its ports and files.
    pub(crate) fn state(self) -> State {
        let letters: Vec<char> = if has_proc() {
            let threads = fs::read_dir(self.proc_path("task")).into_iter().flatten().flatten();
            let stats = threads.filter_map(|thread| fs::read(thread.path().join("stat")).ok());
            stats.filter_map(|stat| String::from_utf8_lossy(&stat).rsplit_once(") ")?.1.chars().next()).collect()
        } else {
            self.ps("stat=").chars().take(1).collect()
        };
        let mut alive = letters.into_iter().filter(|letter| !"ZX".contains(*letter)).peekable();
        if alive.peek().is_none() {
            State::Exited
        } else if alive.all(|letter| letter == 'T') {
            State::Frozen
        } else {
            State::Running
        }
    }

    pub(crate) async fn wait_until(self, condition: impl Fn(State) -> bool) {
        while !condition(self.state()) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub(crate) fn signal(self, signal: Signal) {
        // Callers wait for the effect, which also shows whether the process has exited.
        let _ = kill_process(self.0, signal);
    }

    /// Returns the data directory with which the launcher has started this process, if it is a node.
    pub(crate) fn data_dir(self) -> Option<PathBuf> {
        let line = self.command_line();
        let (path, _) = line.split_once(" --data-dir ")?.1.split_once(" --listen ")?;
        Some(self.proc_path("cwd").join(path))
    }

    pub(crate) fn has_flag(self, flag: &str, value: &str) -> bool {
        (self.command_line() + " ").contains(&format!(" {flag} {value} "))
    }

    fn command_line(self) -> String {
        if has_proc() {
            String::from_utf8_lossy(&fs::read(self.proc_path("cmdline")).unwrap_or_default()).replace('\0', " ")
        } else {
            self.ps("args=")
        }
    }

    fn proc_path(self, name: &str) -> PathBuf {
        format!("/proc/{}/{name}", self.pid()).into()
    }

    fn ps(self, column: &str) -> String {
        let output = Command::new("ps").args(["-ww", "-p", &self.pid().to_string(), "-o", column]).output();
        output.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned()).unwrap_or_default()
    }
}

fn has_proc() -> bool {
    Path::new("/proc/self/task").exists()
}
