//! Reads the process table with sysinfo.

use std::io;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, getpid, kill_process};
use sysinfo::{ProcessRefreshKind, ProcessStatus, ProcessesToUpdate, System};

use crate::{ProcessEntry, RunState, SignalMask};

/// A process, identified only by its pid. Use it immediately, before the pid can be reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Process {
    pub pid: Pid,
}

impl Process {
    /// Returns the name for messages, or an empty string if it cannot be read.
    pub fn name(self) -> String {
        read_process(self.pid, |process| process.name().to_string_lossy().into_owned()).unwrap_or_default()
    }

    /// Does nothing if the process has exited.
    pub fn send_signal(self, signal: Signal) -> Result<(), Errno> {
        kill_process(self.pid, signal).or_else(|errno| if errno == Errno::SRCH { Ok(()) } else { Err(errno) })
    }
}

/// Returns all processes on the machine that have a parent, except zombies: POSIX cannot list a process's children.
pub fn process_table(_ancestor: Pid, _depth_max: usize) -> io::Result<Vec<ProcessEntry>> {
    let entry = |process: &sysinfo::Process| {
        let pid = from_sysinfo(process.pid())?;
        // macOS hides the parent of another user's process, but not its group.
        let parent = process.parent().and_then(from_sysinfo).unwrap_or(Pid::INIT);
        (process.status() != ProcessStatus::Zombie && !pid.is_init()).then(|| ProcessEntry {
            process: Process { pid },
            parent,
            group: group_of(pid),
        })
    };
    let system = read(ProcessesToUpdate::All)?;
    // sysinfo reports a failed refresh as an empty table.
    system.process(to_sysinfo(getpid())).ok_or_else(|| io::Error::other("the process table cannot be read"))?;
    Ok(system.processes().values().filter_map(entry).collect())
}

pub fn parent_of(pid: Pid) -> Option<Pid> {
    from_sysinfo(read_process(pid, sysinfo::Process::parent)??)
}

pub fn run_state(pid: Pid) -> RunState {
    match read_process(pid, sysinfo::Process::status) {
        None => RunState::Exited,
        Some(ProcessStatus::Stop) => RunState::Frozen,
        Some(_) => RunState::Running,
    }
}

/// Returns `None`: POSIX cannot read the signals of another process.
pub fn pending_signals(_: Pid) -> Option<SignalMask> {
    None
}

/// Returns `None`, like [`pending_signals`].
pub fn ignored_signals(_: Pid) -> Option<SignalMask> {
    None
}

/// Returns `true`: only Linux has control groups.
pub fn shares_control_group(_: Pid) -> bool {
    true
}

/// The kernel's own processes have the group 0, for which rustix's `getpgid` is unsound.
fn group_of(pid: Pid) -> Option<Pid> {
    Pid::from_raw(nix::unistd::getpgid(Some(nix::unistd::Pid::from_raw(pid.as_raw_pid()))).ok()?.as_raw())
}

fn read(processes: ProcessesToUpdate<'_>) -> io::Result<System> {
    let mut system = System::new().map_err(io::Error::other)?;
    system.refresh_processes_specifics(processes, false, ProcessRefreshKind::nothing().without_tasks());
    Ok(system)
}

fn read_process<T>(pid: Pid, field: impl FnOnce(&sysinfo::Process) -> T) -> Option<T> {
    let pid = to_sysinfo(pid);
    let system = read(ProcessesToUpdate::Some(&[pid])).ok()?;
    system.process(pid).filter(|found| found.status() != ProcessStatus::Zombie).map(field)
}

fn to_sysinfo(pid: Pid) -> sysinfo::Pid {
    sysinfo::Pid::from_u32(pid.as_raw_pid().cast_unsigned())
}

fn from_sysinfo(pid: sysinfo::Pid) -> Option<Pid> {
    Pid::from_raw(pid.as_u32().cast_signed())
}
