//! Group commit: a single fsync covers all pending appends.
//!
//! If no fsync is in progress, an append starts one immediately. Appends that arrive during an fsync share the next
//! one.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use leasehold_failpoints::failpoint;
use openraft::storage::IOFlushed;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::durability_marker::{DurabilityMarker, MarkerFile};
use super::record::StoredLogId;
use super::wal::Wal;
use crate::types::TypeConfig;
use crate::types::histogram::{self, Histogram};
use crate::types::runtime::spawn;

/// An operation that is waiting for an fsync.
pub(crate) enum SyncWaiter {
    /// An append from openraft.
    Append(IOFlushed<TypeConfig>),
    /// Any other operation, such as saving a vote.
    Oneshot(oneshot::Sender<io::Result<()>>),
    /// Also rewrites the durability marker, because a sync without new records does not touch the disk.
    DiskTest(oneshot::Sender<io::Result<()>>),
}

impl SyncWaiter {
    fn complete(self, result: io::Result<()>) {
        match self {
            Self::Append(flushed) => flushed.io_completed(result),
            // The receiver may have been dropped.
            Self::Oneshot(done) | Self::DiskTest(done) => drop(done.send(result)),
        }
    }
}

/// Reports the result of a sync to its waiters. If it is dropped without a report, the waiters get an error.
pub struct SyncCompletion {
    waiters: Vec<SyncWaiter>,
    /// The log state that is durable once this fsync completes.
    marker: DurabilityMarker,
    truncation_count: u64,
    started_at: Instant,
    flusher: Arc<Flusher>,
    interceptor: Option<std::sync::mpsc::Sender<(Self, io::Result<()>)>>,
}

impl SyncCompletion {
    /// Makes the next report go to the returned channel, whose receiver must then report it. A backend that wraps
    /// another one uses this to complete the sync on its own thread, as the tests on virtual time must.
    pub fn intercept(&mut self) -> std::sync::mpsc::Receiver<(Self, io::Result<()>)> {
        let (interceptor, reports) = std::sync::mpsc::channel();
        self.interceptor = Some(interceptor);
        reports
    }

    /// Completes the sync with `result`.
    pub fn report(mut self, result: io::Result<()>) {
        if let Some(interceptor) = self.interceptor.take() {
            return drop(interceptor.send((self, result)));
        }
        let is_test = matches!(self.waiters[..], [SyncWaiter::DiskTest(_)]);
        let result =
            result.and_then(|()| if is_test { self.flusher.marker_state.lock().file.rewrite() } else { Ok(()) });
        let result = result.and_then(|()| failpoint!("log::sync::after"));
        let result = result.and_then(|()| self.flusher.update_marker(self.marker, self.truncation_count));
        for waiter in self.waiters.drain(..) {
            waiter.complete(clone_result(&result));
        }
        let duration = self.started_at.elapsed();
        if result.is_ok() {
            self.flusher.sync_durations.record(duration);
        }
        self.flusher.finish_sync(result.map(|()| (self.marker.last_log_id, duration)));
    }
}

impl Drop for SyncCompletion {
    /// Fails the remaining waiters, which would otherwise hang if the worker stopped before reporting.
    fn drop(&mut self) {
        for waiter in self.waiters.drain(..) {
            waiter.complete(Err(io::Error::other("the log worker has stopped")));
        }
    }
}

/// Works around `io::Error` not implementing `Clone`.
fn clone_result(result: &io::Result<()>) -> io::Result<()> {
    result.as_ref().copied().map_err(|error| io::Error::new(error.kind(), error.to_string()))
}

/// The progress of the log's syncs. Reading it never waits for the disk.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct SyncStatus {
    pub(crate) is_syncing: bool,
    pub(crate) completed_count: u64,
    pub(crate) completed_at: Option<Instant>,
    pub(crate) last_duration: Duration,
    /// The index of the last entry that is on disk.
    pub(crate) stored_index: u64,
}

#[derive(Default)]
struct SyncQueue {
    waiters: Vec<SyncWaiter>,
    status: SyncStatus,
    /// Set once an fsync has failed. Nothing may be acknowledged afterwards, even if a later fsync would succeed.
    failure: Option<String>,
}

/// Starts fsyncs, one at a time.
pub(crate) struct Flusher {
    queue: Mutex<SyncQueue>,
    marker_state: Mutex<MarkerState>,
    wake_sender: mpsc::UnboundedSender<()>,
    pub(super) sync_durations: Histogram,
}

struct MarkerState {
    file: MarkerFile,
    /// Number of times that the log has been truncated.
    truncation_count: u64,
}

impl Flusher {
    /// Creates the flusher for `log`, which is shared with the log store. Queued fsyncs are started by a background
    /// task, because the worker that reports a completed fsync must not block on the log's mutex.
    pub(super) fn start(log: &Arc<Mutex<Box<dyn Wal>>>, file: MarkerFile) -> Arc<Self> {
        let (wake_sender, mut wake) = mpsc::unbounded_channel();
        let marker_state = Mutex::new(MarkerState { file, truncation_count: 0 });
        let mut queue = SyncQueue::default();
        queue.status.stored_index = log.lock().state().last_log_id.map_or(0, StoredLogId::index);
        let flusher = Arc::new(Self {
            queue: Mutex::new(queue),
            marker_state,
            wake_sender,
            sync_durations: Histogram::default(),
        });
        let (log, weak) = (Arc::downgrade(log), Arc::downgrade(&flusher));
        spawn(async move {
            while wake.recv().await.is_some() {
                let (Some(log), Some(flusher)) = (log.upgrade(), weak.upgrade()) else { break };
                flusher.flush(&mut **log.lock());
            }
        });
        flusher
    }

    /// Notifies the waiter once everything written to `log` so far is durable.
    pub(crate) fn sync(self: &Arc<Self>, log: &mut dyn Wal, waiter: SyncWaiter) {
        let idle = {
            let mut queue = self.queue.lock();
            queue.waiters.push(waiter);
            !queue.status.is_syncing
        };
        if idle {
            self.flush(log);
        }
    }

    fn flush(self: &Arc<Self>, log: &mut dyn Wal) {
        if !failpoint!("log::flush::before", skip) {
            return;
        }
        let mut queue = self.queue.lock();
        let waiters = std::mem::take(&mut queue.waiters);
        if let Some(failed) = &queue.failure {
            let result = Err(io::Error::other(failed.clone()));
            drop(queue);
            return waiters.into_iter().for_each(|waiters| waiters.complete(clone_result(&result)));
        }
        if waiters.is_empty() || queue.status.is_syncing {
            queue.waiters = waiters;
            return;
        }
        queue.status.is_syncing = true;
        drop(queue);
        let state = log.state();
        let marker = DurabilityMarker { last_log_id: state.last_log_id, vote: state.vote };
        let truncation_count = self.marker_state.lock().truncation_count;
        let completion = SyncCompletion {
            waiters,
            marker,
            truncation_count,
            started_at: histogram::now(),
            flusher: Arc::clone(self),
            interceptor: None,
        };
        if let Err(error) = log.sync(completion) {
            self.finish_sync(Err(error));
        }
    }

    /// Records the durable state in the marker. Must be called before any waiter is notified.
    fn update_marker(&self, durable: DurabilityMarker, truncations: u64) -> io::Result<()> {
        failpoint!("log::mark::before")?;
        let mut marker_state = self.marker_state.lock();
        let current = marker_state.file.get();
        debug_assert!(truncations <= marker_state.truncation_count, "the truncation count never decreases");
        // If the log was truncated during this fsync, the entry at `durable.last_log_id` may have been removed and must
        // not be recorded.
        let last_log_id =
            if truncations == marker_state.truncation_count { durable.last_log_id } else { current.last_log_id };
        let marker = DurabilityMarker { last_log_id, vote: durable.vote };
        let file = &mut marker_state.file;
        if marker.vote == current.vote { file.set(marker) } else { file.set_durably(marker) }?;
        failpoint!("log::mark::after")
    }

    /// Durably lowers the marker to `last`. Must be called before the log is truncated to `last`.
    pub(super) fn prepare_truncation(&self, last: Option<StoredLogId>) -> io::Result<()> {
        let mut marker_state = self.marker_state.lock();
        marker_state.truncation_count += 1;
        let current = marker_state.file.get();
        marker_state.file.set_durably(DurabilityMarker { last_log_id: current.last_log_id.min(last), ..current })
    }

    pub(super) fn status(&self) -> SyncStatus {
        self.queue.lock().status
    }

    /// `result` has the last durable entry and the duration of the sync.
    fn finish_sync(&self, result: io::Result<(Option<StoredLogId>, Duration)>) {
        let mut queue = self.queue.lock();
        queue.status.is_syncing = false;
        queue.status.completed_count += 1;
        queue.status.completed_at = Some(histogram::now());
        if let Ok((last, duration)) = result {
            (queue.status.stored_index, queue.status.last_duration) = (last.map_or(0, StoredLogId::index), duration);
        }
        if let Err(error) = result {
            tracing::error!(%error, "failed to sync the log; stopping this node");
            queue.failure.get_or_insert_with(|| format!("an earlier fsync of the log failed: {error}"));
        }
        if !queue.waiters.is_empty() {
            // The receiver is only dropped together with the log store.
            let _ = self.wake_sender.send(());
        }
    }
}
