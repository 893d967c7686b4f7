//! Observes and signals the process of a node, which need not be a child of this one.

use std::path::Path;
use std::process::Child;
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

    pub(crate) fn of_child(child: &Child) -> Self {
        Self(Pid::from_child(child))
    }

    pub(crate) fn holder_of(pid_file: &Path) -> Option<Self> {
        os::pid_file_holder(pid_file).map(Self)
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
}
