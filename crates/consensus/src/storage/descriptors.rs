//! What to do when there is no free file descriptor. Clients can take them all, and openraft ends a node whose log or
//! snapshot fails.

use std::io;
use std::time::Duration;

use leasehold_state_machine::storage::SnapshotError;
use rustix::io::Errno;

/// The pause before the next attempt.
pub(crate) const PAUSE: Duration = Duration::from_millis(200);

/// Whether `error` says that this process or the machine has no free file descriptor.
pub(crate) fn are_gone(error: &io::Error) -> bool {
    [Errno::MFILE, Errno::NFILE].map(|errno| Some(errno.raw_os_error())).contains(&error.raw_os_error())
}

/// Turns the error of a snapshot into one that [`are_gone`] recognises.
pub(crate) fn of_snapshot(error: SnapshotError) -> io::Error {
    match error {
        SnapshotError::Io { source, .. } if are_gone(&source) => source,
        other => io::Error::other(other),
    }
}

/// Does something that needs a descriptor, as soon as there is one. Blocks.
pub(crate) fn wait_for_one<T>(mut work: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let mut told = false;
    loop {
        match work() {
            Err(error) if are_gone(&error) => {
                if !std::mem::replace(&mut told, true) {
                    tracing::warn!(%error, "this node is waiting for a free file descriptor");
                }
                std::thread::sleep(PAUSE);
            }
            done => return done,
        }
    }
}
