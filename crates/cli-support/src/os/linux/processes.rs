//! Reads the process table from `/proc`.

use std::{fs, io};

use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open, pidfd_send_signal};

use crate::os::{ProcessEntry, SignalMask};

/// A process, identified by pid and start time so that a reused pid does not compare equal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Process {
    pub pid: Pid,
    /// The start time, in clock ticks since boot.
    start_time: u64,
}

/// Returns all processes on the machine that have a parent.
pub fn all_processes() -> io::Result<Vec<ProcessEntry>> {
    let pids = fs::read_dir("/proc")?.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    Ok(pids.filter_map(Pid::from_raw).filter_map(read_stat).collect())
}

fn read_stat(pid: Pid) -> Option<ProcessEntry> {
    let stat = fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero())).ok()?;
    let (parent, start_time) = parse_stat(&stat)?;
    Some(ProcessEntry { process: Process { pid, start_time }, parent, group: None })
}

/// Returns the parent of a process, or `None` for the init process or if `/proc` is unavailable.
pub fn parent_of(pid: Pid) -> Option<Pid> {
    read_stat(pid).map(|entry| entry.parent)
}

/// Returns the signals that a process has received, but has blocked or not yet handled.
pub fn pending_signals(pid: Pid) -> Option<SignalMask> {
    read_signal_mask(pid, "ShdPnd:")
}

pub fn ignored_signals(pid: Pid) -> Option<SignalMask> {
    read_signal_mask(pid, "SigIgn:")
}

fn read_signal_mask(pid: Pid, field: &str) -> Option<SignalMask> {
    // The name of the process, which is also in that file, need not be UTF-8.
    let status = fs::read(format!("/proc/{}/status", pid.as_raw_nonzero())).ok()?;
    let status = String::from_utf8_lossy(&status);
    let mask = status.lines().find_map(|line| line.strip_prefix(field))?;
    u64::from_str_radix(mask.trim(), 16).ok().map(SignalMask)
}

/// Returns whether a process is in the same control groups as this one.
pub fn shares_control_group(pid: Pid) -> bool {
    fs::read(format!("/proc/{}/cgroup", pid.as_raw_nonzero())).ok() == fs::read("/proc/self/cgroup").ok()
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
    pub fn name(self) -> String {
        fs::read_to_string(format!("/proc/{}/comm", self.pid.as_raw_nonzero())).unwrap_or_default()
    }

    /// Signals this process, but never a later one that reuses its pid. Does nothing if the process has exited.
    pub fn send_signal(self, signal: Signal) -> Result<(), Errno> {
        let ignore_exited = |errno| if errno == Errno::SRCH { Ok(()) } else { Err(errno) };
        let process = match pidfd_open(self.pid, PidfdFlags::empty()) {
            Ok(process) => Some(process),
            // Linux before 5.3 and some containers lack pidfds. Fall back to signaling the pid immediately after
            // checking it.
            Err(Errno::NOSYS | Errno::PERM) => None,
            Err(errno) => return ignore_exited(errno),
        };
        if read_stat(self.pid).is_none_or(|found| found.process != self) {
            return Ok(());
        }
        match process {
            Some(process) => pidfd_send_signal(&process, signal),
            None => kill_process(self.pid, signal),
        }
        .or_else(ignore_exited)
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
        let found =
            all_processes().unwrap().into_iter().map(|entry| entry.process).find(|process| process.pid == pid).unwrap();
        let same_pid_process = Process { start_time: found.start_time + 1, ..found };
        same_pid_process.send_signal(Signal::KILL).unwrap();
        assert!(child.try_wait().unwrap().is_none(), "a reused pid must not be signaled");
        found.send_signal(Signal::KILL).unwrap();
        child.wait().unwrap();
        found.send_signal(Signal::KILL).unwrap();
    }
}
