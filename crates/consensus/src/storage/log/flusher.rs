//! Group commit: one fsync serves all appends that wait for one.
//!
//! An append that finds no fsync under way starts one at once; those that come while it runs share the next.
//!
//! Rejected optimizations, with their throughput relative to this code on two cores:
//!
//! - Writing short entries without waking a thread: 0.93 to 1.07 on followers only, 0.87 on all nodes.
//! - Delaying the leader's write until the entry has been sent to the followers: 0.79 to 0.94, or 1.2 for contended
//!   locks.

use std::io;
use std::sync::Arc;

use leasehold_failpoints::failpoint;
use openraft::storage::IOFlushed;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::mark::{Mark, MarkFile};
use super::record::StoredLogId;
use super::wal::Wal;
use crate::types::TypeConfig;
use crate::types::histogram::{self, Times};
use crate::types::runtime::spawn;

/// What waits for an fsync.
pub(crate) enum Waiting {
    /// An append of openraft.
    Append(IOFlushed<TypeConfig>),
    /// A vote, or anything else that is awaited.
    Task(oneshot::Sender<io::Result<()>>),
}

impl Waiting {
    fn complete(self, result: io::Result<()>) {
        match self {
            Self::Append(flushed) => flushed.io_completed(result),
            // A task that went away does not want to know.
            Self::Task(done) => drop(done.send(result)),
        }
    }
}

/// Reports the end of a sync to those that wait for it. If this is dropped before, it reports that the log is gone.
pub struct Synced {
    waiting: Vec<Waiting>,
    /// What the log has once this fsync is done.
    durable: Mark,
    cuts: u64,
    began: Instant,
    flusher: Arc<Flusher>,
}

impl Synced {
    /// The sync is done, or failed.
    pub fn report(mut self, result: io::Result<()>) {
        let result = result.and_then(|()| failpoint!("log::sync::after"));
        let result = result.and_then(|()| self.flusher.note(self.durable, self.cuts));
        for waiting in self.waiting.drain(..) {
            waiting.complete(copy(&result));
        }
        if result.is_ok() {
            self.flusher.times.note(self.began);
        }
        self.flusher.sync_ended(result);
    }
}

impl Drop for Synced {
    /// The worker ended before it could report. Callers must not wait for it for ever.
    fn drop(&mut self) {
        for waiting in self.waiting.drain(..) {
            waiting.complete(Err(io::Error::other("the log worker has stopped")));
        }
    }
}

/// `io::Error` cannot be cloned.
fn copy(result: &io::Result<()>) -> io::Result<()> {
    result.as_ref().copied().map_err(|error| io::Error::new(error.kind(), error.to_string()))
}

#[derive(Default)]
struct Queue {
    waiting: Vec<Waiting>,
    in_flight: bool,
    /// Set once an fsync has failed. Nothing after that may be acknowledged, whatever the disk says then.
    failed: Option<String>,
}

/// Starts fsyncs, one at a time.
pub(crate) struct Flusher {
    queue: Mutex<Queue>,
    marked: Mutex<Marked>,
    next: mpsc::UnboundedSender<()>,
    /// How long the syncs took.
    pub(super) times: Times,
}

struct Marked {
    file: MarkFile,
    /// How often the log was cut back.
    cuts: u64,
}

impl Flusher {
    /// `log` is shared with the log store. A task starts every fsync after the first one, because the worker that
    /// reports the end of an fsync must not wait for the log.
    pub(super) fn start(log: &Arc<Mutex<Box<dyn Wal>>>, file: MarkFile) -> Arc<Self> {
        let (next, mut wake) = mpsc::unbounded_channel();
        let marked = Mutex::new(Marked { file, cuts: 0 });
        let flusher = Arc::new(Self { queue: Mutex::default(), marked, next, times: Times::default() });
        let (log, weak) = (Arc::downgrade(log), Arc::downgrade(&flusher));
        spawn(async move {
            while wake.recv().await.is_some() {
                let (Some(log), Some(flusher)) = (log.upgrade(), weak.upgrade()) else { break };
                flusher.flush(&mut **log.lock());
            }
        });
        flusher
    }

    /// Reports to `waiting` when everything that was written to `log` so far is on disk.
    pub(crate) fn sync(self: &Arc<Self>, log: &mut dyn Wal, waiting: Waiting) {
        let idle = {
            let mut queue = self.queue.lock();
            queue.waiting.push(waiting);
            !queue.in_flight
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
        let waiting = std::mem::take(&mut queue.waiting);
        if let Some(failed) = &queue.failed {
            let result = Err(io::Error::other(failed.clone()));
            drop(queue);
            return waiting.into_iter().for_each(|waiting| waiting.complete(copy(&result)));
        }
        if waiting.is_empty() || queue.in_flight {
            queue.waiting = waiting;
            return;
        }
        queue.in_flight = true;
        drop(queue);
        let state = log.state();
        let durable = Mark { last: state.last, vote: state.vote };
        let cuts = self.marked.lock().cuts;
        let synced = Synced { waiting, durable, cuts, began: histogram::now(), flusher: Arc::clone(self) };
        if let Err(error) = log.sync(synced) {
            self.sync_ended(Err(error));
        }
    }

    /// Notes what the log has now. This comes before any caller is told.
    fn note(&self, durable: Mark, cuts: u64) -> io::Result<()> {
        failpoint!("log::mark::before")?;
        let mut marked = self.marked.lock();
        let known = marked.file.get();
        // If the log was cut back during this fsync, what it had then says nothing about what it must have.
        let last = if cuts == marked.cuts { durable.last } else { known.last };
        let mark = Mark { last, vote: durable.vote };
        if mark.vote == known.vote { marked.file.set(mark) } else { marked.file.set_durably(mark) }?;
        failpoint!("log::mark::after")
    }

    /// Call this before the log is cut back to `last`. From then on the log need not have more than that.
    pub(super) fn cut_back(&self, last: Option<StoredLogId>) -> io::Result<()> {
        let mut marked = self.marked.lock();
        marked.cuts += 1;
        let known = marked.file.get();
        marked.file.set_durably(Mark { last: known.last.min(last), ..known })
    }

    fn sync_ended(&self, result: io::Result<()>) {
        let mut queue = self.queue.lock();
        queue.in_flight = false;
        if let Err(error) = result {
            tracing::error!(%error, "failed to sync the log; stopping this node");
            queue.failed.get_or_insert_with(|| format!("an earlier fsync of the log failed: {error}"));
        }
        if !queue.waiting.is_empty() {
            // The receiver ends only with the log store.
            let _ = self.next.send(());
        }
    }
}
