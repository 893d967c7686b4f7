//! `serve --test-faults FILE`: the node's side of the exchange that [`super::node_faults`] describes.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};
use std::{fs, io, mem, thread};

use leasehold_platform::net::{Dialer, Gate};
use parking_lot::Mutex;

use super::node_faults::{NodeFaults, ack_path, full_disk_path};
use super::{DiskFault, links};
use crate::files;

/// How long a reading of the file stays valid.
pub(super) const READ_INTERVAL: Duration = Duration::from_millis(20);

/// The current faults of this node. Cheap to clone.
#[derive(Debug, Clone)]
pub struct FaultFollower(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    file: PathBuf,
    reading: Mutex<Reading>,
    /// The tasks whose clients are cut off.
    blocked_tasks: Mutex<Vec<Waker>>,
}

#[derive(Debug)]
struct Reading {
    text: String,
    faults: NodeFaults,
    read_at: Instant,
}

impl FaultFollower {
    /// Follows `file` until the last clone is dropped. Fails if the file cannot be read or is malformed.
    pub fn start(file: &Path) -> io::Result<Self> {
        let reading = Mutex::new(Reading::of(file)?);
        let shared = Arc::new(Shared { file: file.to_owned(), reading, blocked_tasks: Mutex::default() });
        let weak = Arc::downgrade(&shared);
        thread::Builder::new().name("test-faults".into()).spawn(move || Self::acknowledge_changes(&weak))?;
        Ok(Self(shared))
    }

    /// Returns a dialer whose connections to peers suffer the faults of their links.
    pub fn peer_dialer(&self, dialer: Dialer) -> Dialer {
        links::with_faults(dialer, self.clone())
    }

    /// Returns a gate that is closed while the clients are cut off.
    pub fn client_gate(&self) -> Gate {
        let follower = self.clone();
        Gate::new(move |context| follower.poll_clients(context))
    }

    /// Returns the fault that the caller must apply to its next sync.
    pub fn disk(&self) -> Option<DiskFault> {
        let fault = self.read(|faults| faults.disk);
        if fault == Some(DiskFault::Full) {
            // Without this file, the launcher reports the exit that follows as a crash.
            let _best_effort = fs::write(full_disk_path(&self.0.file), "");
        }
        fault
    }

    /// Returns the number of seconds by which the wall clock is ahead.
    pub fn clock_offset_s(&self) -> i64 {
        self.read(|faults| faults.clock_offset_s)
    }

    /// Whoever finds the reading outdated renews it. A node that was frozen therefore knows the faults that were
    /// injected in the meantime before it sends its first byte, whichever of its threads resumes first.
    pub(super) fn read<T>(&self, select: impl FnOnce(&NodeFaults) -> T) -> T {
        let mut reading = self.0.reading.lock();
        if reading.read_at.elapsed() >= READ_INTERVAL {
            match Reading::of(&self.0.file) {
                Ok(new) => *reading = new,
                // The faults stay as they are, and the launcher gets no acknowledgement.
                Err(_) => reading.read_at = now(),
            }
        }
        select(&reading.faults)
    }

    fn poll_clients(&self, context: &mut Context<'_>) -> Poll<()> {
        if !self.read(|faults| faults.are_clients_cut) {
            return Poll::Ready(());
        }
        let mut tasks = self.0.blocked_tasks.lock();
        if !tasks.iter().any(|task| task.will_wake(context.waker())) {
            tasks.push(context.waker().clone());
        }
        Poll::Pending
    }

    /// This has a thread of its own, so that it also works while the node's tasks are stuck.
    fn acknowledge_changes(shared: &Weak<Shared>) {
        let mut acknowledged = String::new();
        while let Some(follower) = shared.upgrade().map(Self) {
            if !follower.read(|faults| faults.are_clients_cut) {
                let tasks = mem::take(&mut *follower.0.blocked_tasks.lock());
                tasks.into_iter().for_each(Waker::wake);
            }
            let text = follower.0.reading.lock().text.clone();
            if text != acknowledged && files::replace(&ack_path(&follower.0.file), &text).is_ok() {
                acknowledged = text;
            }
            drop(follower);
            thread::sleep(READ_INTERVAL);
        }
    }
}

impl Reading {
    fn of(file: &Path) -> io::Result<Self> {
        // The time comes first, because the process may be frozen right after the read.
        let (read_at, text) = (now(), fs::read_to_string(file)?);
        Ok(Self { faults: serde_json::from_str(&text)?, text, read_at })
    }
}

#[expect(clippy::disallowed_methods, reason = "the time limits a cache, and decides nothing about a lease")]
fn now() -> Instant {
    Instant::now()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_fault_is_rejected() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, r#"{"is_on_fire": true}"#).unwrap();
        assert!(FaultFollower::start(file.path()).unwrap_err().to_string().contains("is_on_fire"));
    }
}
