//! Makes the kernel kill a process group when a socket's peer is closed, through signal-driven I/O.
//!
//! This needs `unsafe` code: neither rustix nor nix wraps `F_SETOWN` and `F_SETSIG`.

use std::io;
use std::os::fd::{AsRawFd as _, BorrowedFd};

use nix::errno::Errno;
use nix::libc::{self, c_int};
use rustix::fs::{OFlags, fcntl_setfl};
use rustix::process::Pid;

/// From Linux's `asm-generic/fcntl.h`. The libc crate lacks it.
const F_SETSIG: c_int = 10;

/// Makes the kernel send SIGKILL to `group` on any event of `socket`, which for an unused socket is only the close of
/// its peer. The setting is shared by all copies of the descriptor, and lasts until its status flags are cleared.
///
/// The kernel keeps a reference to the group rather than its id, so a later group with the same id is never signaled.
#[expect(unsafe_code, reason = "see the module's documentation")]
pub fn kill_group_on_peer_close(socket: BorrowedFd<'_>, group: Pid) -> io::Result<()> {
    for (command, argument) in [(F_SETSIG, libc::SIGKILL), (libc::F_SETOWN, -group.as_raw_pid())] {
        // SAFETY: The descriptor is borrowed, and so is open. Both commands take an integer and access no memory.
        Errno::result(unsafe { libc::fcntl(socket.as_raw_fd(), command, argument) })?;
    }
    Ok(fcntl_setfl(socket, OFlags::ASYNC)?)
}
