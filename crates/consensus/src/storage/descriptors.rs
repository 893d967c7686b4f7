//! What to do when there is no free file descriptor. Clients can take them all, and openraft ends a node whose log or
//! snapshot fails.

use std::io;
use std::time::Duration;

use leasehold_state_machine::storage::SnapshotError;
use rustix::io::Errno;

/// The pause before the next attempt.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Whether `error` says that this process or the machine has no free file descriptor.
pub(crate) fn is_exhausted(error: &io::Error) -> bool {
    [Errno::MFILE, Errno::NFILE].map(|errno| Some(errno.raw_os_error())).contains(&error.raw_os_error())
}

/// Turns the error of a snapshot into one that [`is_exhausted`] recognises.
pub(crate) fn to_io_error(error: SnapshotError) -> io::Error {
    match error {
        SnapshotError::Io { source, .. } if is_exhausted(&source) => source,
        other => io::Error::other(other),
    }
}

/// Does something that needs a descriptor, as soon as there is one. Blocks.
pub(crate) fn retry_while_exhausted<T>(mut work: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let mut warned = false;
    loop {
        match work() {
            Err(error) if is_exhausted(&error) => {
                if !std::mem::replace(&mut warned, true) {
                    tracing::warn!(%error, "this node is waiting for a free file descriptor");
                }
                std::thread::sleep(RETRY_DELAY);
            }
            done => return done,
        }
    }
}
