//! The fallbacks for systems other than Linux. docs/reference/macos.md lists what they do not guarantee.

use std::convert::Infallible;
use std::ffi::OsString;
use std::io;
use std::os::fd::BorrowedFd;
use std::os::unix::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

use rustix::process::{Pid, Signal, getpid, getppid, kill_process};

mod processes;

pub use std::env::current_exe;

pub use processes::{
    Process, ignored_signals, parent_of, pending_signals, process_table, run_state, shares_control_group,
};

const PARENT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Does nothing: POSIX has no subreapers.
pub fn become_subreaper() {}

/// Orphans become children of the init process, so only their process group identifies them.
pub fn can_adopt_orphans() -> bool {
    false
}

/// Does nothing: POSIX has no parent-death signal.
pub fn set_parent_death_signal(_: Signal) {}

/// Fails: POSIX cannot choose the signal for an event of a socket.
pub fn kill_group_on_peer_close(_: BorrowedFd<'_>, _: Pid) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Kills this process soon after its parent exits. If it is stopped, it must lead a process group: the kernel resumes a
/// group that becomes orphaned.
pub fn die_with_parent() {
    let parent = getppid();
    let _best_effort = std::thread::Builder::new().name("parent-watch".to_owned()).spawn(move || {
        while getppid() == parent {
            std::thread::sleep(PARENT_POLL_INTERVAL);
        }
        kill_process(getpid(), Signal::KILL)
    });
}

/// Execs `command` through a shell, because `Command::exec` restores the default action for SIGPIPE.
pub fn exec_ignoring_sigpipe(
    command: &[OsString],
    environment: impl Iterator<Item = (OsString, OsString)>,
) -> io::Result<Infallible> {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", r#"trap '' PIPE; exec "$@""#, "leasehold"]).args(command);
    Err(shell.env_clear().envs(environment).exec())
}

pub(super) fn abstract_address(_: &[u8]) -> io::Result<SocketAddr> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "abstract sockets exist only on Linux"))
}

/// Returns `None`: POSIX has no way to list the sockets of another process.
pub fn connection_owner(_: u16, _: u16, _: impl FnOnce() -> Vec<Process>) -> Option<Process> {
    None
}

/// Returns `None`, because systemd runs only on Linux.
pub fn start_notify_relay(_on_message: impl Fn(&[u8]) + Send + 'static) -> Option<String> {
    None
}
