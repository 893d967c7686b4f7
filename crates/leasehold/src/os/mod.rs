//! The process facilities that differ between Linux and other systems. Both modules provide the same items.
//!
//! The feature `posix-fallbacks` selects the fallbacks on Linux too, so that the tests can run them. It also
//! switches `leasehold_cli`'s `os` module and the log's `file_system` module. It does not affect the client's clock, or
//! the code that reads memory limits, resolver settings and CPU usage where their files exist.

use rustix::process::Pid;

#[cfg_attr(all(target_os = "linux", not(feature = "posix-fallbacks")), path = "linux/mod.rs")]
#[cfg_attr(any(not(target_os = "linux"), feature = "posix-fallbacks"), path = "posix/mod.rs")]
mod system;

pub(crate) use system::{
    CAN_ADOPT_ORPHANS, Process, abstract_address, all_processes, become_subreaper, current_exe, die_with_parent,
    exec_ignoring_sigpipe, offer_pipes, parent_of, receive_pipes, set_parent_death_signal, start_notify_relay,
};

/// A row of the process table.
pub(crate) struct ProcessEntry {
    pub(crate) process: Process,
    pub(crate) parent: Pid,
    /// The process group, if it is needed to find orphans (see [`CAN_ADOPT_ORPHANS`]).
    pub(crate) group: Option<Pid>,
}

/// Returns the hostname of this machine or container, or an empty string if it cannot be read.
pub(crate) fn hostname() -> String {
    nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned()
}
