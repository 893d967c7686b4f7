//! The Linux implementation, based on `/proc`, `prctl` and abstract sockets.

use std::convert::Infallible;
use std::ffi::{CString, OsStr, OsString};
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use nix::unistd::execvpe;
use rustix::param::linux_execfn;
use rustix::process::{Signal, getpid, set_child_subreaper, set_parent_process_death_signal};

mod fd_passing;
mod kill_on_close;
mod notify;
mod processes;
mod sockets;

pub use kill_on_close::kill_group_on_peer_close;
pub use notify::start_relay as start_notify_relay;
pub use processes::{
    Process, ignored_signals, parent_of, pending_signals, process_table, run_state, shares_control_group,
};
pub use sockets::connection_owner;

static CAN_ADOPT_ORPHANS: AtomicBool = AtomicBool::new(true);
/// Refers to the running executable, even if the file on disk has been replaced.
const PROC_SELF_EXE: &str = "/proc/self/exe";

/// Makes this process the parent of its orphaned descendants. Some containers do not permit this.
pub fn become_subreaper() {
    CAN_ADOPT_ORPHANS.store(set_child_subreaper(Some(getpid())).is_ok(), Ordering::Relaxed);
}

/// Returns false if [`become_subreaper`] has failed.
pub fn can_adopt_orphans() -> bool {
    CAN_ADOPT_ORPHANS.load(Ordering::Relaxed)
}

/// Requests `signal` for when the thread that spawned this process exits. The setting survives `exec`, except into a
/// program that runs as another user. Some containers do not permit it.
pub fn set_parent_death_signal(signal: Signal) {
    let _best_effort = set_parent_process_death_signal(Some(signal));
}

/// Kills this process when its parent exits, even if it is stopped.
pub fn die_with_parent() {
    set_parent_death_signal(Signal::KILL);
}

pub fn current_exe() -> io::Result<PathBuf> {
    let link = PathBuf::from(PROC_SELF_EXE);
    // Without `/proc`, fall back to the path that was passed to `execve`.
    Ok(if link.exists() { link } else { OsStr::from_bytes(linux_execfn().to_bytes()).into() })
}

/// Execs `command`, which must not be empty. Unlike `Command::exec`, this leaves SIGPIPE ignored.
pub fn exec_ignoring_sigpipe(
    command: &[OsString],
    environment: impl Iterator<Item = (OsString, OsString)>,
) -> io::Result<Infallible> {
    let text = |text: OsString| CString::new(text.into_vec()).map_err(io::Error::from);
    let command = command.iter().cloned().map(text).collect::<io::Result<Vec<_>>>()?;
    let variable = |(mut name, value): (OsString, OsString)| {
        name.push("=");
        name.push(value);
        text(name)
    };
    let environment = environment.map(variable).collect::<io::Result<Vec<_>>>()?;
    execvpe(&command[0], &command, &environment).map_err(io::Error::from)
}

pub(super) fn abstract_address(name: &[u8]) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}
