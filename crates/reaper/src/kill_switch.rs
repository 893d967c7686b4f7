//! Makes the kernel kill the command's process group when the reaper dies.
//!
//! `pkill -9 -f leasehold` kills both `leasehold lock` and the reaper, so no process is left to stop the job. The
//! command's parent-death signal ends a shell, but not the program that the shell has started. That program would still
//! run when the lease expires, beside the next holder.
//!
//! So the reaper holds both ends of a socket pair, and each end is set to kill the group when the other is closed. The
//! kernel closes the descriptors of a dead process one at a time, and the first end then triggers the second. The job
//! inherits neither end, so it can neither disable the switch nor trigger it by closing its descriptors.
//!
//! A pipe would work too, but any program that reads `/proc/PID/fd/*` would trigger it. A socket cannot be opened there.

use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::process::Stdio;

use leasehold_os as os;
use rustix::fs::{OFlags, fcntl_setfl};
use rustix::process::getpid;

/// Once the switch is armed, dropping it kills the group, so a panic of the reaper does too.
pub(crate) struct KillSwitch([UnixStream; 2]);

impl KillSwitch {
    pub(crate) fn new() -> io::Result<Self> {
        UnixStream::pair().map(|ends| Self(ends.into()))
    }

    /// Returns the stdin to start `leasehold launch` with. It delivers the switch, and `stdin` for the command.
    pub(crate) fn offer(&self, stdin: BorrowedFd<'_>) -> io::Result<Stdio> {
        os::offer_pipes(stdin, self.0.each_ref().map(UnixStream::as_fd))
    }

    /// Receives what [`Self::offer`] has sent, and arms it for the process group that this process leads.
    ///
    /// `leasehold launch` calls this before it execs the command. The reaper learns the group's id only after the
    /// spawn, when the command may already have children.
    pub(crate) fn receive_and_arm() -> io::Result<()> {
        for end in os::receive_pipes::<2>()? {
            // Some sandboxes lack signal-driven I/O. The command still has its parent-death signal there.
            let _best_effort = os::kill_group_on_peer_close(end.as_fd(), getpid());
        }
        Ok(())
    }

    /// Call this once the job has ended. A process that is still in the group has joined it from outside the job.
    pub(crate) fn disarm(self) {
        for end in &self.0 {
            let _best_effort = fcntl_setfl(end, OFlags::empty());
        }
    }
}
