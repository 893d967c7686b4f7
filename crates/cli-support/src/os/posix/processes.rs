//! Reads the process table with `ps`, the only way that POSIX specifies.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process};

use crate::os::{ProcessEntry, SignalMask};

/// A process, identified only by its pid. Use it immediately, before the pid can be reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Process {
    pub pid: Pid,
}

impl Process {
    pub fn name(self) -> String {
        run_ps(&["-o", "comm=", "-p", &self.pid.as_raw_nonzero().to_string()]).map(|(_, name)| name).unwrap_or_default()
    }

    /// Does nothing if the process has exited.
    pub fn send_signal(self, signal: Signal) -> Result<(), Errno> {
        kill_process(self.pid, signal).or_else(|errno| if errno == Errno::SRCH { Ok(()) } else { Err(errno) })
    }
}

/// Returns all processes on the machine that have a parent, except zombies.
pub fn all_processes() -> io::Result<Vec<ProcessEntry>> {
    let (ps, table) = run_ps(&["-A", "-o", "pid=", "-o", "ppid=", "-o", "pgid=", "-o", "stat="])?;
    Ok(table.lines().filter_map(parse_row).filter(|entry| entry.process.pid != ps).collect())
}

pub fn parent_of(pid: Pid) -> Option<Pid> {
    all_processes().ok()?.into_iter().find(|entry| entry.process.pid == pid).map(|entry| entry.parent)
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

/// Returns the pid and the output of `ps`. The caller receives a SIGCHLD.
fn run_ps(args: &[&str]) -> io::Result<(Pid, String)> {
    let mut ps = Command::new("/bin/ps");
    // Variables such as `COLUMNS` change the output. The process group shields `ps` from the terminal's signals.
    ps.args(args).env_clear().process_group(0);
    let ps = ps.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    let (pid, output) = (Pid::from_child(&ps), ps.wait_with_output()?);
    if !output.status.success() {
        return Err(io::Error::other(format!("ps failed: {}", output.status)));
    }
    Ok((pid, String::from_utf8_lossy(&output.stdout).into_owned()))
}

fn parse_row(row: &str) -> Option<ProcessEntry> {
    let mut fields = row.split_ascii_whitespace();
    let mut next_pid = || fields.next()?.parse().ok().and_then(Pid::from_raw);
    let entry = ProcessEntry { process: Process { pid: next_pid()? }, parent: next_pid()?, group: next_pid() };
    (!fields.next()?.starts_with('Z')).then_some(entry)
}
