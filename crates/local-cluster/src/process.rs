//! Observes and signals the process of a node, which need not be a child of this one.

use std::path::{Path, PathBuf};
use std::time::Duration;

use leasehold_os as os;
pub(crate) use leasehold_os::RunState as State;
use rustix::process::{Pid, Signal, kill_process};

/// How often a condition in another process is checked.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct NodeProcess(Pid);

impl NodeProcess {
    pub(crate) fn new(pid: u32) -> Option<Self> {
        Pid::from_raw(i32::try_from(pid).ok()?).map(Self)
    }

    pub(crate) fn pid(self) -> i32 {
        self.0.as_raw_pid()
    }

    pub(crate) fn state(self) -> State {
        os::run_state(self.0)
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
        let line = os::command_line(self.0)?;
        let (path, _) = line.split_once(" --data-dir ")?.1.split_once(" --listen ")?;
        Some(Path::new(&format!("/proc/{}/cwd", self.pid())).join(path))
    }

    pub(crate) fn has_flag(self, flag: &str, value: &str) -> bool {
        os::command_line(self.0).is_some_and(|line| (line + " ").contains(&format!(" {flag} {value} ")))
    }
}
