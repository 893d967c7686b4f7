//! Tests of what is acknowledged while a sync is in progress. Each test controls when syncs complete, and their
//! results.

use std::future::Future as _;
use std::io;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use leasehold_state_machine::storage::{Checkpoint, CheckpointError};
use openraft::entry::EntryPayload;
use openraft::storage::{IOFlushed, RaftLogStorage as _};
use openraft::type_config::TypeConfigExt as _;
use parking_lot::Mutex;
use tempfile::TempDir;

use super::durability_marker::MarkerFile;
use super::wal::{StoredEntries, WalState};
use super::{
    LogStore, MARKER_FILE, MarkerStorage, StoredLogId, StoredPayload, StoredVote, SyncCompletion, Wal, open_marker,
};
use crate::storage::{Backend, Storage};
use crate::types::{Entry, LeaderId, LogId, RaftId, Term, TypeConfig, Vote};

/// Syncs that have been started but not completed.
type PendingSyncs = Arc<Mutex<Vec<SyncCompletion>>>;

/// A file backend whose log syncs are completed manually.
struct ManualSyncBackend {
    inner: Storage,
    pending_syncs: PendingSyncs,
}

impl Backend for ManualSyncBackend {
    fn open_log(&self, dir: &Path) -> io::Result<Box<dyn Wal>> {
        Ok(Box::new(ManualSyncWal {
            wal: self.inner.backend().open_log(dir)?,
            pending_syncs: Arc::clone(&self.pending_syncs),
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
}

struct ManualSyncWal {
    wal: Box<dyn Wal>,
    pending_syncs: PendingSyncs,
}

impl Wal for ManualSyncWal {
    fn state(&self) -> WalState {
        self.wal.state()
    }

    fn read(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<StoredEntries> {
        self.wal.read(from, to, bytes_max)
    }

    fn append(&mut self, entries: &mut dyn Iterator<Item = (StoredLogId, StoredPayload)>) -> io::Result<()> {
        self.wal.append(entries)
    }

    fn truncate(&mut self, from: u64) -> io::Result<()> {
        self.wal.truncate(from)
    }

    fn purge(&mut self, through: StoredLogId) -> io::Result<()> {
        self.wal.purge(through)
    }

    fn save_vote(&mut self, vote: StoredVote) -> io::Result<()> {
        self.wal.save_vote(vote)
    }

    fn commit(&mut self, through: StoredLogId) -> io::Result<()> {
        self.wal.commit(through)
    }

    fn sync(&mut self, done: SyncCompletion) -> io::Result<()> {
        self.pending_syncs.lock().push(done);
        Ok(())
    }
}

fn open_log(dir: &Path) -> (LogStore, PendingSyncs) {
    let pending_syncs = PendingSyncs::default();
    let disk = ManualSyncBackend { inner: Storage::on_disk(), pending_syncs: Arc::clone(&pending_syncs) };
    (LogStore::open(dir, &Storage::new(Arc::new(disk))).unwrap(), pending_syncs)
}

/// Takes the pending sync, asserting that there is exactly one.
fn take_pending_sync(pending_syncs: &PendingSyncs) -> SyncCompletion {
    let mut pending_syncs = pending_syncs.lock();
    assert_eq!(pending_syncs.len(), 1, "one sync at a time");
    pending_syncs.pop().unwrap()
}

fn entry(index: u64) -> Entry {
    Entry {
        log_id: LogId { leader_id: LeaderId { term: Term(3), node_id: RaftId(1) }, index },
        payload: EntryPayload::Blank,
    }
}

fn vote(term: u64) -> Vote {
    Vote { leader_id: LeaderId { term: Term(term), node_id: RaftId(2) }, committed: false }
}

#[tokio::test]
async fn append_is_acknowledged_only_after_sync() {
    let dir = TempDir::new().unwrap();
    let (mut log, pending_syncs) = open_log(dir.path());
    let (done, flushed) = TypeConfig::oneshot();
    log.append([entry(0)], IOFlushed::signal(done)).await.unwrap();
    let mut flushed = pin!(flushed);
    let mut context = Context::from_waker(Waker::noop());
    let sync = take_pending_sync(&pending_syncs);
    assert!(flushed.as_mut().poll(&mut context).is_pending(), "acknowledged before its sync was done");
    // An append during a sync is not covered by that sync.
    let (done, later) = TypeConfig::oneshot();
    log.append([entry(1)], IOFlushed::signal(done)).await.unwrap();
    let mut later = pin!(later);
    sync.report(Ok(()));
    flushed.await.unwrap().unwrap();
    assert!(later.as_mut().poll(&mut context).is_pending(), "acknowledged by an earlier sync");
}

#[tokio::test]
async fn save_vote_completes_only_after_sync() {
    let dir = TempDir::new().unwrap();
    let (mut log, pending_syncs) = open_log(dir.path());
    let granted = vote(4);
    {
        let mut saving = pin!(log.save_vote(&granted));
        let mut context = Context::from_waker(Waker::noop());
        assert!(saving.as_mut().poll(&mut context).is_pending(), "vote returned before its sync");
        take_pending_sync(&pending_syncs).report(Ok(()));
        assert!(matches!(saving.as_mut().poll(&mut context), Poll::Ready(Ok(()))));
    }
}

/// The kernel reports a failed write only once and drops the pages, so a later successful fsync proves nothing.
#[tokio::test]
async fn failed_fsync_fails_all_later_appends() {
    let dir = TempDir::new().unwrap();
    let (mut log, pending_syncs) = open_log(dir.path());
    let (done, flushed) = TypeConfig::oneshot();
    log.append([entry(0)], IOFlushed::signal(done)).await.unwrap();
    take_pending_sync(&pending_syncs).report(Err(io::Error::other("a sector is gone")));
    flushed.await.unwrap().unwrap_err();
    for index in 1..3 {
        let (done, flushed) = TypeConfig::oneshot();
        log.append([entry(index)], IOFlushed::signal(done)).await.unwrap();
        assert!(pending_syncs.lock().is_empty(), "the sync is not retried");
        let error = flushed.await.unwrap().unwrap_err().to_string();
        assert!(error.contains("a sector is gone"), "{error}");
    }
}

/// A former leader's entries may have a higher term than the snapshot that replaces them. A crash between the purge and
/// the marker update must not make the log look corrupt.
#[tokio::test]
async fn purge_to_earlier_term_lowers_marker_before_sync() {
    let dir = TempDir::new().unwrap();
    let (mut log, pending_syncs) = open_log(dir.path());
    let (done, flushed) = TypeConfig::oneshot();
    log.append([entry(0)], IOFlushed::signal(done)).await.unwrap();
    take_pending_sync(&pending_syncs).report(Ok(()));
    flushed.await.unwrap().unwrap();
    let snapshot = LogId { leader_id: LeaderId { term: Term(2), node_id: RaftId(1) }, index: 5 };
    log.purge(snapshot).await.unwrap();
    let path = dir.path().join(MARKER_FILE);
    let marker = MarkerFile::open(open_marker(&path).unwrap(), &path).unwrap().get();
    assert!(marker.last_log_id <= Some(snapshot.into()), "{marker:?}");
}
