//! Disks that a test can pause. Log syncs do not complete while a disk is paused.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use leasehold_consensus::storage::{
    Backend, MarkerStorage, Storage, StoredLogId, StoredPayload, StoredVote, SyncCompletion, Wal, WalState,
};
use leasehold_state_machine::storage::{Checkpoint, CheckpointError};
use tokio::sync::watch;

use crate::virtual_time::is_virtual;

#[derive(Default)]
struct Pause {
    nodes: BTreeSet<u64>,
    /// Whether a disk pauses only at the first append after its next vote.
    waits_for_election: bool,
    /// Added to every sync of all disks.
    latency: Duration,
    full_nodes: BTreeSet<u64>,
}

/// The disks of a cluster.
#[derive(Clone, Default)]
pub(crate) struct SlowDisks(watch::Sender<Pause>);

impl SlowDisks {
    /// Pauses the disks of these nodes, and resumes all others.
    pub(crate) fn pause(&self, nodes: impl IntoIterator<Item = u64>) {
        self.0.send_replace(Pause { nodes: nodes.into_iter().collect(), ..Pause::default() });
    }

    /// Lets these nodes elect the next leader, and pauses their disks before they store any of its entries.
    #[allow(dead_code, reason = "not used by the Redis suite, which shares this file")]
    pub(crate) fn pause_after_election(&self, nodes: impl IntoIterator<Item = u64>) {
        self.0.send_replace(Pause { nodes: nodes.into_iter().collect(), waits_for_election: true, ..Pause::default() });
    }

    #[allow(dead_code, reason = "not used by the Redis suite, which shares this file")]
    pub(crate) fn slow_down(&self, latency: Duration) {
        self.0.send_replace(Pause { latency, ..Pause::default() });
    }

    /// Makes the disks of these nodes report no free space. Writes still succeed, as they do to allocated blocks.
    #[allow(dead_code, reason = "not used by the Redis suite, which shares this file")]
    pub(crate) fn fill(&self, nodes: impl IntoIterator<Item = u64>) {
        self.0.send_replace(Pause { full_nodes: nodes.into_iter().collect(), ..Pause::default() });
    }

    pub(crate) fn storage_for(&self, node: u64) -> Storage {
        Storage::new(Arc::new(SlowDisk { node, pause: self.0.subscribe(), inner: Storage::on_disk() }))
    }
}

struct SlowDisk {
    node: u64,
    pause: watch::Receiver<Pause>,
    inner: Storage,
}

impl Backend for SlowDisk {
    fn open_log(&self, dir: &Path) -> io::Result<Box<dyn Wal>> {
        let log = Arc::new(Mutex::new(self.inner.backend().open_log(dir)?));
        Ok(Box::new(SlowLog {
            node: self.node,
            pause: self.pause.clone(),
            has_voted: false,
            has_appended_since_vote: false,
            log,
        }))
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

    fn free_bytes(&self, dir: &Path) -> Option<u64> {
        if self.pause.borrow().full_nodes.contains(&self.node) { Some(0) } else { self.inner.backend().free_bytes(dir) }
    }
}

struct SlowLog {
    node: u64,
    pause: watch::Receiver<Pause>,
    /// Whether the node has voted while a pause was waiting for an election.
    has_voted: bool,
    has_appended_since_vote: bool,
    log: Arc<Mutex<Box<dyn Wal>>>,
}

impl SlowLog {
    fn is_paused(&self) -> bool {
        let pause = self.pause.borrow();
        pause.nodes.contains(&self.node) && (!pause.waits_for_election || self.has_appended_since_vote)
    }

    fn with_wal<T>(&self, action: impl FnOnce(&mut dyn Wal) -> T) -> T {
        action(&mut **self.log.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Wal for SlowLog {
    fn state(&self) -> WalState {
        self.with_wal(|log| log.state())
    }

    fn read(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<(StoredLogId, StoredPayload)>> {
        self.with_wal(|log| log.read(from, to, bytes_max))
    }

    fn append(&mut self, entries: &mut dyn Iterator<Item = (StoredLogId, StoredPayload)>) -> io::Result<()> {
        self.has_appended_since_vote = self.has_voted;
        self.with_wal(|log| log.append(entries))
    }

    fn truncate(&mut self, from: u64) -> io::Result<()> {
        self.with_wal(|log| log.truncate(from))
    }

    fn purge(&mut self, through: StoredLogId) -> io::Result<()> {
        self.with_wal(|log| log.purge(through))
    }

    fn save_vote(&mut self, vote: StoredVote) -> io::Result<()> {
        self.has_voted = self.pause.borrow().waits_for_election;
        self.with_wal(|log| log.save_vote(vote))
    }

    fn commit(&mut self, through: StoredLogId) -> io::Result<()> {
        self.with_wal(|log| log.commit(through))
    }

    fn sync(&mut self, mut done: SyncCompletion) -> io::Result<()> {
        let (is_paused, latency) = (self.is_paused(), self.pause.borrow().latency);
        if !is_paused && latency.is_zero() && !is_virtual() {
            return self.with_wal(|log| log.sync(done));
        }
        let (node, mut pause, log) = (self.node, self.pause.clone(), Arc::downgrade(&self.log));
        tokio::spawn(async move {
            tokio::time::sleep(latency).await;
            // The disk also resumes when the test ends and drops the sender.
            drop(pause.wait_for(|pause| !is_paused || !pause.nodes.contains(&node)).await);
            // If the node has stopped or the sync cannot start, `done` is dropped, which fails its waiters.
            let reports = done.intercept();
            log.upgrade()?.lock().unwrap_or_else(PoisonError::into_inner).sync(done).ok()?;
            // Blocking stops the virtual clock until the real disk is done. The writer's thread cannot read that clock.
            reports.recv().ok().map(|(done, result)| done.report(result))
        });
        Ok(())
    }
}
