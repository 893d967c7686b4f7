//! Processes, signals, memory and systemd. Where systems differ, `linux` and `posix` provide the same items.
//!
//! The feature `posix-fallbacks` selects the fallbacks on Linux too, so that the tests can run them. It also
//! switches `signals` and the log's `file_system` module. It does not affect the client's clock, or
//! the code that reads memory limits and CPU usage where their files exist.

use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::SocketAddr;

use rustix::process::{Pid, Signal};

pub mod memory;
mod pipe_transfer;
mod signals;
mod spawn;
#[cfg_attr(all(target_os = "linux", not(feature = "posix-fallbacks")), path = "linux/mod.rs")]
#[cfg_attr(any(not(target_os = "linux"), feature = "posix-fallbacks"), path = "posix/mod.rs")]
mod system;
pub mod systemd;

pub use pipe_transfer::{offer_pipes, receive_pipes};
pub use signals::{CAN_SHARE_PORTS, NONSTANDARD_SIGNALS, disable_core_dump, ignored_signal_mask};
pub use spawn::{pid_file_holder, spawn_daemon, withhold_descriptors};
use system::abstract_address;
pub use system::{
    Process, become_subreaper, can_adopt_orphans, connection_owner, current_exe, die_with_parent,
    exec_ignoring_sigpipe, ignored_signals, kill_group_on_peer_close, parent_of, pending_signals, process_table,
    run_state, set_parent_death_signal, shares_control_group, start_notify_relay,
};

/// The environment variable with the address of systemd's socket: a path, or an abstract name prefixed with `@`.
pub const NOTIFY_SOCKET_VARIABLE: &str = "NOTIFY_SOCKET";

/// A row of the process table.
#[derive(Debug, Clone, Copy)]
pub struct ProcessEntry {
    pub process: Process,
    pub parent: Pid,
    /// The process group, if it is needed to find orphans (see [`can_adopt_orphans`]).
    pub group: Option<Pid>,
}

/// Whether a process runs, has been stopped by a signal, or has exited. A zombie has exited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunState {
    Running,
    Frozen,
    Exited,
}

/// A set of signals, with bit N - 1 for signal N.
#[derive(Debug, Clone, Copy, Default)]
pub struct SignalMask(u64);

impl SignalMask {
    pub fn contains(self, signal: Signal) -> bool {
        self.0 >> (signal.as_raw() - 1) & 1 == 1
    }
}

/// Returns the address in `NOTIFY_SOCKET`, or `None` if the variable is unset or empty.
pub fn notify_socket_address() -> Option<io::Result<SocketAddr>> {
    let address = std::env::var_os(NOTIFY_SOCKET_VARIABLE).filter(|address| !address.is_empty())?;
    Some(match address.as_bytes() {
        [b'@', name @ ..] => abstract_address(name),
        _ => SocketAddr::from_pathname(&address),
    })
}

/// Returns the hostname of this machine or container, or an empty string if it cannot be read.
pub fn hostname() -> String {
    nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned()
}
