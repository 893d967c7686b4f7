//! A disk whose log can be made slow, hung or full at run time, for tests. Other nodes do not contain this wrapper.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use leasehold_state_machine::storage::{Checkpoint, CheckpointError};
use rustix::io::Errno;

use super::backend::{Backend, Storage};
use super::log::{DiskRead, MarkerStorage, StoredLogId, StoredPayload, StoredVote, SyncCompletion, Wal, WalState};

/// How often a sync that is held back checks whether its fault has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// What happens to each sync of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyncFault {
    /// It takes this much longer.
    Slow(Duration),
    /// It does not end until the fault does.
    Hang,
    /// It fails, and the disk reports no free space.
    Full,
}

type CurrentFault = Arc<dyn Fn() -> Option<SyncFault> + Send + Sync>;

impl Storage {
    /// Returns this storage with the fault that `current_fault` returns at each moment.
    #[must_use]
    pub fn with_faults(self, current_fault: impl Fn() -> Option<SyncFault> + Send + Sync + 'static) -> Self {
        Self::new(Arc::new(FaultyDisk { inner: self, current_fault: Arc::new(current_fault) }))
    }
}

struct FaultyDisk {
    inner: Storage,
    current_fault: CurrentFault,
}

impl Backend for FaultyDisk {
    fn open_log(&self, dir: &Path) -> io::Result<Box<dyn Wal>> {
        let inner = self.inner.backend().open_log(dir)?;
        Ok(Box::new(FaultyLog { inner, current_fault: Arc::clone(&self.current_fault) }))
    }

    fn open_marker(&self, path: &Path) -> io::Result<Box<dyn MarkerStorage>> {
        self.inner.backend().open_marker(path)
    }

    fn open_checkpoint(&self, dir: &Path) -> Result<Checkpoint, CheckpointError> {
        self.inner.backend().open_checkpoint(dir)
    }

    fn discard_checkpoint(&self, dir: &Path) -> io::Result<()> {
        self.inner.backend().discard_checkpoint(dir)
    }

    fn discard_external_data(&self) -> io::Result<()> {
        self.inner.backend().discard_external_data()
    }

    fn free_bytes(&self, dir: &Path) -> Option<u64> {
        if (self.current_fault)() == Some(SyncFault::Full) { Some(0) } else { self.inner.backend().free_bytes(dir) }
    }
}

struct FaultyLog {
    inner: Box<dyn Wal>,
    current_fault: CurrentFault,
}

impl Wal for FaultyLog {
    fn state(&self) -> WalState {
        self.inner.state()
    }

    fn read(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<(StoredLogId, StoredPayload)>> {
        self.inner.read(from, to, bytes_max)
    }

    fn prepare_disk_read(&self, from: u64, to: u64, bytes_max: usize) -> Option<DiskRead> {
        self.inner.prepare_disk_read(from, to, bytes_max)
    }

    fn purge_point_for_size(&self, bytes: u64) -> Option<u64> {
        self.inner.purge_point_for_size(bytes)
    }

    fn append(&mut self, entries: &mut dyn Iterator<Item = (StoredLogId, StoredPayload)>) -> io::Result<()> {
        self.inner.append(entries)
    }

    fn truncate(&mut self, from: u64) -> io::Result<()> {
        self.inner.truncate(from)
    }

    fn purge(&mut self, through: StoredLogId) -> io::Result<()> {
        self.inner.purge(through)
    }

    fn save_vote(&mut self, vote: StoredVote) -> io::Result<()> {
        self.inner.save_vote(vote)
    }

    fn commit(&mut self, through: StoredLogId) -> io::Result<()> {
        self.inner.commit(through)
    }

    /// The real sync runs, and only its report is delayed or replaced. A real disk may also have stored the data of a
    /// sync that hangs or fails.
    fn sync(&mut self, mut done: SyncCompletion) -> io::Result<()> {
        if (self.current_fault)().is_some() {
            let (reports, current_fault) = (done.intercept(), Arc::clone(&self.current_fault));
            thread::Builder::new().name("faulty-disk".into()).spawn(move || {
                if let Ok((done, result)) = reports.recv() {
                    done.report(suffer(&current_fault).and(result));
                }
            })?;
        }
        self.inner.sync(done)
    }
}

/// Blocks for as long as the fault demands, which may change meanwhile.
fn suffer(current_fault: &CurrentFault) -> io::Result<()> {
    let mut waited = Duration::ZERO;
    loop {
        let pause = match current_fault() {
            Some(SyncFault::Full) => return Err(Errno::NOSPC.into()),
            Some(SyncFault::Hang) => POLL_INTERVAL,
            Some(SyncFault::Slow(delay)) if waited < delay => delay.saturating_sub(waited).min(POLL_INTERVAL),
            Some(SyncFault::Slow(_)) | None => return Ok(()),
        };
        thread::sleep(pause);
        waited += pause;
    }
}
