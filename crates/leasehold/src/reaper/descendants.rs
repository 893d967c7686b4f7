//! Finds all descendants of this process in `/proc`, whatever sessions or process groups they have made.

use std::fs;
use std::io;
use std::time::Duration;

use leasehold_cli::output::printable;
use rustix::io::Errno;
use rustix::process::{
    Pid, PidfdFlags, Signal, WaitOptions, WaitStatus, getpid, kill_process, pidfd_open, pidfd_send_signal, wait,
};
use tokio::time::sleep;

/// The first pause between two rounds of killing.
const KILL_BACKOFF_MIN: Duration = Duration::from_millis(2);
/// The longest pause, after many rounds.
const KILL_BACKOFF_MAX: Duration = Duration::from_millis(100);

/// A process. A later one with the same number is not equal to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Process {
    pub(crate) pid: Pid,
    /// Its start time, in the kernel's own unit.
    start_time: u64,
}

/// The descendants of this process, parents before children. The list is empty if `/proc` cannot be read.
pub(crate) fn list() -> Vec<Process> {
    let mut found = Vec::new();
    let mut rest = all_processes().unwrap_or_default();
    let mut parents = vec![getpid()];
    while !parents.is_empty() {
        let (children, others): (Vec<_>, Vec<_>) = rest.into_iter().partition(|(_, parent)| parents.contains(parent));
        parents = children.iter().map(|(child, _)| child.pid).collect();
        found.extend(children.into_iter().map(|(child, _)| child));
        rest = others;
    }
    found
}

/// All processes of the machine, with their parents.
fn all_processes() -> io::Result<Vec<(Process, Pid)>> {
    let pids = fs::read_dir("/proc")?.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    Ok(pids.filter_map(Pid::from_raw).filter_map(read_stat).collect())
}

fn read_stat(pid: Pid) -> Option<(Process, Pid)> {
    let stat = fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero())).ok()?;
    let (parent, start_time) = parse_stat(&stat)?;
    Some((Process { pid, start_time }, parent))
}

/// The parent of a process. None for the first process, and without `/proc`.
pub(crate) fn parent_of(pid: Pid) -> Option<Pid> {
    read_stat(pid).map(|(_, parent)| parent)
}

/// Parent and start time from `/proc/PID/stat`. The command's name in it may contain any character.
fn parse_stat(stat: &str) -> Option<(Pid, u64)> {
    let (_, fields) = stat.rsplit_once(')')?;
    let mut fields = fields.split_ascii_whitespace();
    let parent = fields.nth(1)?.parse().ok().and_then(Pid::from_raw)?;
    let start_time = fields.nth(17)?.parse().ok()?;
    Some((parent, start_time))
}

impl Process {
    /// Name and number, for people.
    pub(crate) fn display_name(self) -> String {
        let pid = self.pid.as_raw_nonzero();
        let name = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
        format!("{} ({pid})", printable(name.trim_end()))
    }

    /// Signals this process, but never a later one with the same number. Signalling a process that has ended does
    /// nothing.
    pub(crate) fn signal(self, signal: Signal) -> Result<(), Errno> {
        let ignore_exited = |errno| if errno == Errno::SRCH { Ok(()) } else { Err(errno) };
        let process = match pidfd_open(self.pid, PidfdFlags::empty()) {
            Ok(process) => Some(process),
            // Linux before 5.3 and some containers have no pidfds. Then only the number can be used, at once after it
            // was checked.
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

/// Sends TERM to all descendants, and CONT so that stopped ones see it.
pub(crate) fn send_sigterm_to_all() {
    for process in list() {
        for signal in [Signal::TERM, Signal::CONT] {
            // Killing tells which processes may not be signalled.
            let _ = process.signal(signal);
        }
    }
}

/// Kills all present descendants. Returns those that it may not kill.
pub(crate) fn send_sigkill_to_all() -> Vec<Pid> {
    let failed_pid = |process: Process| process.signal(Signal::KILL).err().map(|_| process.pid);
    list().into_iter().filter_map(failed_pid).collect()
}

/// The next change of a child.
pub(crate) enum ReapOutcome {
    /// This child has ended or was stopped.
    Child(Pid, WaitStatus),
    /// There are children, and none of them has changed.
    Unchanged,
    /// There are no children. In a subreaper there are no descendants either.
    NoChildren,
}

/// Asks the kernel for one child that has ended or was stopped.
pub(crate) fn reap() -> ReapOutcome {
    match wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
        Ok(Some((pid, status))) => ReapOutcome::Child(pid, status),
        Ok(None) | Err(Errno::INTR) => ReapOutcome::Unchanged,
        Err(_) => ReapOutcome::NoChildren,
    }
}

/// Kills until no descendant is left, for at most `bound`. Returns whether none is left. Only a subreaper may call it.
pub(crate) async fn kill_until_none_left(time_limit: Duration) -> bool {
    let mut backoff = KillBackoff::new();
    let killing = async {
        loop {
            send_sigkill_to_all();
            loop {
                match reap() {
                    ReapOutcome::Child(..) => {}
                    ReapOutcome::Unchanged => break,
                    ReapOutcome::NoChildren => return,
                }
            }
            sleep(backoff.next_delay()).await;
        }
    };
    tokio::time::timeout(time_limit, killing).await.is_ok()
}

/// The pauses between rounds of killing. They begin short, to find processes that were forked meanwhile, and grow for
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
        let found = list().into_iter().find(|process| process.pid == pid).unwrap();
        let same_pid_process = Process { start_time: found.start_time + 1, ..found };
        same_pid_process.signal(Signal::KILL).unwrap();
        assert!(child.try_wait().unwrap().is_none(), "another process of this number is not meant");
        found.signal(Signal::KILL).unwrap();
        child.wait().unwrap();
        found.signal(Signal::KILL).unwrap();
    }
}
