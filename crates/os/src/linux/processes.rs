//! Reads processes from `/proc`.
//!
//! Only `stat` is read for a command's processes. Linux cuts a process name at 15 bytes, even inside a character, and
//! procfs fails to parse a `status` file that is not UTF-8.

use std::collections::HashSet;
use std::io;

use procfs::process::{Process as ProcessDir, Stat};
use procfs::{ProcError, ProcResult};
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal, getpid, kill_process, pidfd_open, pidfd_send_signal};

use super::can_adopt_orphans;
use crate::{ProcessEntry, RunState, SignalMask};

/// The most walks of a tree in one listing. A job that keeps forking could otherwise prolong it for ever.
const WALKS_MAX: usize = 3;

/// A process, identified by pid and start time so that a reused pid does not compare equal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Process {
    pub pid: Pid,
    /// The start time, in clock ticks since boot. It is unknown if `hidepid` hides another user's process.
    start_time: Option<u64>,
}

/// Returns a part of the process table that includes the descendants of `ancestor`, down to `depth_max` generations.
/// Its cost depends only on their number, except in sandboxes and kernels that lack subreapers or `children` files.
pub fn process_table(ancestor: Pid, depth_max: usize) -> io::Result<Vec<ProcessEntry>> {
    let myself = ProcessDir::myself().map_err(io::Error::other)?;
    if myself.pid != getpid().as_raw_pid() {
        return Err(io::Error::other("/proc belongs to another PID namespace"));
    }
    let lacks_children =
        matches!(myself.task_main_thread().and_then(|task| task.children()), Err(ProcError::NotFound(_)));
    let table = if lacks_children || !can_adopt_orphans() { all_processes() } else { walk_tree(ancestor, depth_max) };
    table.map_err(io::Error::other)
}

/// A process whose parent exits during the walk moves up to `ancestor`, whose children have been read already. That is
/// common, because a stop ends a shell just as its job is listed. So the walk is repeated for any new children.
fn walk_tree(ancestor: Pid, depth_max: usize) -> ProcResult<Vec<ProcessEntry>> {
    let (mut table, mut seen) = (Vec::new(), HashSet::new());
    for _ in 0..WALKS_MAX {
        let count_before = table.len();
        let mut pending = vec![(ancestor, children(ancestor)?, 1)];
        while let Some((parent, pids, depth)) = pending.pop() {
            for pid in pids.into_iter().filter(|pid| seen.insert(*pid)) {
                let stat = read_stat(pid);
                let process = Process { pid, start_time: stat.as_ref().map(|stat| stat.starttime) };
                table.push(ProcessEntry { process, parent, group: None });
                if depth < depth_max {
                    // Children that cannot be read now are adopted, and so listed, once this process has exited.
                    pending.push((pid, children(pid).unwrap_or_default(), depth + 1));
                }
            }
        }
        if table.len() == count_before {
            break;
        }
    }
    Ok(table)
}

/// Linux lists a child under the thread that has started it.
fn children(pid: Pid) -> ProcResult<Vec<Pid>> {
    let mut children = Vec::new();
    for task in ProcessDir::new(pid.as_raw_pid())?.tasks()? {
        match task?.children() {
            Ok(pids) => children.extend(pids.into_iter().filter_map(|pid| Pid::from_raw(pid.cast_signed()))),
            Err(ProcError::NotFound(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(children)
}

/// Returns all processes on the machine that have a parent, except zombies.
fn all_processes() -> ProcResult<Vec<ProcessEntry>> {
    let entry = |stat: Stat| {
        let process = Process { pid: Pid::from_raw(stat.pid)?, start_time: Some(stat.starttime) };
        let group = Pid::from_raw(stat.pgrp).filter(|_| !can_adopt_orphans());
        (stat.state != 'Z').then_some(ProcessEntry { process, parent: Pid::from_raw(stat.ppid)?, group })
    };
    Ok(procfs::process::all_processes()?.filter_map(|process| entry(process.ok()?.stat().ok()?)).collect())
}

fn read_stat(pid: Pid) -> Option<Stat> {
    ProcessDir::new(pid.as_raw_pid()).and_then(|process| process.stat()).ok()
}

/// Returns the parent of a process, or `None` for the init process or if `/proc` is unavailable.
pub fn parent_of(pid: Pid) -> Option<Pid> {
    Pid::from_raw(read_stat(pid)?.ppid)
}

/// A process counts as exited only once its last thread has, because until then it keeps its ports and files.
pub fn run_state(pid: Pid) -> RunState {
    let threads = ProcessDir::new(pid.as_raw_pid()).and_then(|process| process.tasks());
    let letters = threads.into_iter().flatten().filter_map(|thread| Some(thread.ok()?.stat().ok()?.state));
    let mut alive = letters.filter(|letter| !"ZX".contains(*letter)).peekable();
    if alive.peek().is_none() {
        RunState::Exited
    } else if alive.all(|letter| letter == 'T') {
        RunState::Frozen
    } else {
        RunState::Running
    }
}

/// Returns the signals that a process has received, but has blocked or not yet handled. Its name must be UTF-8.
pub fn pending_signals(pid: Pid) -> Option<SignalMask> {
    Some(SignalMask(ProcessDir::new(pid.as_raw_pid()).and_then(|process| process.status()).ok()?.shdpnd))
}

/// Returns the signals that a process ignores, apart from real-time signals.
pub fn ignored_signals(pid: Pid) -> Option<SignalMask> {
    Some(SignalMask(read_stat(pid)?.sigignore))
}

/// Returns whether a process is in the same control groups as this one.
pub fn shares_control_group(pid: Pid) -> bool {
    let groups = |pid: Pid| Some(ProcessDir::new(pid.as_raw_pid()).and_then(|process| process.cgroups()).ok()?.0);
    let paths = |pid| groups(pid).map(|groups| groups.into_iter().map(|group| group.pathname).collect::<Vec<_>>());
    paths(pid) == paths(getpid())
}

impl Process {
    /// Returns the name for messages, or an empty string if it cannot be read.
    pub fn name(self) -> String {
        read_stat(self.pid).map(|stat| stat.comm).unwrap_or_default()
    }

    /// Signals this process, but not a later one that is known to reuse its pid. Does nothing if the process has
    /// exited.
    pub fn send_signal(self, signal: Signal) -> Result<(), Errno> {
        // Without a pidfd, as before Linux 5.3 and in some containers, the pid is signaled right after it is checked.
        let pidfd = pidfd_open(self.pid, PidfdFlags::empty());
        if self.start_time.zip(read_stat(self.pid)).is_some_and(|(start_time, found)| found.starttime != start_time) {
            return Ok(());
        }
        match pidfd {
            Ok(pidfd) => pidfd_send_signal(&pidfd, signal),
            Err(Errno::SRCH) => Ok(()),
            Err(_) => kill_process(self.pid, signal),
        }
        .or_else(|errno| if errno == Errno::SRCH { Ok(()) } else { Err(errno) })
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};
    use std::process::{Child, Command, Stdio};

    use super::*;

    /// Starts a shell whose only child has a name that is not UTF-8. Both exit when their input is closed.
    fn start_tree() -> (Child, Pid) {
        let script = r#"exec 2>&-; sh -c 'printf "a) S 1 (\303" >/proc/self/comm; echo $$; read line'; exit"#;
        let mut shell = Command::new("sh");
        let mut shell = shell.args(["-c", script]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let line = BufReader::new(shell.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        (shell, Pid::from_raw(line.parse().unwrap()).unwrap())
    }

    #[test]
    fn table_has_only_descendants_whatever_their_names() {
        let (mut shell, child) = start_tree();
        let table = process_table(Pid::from_child(&shell), usize::MAX).unwrap();
        let [ProcessEntry { process, parent, .. }] = table[..] else { panic!("{table:?}") };
        assert_eq!(
            (process.pid, parent, process.name()),
            (child, Pid::from_child(&shell), "a) S 1 (\u{fffd}".to_owned())
        );
        assert!(ignored_signals(child).is_some());
        assert!(all_processes().unwrap().iter().any(|entry| entry.process == process && entry.parent == parent));
        assert!(process_table(getpid(), 1).unwrap().iter().all(|entry| entry.process.pid != child));
        shell.wait().unwrap();
    }

    #[test]
    fn process_is_signaled_only_if_start_time_matches() {
        let (mut shell, _) = start_tree();
        let (input, found) = (shell.stdin.take(), process_table(Pid::from_child(&shell), 1).unwrap()[0].process);
        let same_pid_process = Process { start_time: found.start_time.map(|time| time + 1), ..found };
        same_pid_process.send_signal(Signal::KILL).unwrap();
        found.send_signal(Signal::TERM).unwrap();
        assert_eq!(shell.wait().unwrap().code(), Some(143), "a reused pid must not be signaled");
        found.send_signal(Signal::KILL).unwrap();
        drop(input);
    }
}
