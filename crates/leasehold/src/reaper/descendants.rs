//! Finds and signals all descendants of this process through `/proc`, regardless of their session or process group.

use std::fs;
use std::io;
use std::time::Duration;

use leasehold_cli::output::sanitize;
use rustix::io::Errno;
use rustix::process::{
    Pid, PidfdFlags, Signal, WaitOptions, WaitStatus, getpid, kill_process, pidfd_open, pidfd_send_signal, wait,
};
use tokio::time::sleep;

/// The initial delay between two rounds of SIGKILL.
const KILL_BACKOFF_MIN: Duration = Duration::from_millis(2);
const KILL_BACKOFF_MAX: Duration = Duration::from_millis(100);

/// A process, identified by pid and start time so that a reused pid does not compare equal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Process {
    pub(crate) pid: Pid,
    /// The start time, in clock ticks since boot.
    start_time: u64,
}

/// Returns the descendants of a process, parents before children. The list is empty if `/proc` cannot be read.
pub(crate) fn list(ancestor: Pid) -> Vec<Process> {
    let mut found = Vec::new();
    let mut rest = all_processes().unwrap_or_default();
    let mut parents = vec![ancestor];
    while !parents.is_empty() {
        let (children, others): (Vec<_>, Vec<_>) = rest.into_iter().partition(|(_, parent)| parents.contains(parent));
        parents = children.iter().map(|(child, _)| child.pid).collect();
        found.extend(children.into_iter().map(|(child, _)| child));
        rest = others;
    }
    found
}

/// Returns all processes on the machine, each with its parent's pid.
fn all_processes() -> io::Result<Vec<(Process, Pid)>> {
    let pids = fs::read_dir("/proc")?.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    Ok(pids.filter_map(Pid::from_raw).filter_map(read_stat).collect())
}

fn read_stat(pid: Pid) -> Option<(Process, Pid)> {
    let stat = fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero())).ok()?;
    let (parent, start_time) = parse_stat(&stat)?;
    Some((Process { pid, start_time }, parent))
}

/// Returns the parent of a process, or `None` for the init process or if `/proc` is unavailable.
pub(crate) fn parent_of(pid: Pid) -> Option<Pid> {
    read_stat(pid).map(|(_, parent)| parent)
}

/// Parses the parent pid and the start time from `/proc/PID/stat`. The command name in that file may contain any
/// character.
fn parse_stat(stat: &str) -> Option<(Pid, u64)> {
    let (_, fields) = stat.rsplit_once(')')?;
    let mut fields = fields.split_ascii_whitespace();
    let parent = fields.nth(1)?.parse().ok().and_then(Pid::from_raw)?;
    let start_time = fields.nth(17)?.parse().ok()?;
    Some((parent, start_time))
}

impl Process {
    /// Returns the process name and pid, for messages.
    pub(crate) fn display_name(self) -> String {
        let pid = self.pid.as_raw_nonzero();
        let name = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
        format!("{} ({pid})", sanitize(name.trim_end()))
    }

    /// Signals this process, but never a later one that reuses its pid. Does nothing if the process has exited.
    pub(crate) fn send_signal(self, signal: Signal) -> Result<(), Errno> {
        let ignore_exited = |errno| if errno == Errno::SRCH { Ok(()) } else { Err(errno) };
        let process = match pidfd_open(self.pid, PidfdFlags::empty()) {
            Ok(process) => Some(process),
            // Linux before 5.3 and some containers lack pidfds. Fall back to signaling the pid immediately after
            // checking it.
            Err(Errno::NOSYS | Errno::PERM) => None,
            Err(errno) => return ignore_exited(errno),
        };
        if read_stat(self.pid).is_none_or(|(found, _)| found != self) {
            return Ok(());
        }
        match process {
            Some(process) => pidfd_send_signal(&process, signal),
            None => kill_process(self.pid, signal),
        }
        .or_else(ignore_exited)
    }
}

/// Sends SIGTERM to all descendants, followed by SIGCONT so that stopped ones can handle it.
pub(crate) fn send_sigterm_to_all() {
    for process in list(getpid()) {
        for signal in [Signal::TERM, Signal::CONT] {
            // Permission errors are reported later, when SIGKILL fails too.
            let _ = process.send_signal(signal);
        }
    }
}

/// Sends SIGKILL to all current descendants. Returns the pids of those that could not be signaled.
pub(crate) fn send_sigkill_to_all() -> Vec<Pid> {
    let failed_pid = |process: Process| process.send_signal(Signal::KILL).err().map(|_| process.pid);
    list(getpid()).into_iter().filter_map(failed_pid).collect()
}

pub(crate) enum ReapOutcome {
    /// This child has exited or stopped.
    ChildChanged(Pid, WaitStatus),
    /// Children exist, but none has changed state.
    Unchanged,
    /// No children remain. For a subreaper, this means that no descendants remain either.
    NoChildren,
}

/// Polls for one child that has exited or stopped, without blocking.
pub(crate) fn reap() -> ReapOutcome {
    match wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
        Ok(Some((pid, status))) => ReapOutcome::ChildChanged(pid, status),
        Ok(None) | Err(Errno::INTR) => ReapOutcome::Unchanged,
        Err(_) => ReapOutcome::NoChildren,
    }
}

/// Kills and reaps descendants until none is left or `time_limit` elapses. Returns whether none is left. The calling
/// process must be a subreaper.
pub(crate) async fn kill_and_reap_all(time_limit: Duration) -> bool {
    let mut backoff = KillBackoff::new();
    let killing = async {
        loop {
            send_sigkill_to_all();
            loop {
                match reap() {
                    ReapOutcome::ChildChanged(..) => {}
                    ReapOutcome::Unchanged => break,
                    ReapOutcome::NoChildren => return,
                }
            }
            sleep(backoff.next_delay()).await;
        }
    };
    tokio::time::timeout(time_limit, killing).await.is_ok()
}

/// Exponential backoff between rounds of SIGKILL. The delay starts short to catch newly forked processes, and grows for
/// processes that do not die.
#[derive(Debug)]
pub(crate) struct KillBackoff(Duration);

impl KillBackoff {
    pub(crate) fn new() -> Self {
        Self(KILL_BACKOFF_MIN)
    }

    pub(crate) fn next_delay(&mut self) -> Duration {
        let delay = self.0;
        self.0 = (self.0 * 2).min(KILL_BACKOFF_MAX);
        delay
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn parse_stat_handles_parentheses_in_process_name() {
        let stat = "42 (a) S 1 (b) R 7 1 1 0 -1 4 0 0 0 0 0 0 0 0 20 0 1 0 12345 0 0";
        let (parent, start_time) = parse_stat(stat).unwrap();
        assert_eq!((parent.as_raw_nonzero().get(), start_time), (7, 12_345));
        assert!(parse_stat("no such thing").is_none());
    }

    #[test]
    fn child_is_listed_and_signaled_only_if_start_time_matches() {
        let mut child = Command::new("sleep").arg("1000").spawn().unwrap();
        let pid = Pid::from_child(&child);
        let found = list(getpid()).into_iter().find(|process| process.pid == pid).unwrap();
        let same_pid_process = Process { start_time: found.start_time + 1, ..found };
        same_pid_process.send_signal(Signal::KILL).unwrap();
        assert!(child.try_wait().unwrap().is_none(), "a reused pid must not be signaled");
        found.send_signal(Signal::KILL).unwrap();
        child.wait().unwrap();
        found.send_signal(Signal::KILL).unwrap();
    }
}
