//! Handling of file descriptor exhaustion. Client connections can use up all descriptors, and openraft stops a node
//! whose log or snapshot I/O fails.

use std::io;
use std::time::Duration;

use leasehold_state_machine::storage::SnapshotError;
use rustix::io::Errno;

pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Returns whether `error` means that the process or the system has run out of file descriptors.
pub(crate) fn is_fd_exhaustion(error: &io::Error) -> bool {
    [Errno::MFILE, Errno::NFILE].map(|errno| Some(errno.raw_os_error())).contains(&error.raw_os_error())
}

/// Converts a snapshot error, preserving the OS error that [`is_fd_exhaustion`] checks for.
pub(crate) fn to_io_error(error: SnapshotError) -> io::Error {
    match error {
        SnapshotError::Io { source, .. } if is_fd_exhaustion(&source) => source,
        other => io::Error::other(other),
    }
}

/// Runs `work`, and retries for as long as it fails for lack of a file descriptor. Blocks.
pub(crate) fn retry_while_exhausted<T>(mut work: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let mut warned = false;
    loop {
        match work() {
            Err(error) if is_fd_exhaustion(&error) => {
                if !std::mem::replace(&mut warned, true) {
                    tracing::warn!(%error, "this node is waiting for a free file descriptor");
                }
                std::thread::sleep(RETRY_DELAY);
            }
            done => return done,
        }
    }
}
