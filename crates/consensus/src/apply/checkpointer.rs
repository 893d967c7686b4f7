//! Writes changed rows of the state to the checkpoint.
//!
//! Checkpoints are written every few hundred ms, or less often if they would use too much CPU. A row that changes many
//! times between two checkpoints is written once, and a row that is inserted and deleted between them is not written at
//! all. Under load, less frequent checkpoints therefore save a lot of work.
//!
//! The interval is bounded for two reasons: a restart must replay the log from the last checkpoint, and rows are
//! encoded while the state is locked.
//!
//! The store buffers small checkpoints until more follow, which can take arbitrarily long on a quiet node. The
//! checkpointer therefore flushes the store within [`FLUSH_DELAY_MAX`] of a change.
//!
//! When many requests have random ids, their rows are expensive to write, so changes go to an in-memory backlog
//! instead. See [`super::deferral`].

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use leasehold_failpoints::failpoint;
use leasehold_state_machine::storage::{Checkpoint, SnapshotError, SnapshotFile};
use leasehold_state_machine::{Changes, HEADER_KEY, StateMachine};
use parking_lot::RwLockWriteGuard;
use tokio::sync::{Mutex, MutexGuard};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::apply::deferral::{self, DeferralPolicy, DeferralStats};
use crate::apply::published::PublishedState;
use crate::apply::snapshots::SnapshotStore;
use crate::apply::throttle::{CheckpointRate, UNTHROTTLED_ROWS_MAX};
use crate::options::DeferralThresholds;
use crate::storage::descriptors::{retry_while_exhausted, to_io_error};
use crate::types::runtime::{spawn, spawn_blocking};

/// The pause after a checkpoint, as a multiple of its duration. Limits checkpointing to 5 % of a core.
const PAUSE_FACTOR: u32 = 19;
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// Number of changed rows that ends the pause early.
const PAUSE_CHANGED_ROWS_MAX: usize = 20_000;
/// Maximum time from a change to the flush that makes it durable, unless checkpoints are deferred or further apart.
const FLUSH_DELAY_MAX: Duration = Duration::from_secs(5);

fn pause_duration(elapsed: Duration) -> Duration {
    (PAUSE_FACTOR * elapsed).min(PAUSE_MAX)
}

/// Returns whether `changes` insert or update a row other than the header. Every grant, renewal and release does.
///
/// An idle node only advances the log time in the header and deletes expired records. Flushing those changes would
/// multiply its checkpoint writes.
fn needs_flush(changes: &Changes) -> bool {
    changes.rows.iter().any(|row| row.value.is_some() && row.key != HEADER_KEY)
}

fn lock_consistent_state(published: &PublishedState) -> io::Result<RwLockWriteGuard<'_, StateMachine>> {
    let state = published.state.write();
    if !state.is_consistent() {
        return Err(io::Error::other("an entry was only partly applied, so the state must not be saved"));
    }
    Ok(state)
}

/// Owns the checkpoint. Changed rows are collected and written under a single lock, so they reach the disk in order.
pub(crate) struct Checkpointer {
    published: Arc<PublishedState>,
    checkpoint: Checkpoint,
    snapshots: Arc<SnapshotStore>,
    /// Locked while rows are collected and written, and while a snapshot replaces the state.
    ///
    /// True if collected rows could not be written. The checkpoint is then incomplete and must not be extended.
    poisoned: Mutex<bool>,
    /// The measured write rate, which throttles the applier so that it does not outpace checkpointing.
    pub(crate) write_rate: CheckpointRate,
    deferral_policy: Arc<DeferralPolicy>,
    deferred_checkpoints: AtomicU64,
    backlog_flushes: AtomicU64,
    /// Whether changes for which [`needs_flush`] is true have been written since the last periodic flush.
    is_flush_pending: AtomicBool,
    /// Whether [`Self::run`] has been called.
    is_running: AtomicBool,
}

impl Checkpointer {
    pub(crate) fn new(
        published: Arc<PublishedState>,
        checkpoint: Checkpoint,
        snapshots: Arc<SnapshotStore>,
        thresholds: DeferralThresholds,
    ) -> Arc<Self> {
        let deferral_policy = Arc::new(DeferralPolicy::new(thresholds, published.clock.monotonic()));
        let (poisoned, write_rate, deferred_checkpoints, backlog_flushes, is_flush_pending, is_running) =
            Default::default();
        Arc::new(Self {
            published,
            checkpoint,
            snapshots,
            poisoned,
            write_rate,
            deferral_policy,
            deferred_checkpoints,
            backlog_flushes,
            is_flush_pending,
            is_running,
        })
    }

    /// Writes a checkpoint every `interval` (less often under load) until `stop` is cancelled.
    ///
    /// Calls `on_fatal` if a write fails: a snapshot built from the incomplete checkpoint would be wrong, and the log
    /// would then be purged up to it.
    pub(crate) fn run(
        self: &Arc<Self>,
        interval: Duration,
        stop: CancellationToken,
        on_fatal: impl FnOnce(String) + Send + 'static,
    ) -> JoinHandle<()> {
        self.is_running.store(true, Ordering::Relaxed);
        let this = Arc::clone(self);
        spawn(async move {
            let (mut written, mut pause_until) = (None, Duration::ZERO);
            let mut flushed_at = None;
            while stop.run_until_cancelled(tokio::time::sleep(interval)).await.is_some() {
                match this.flush_backlog_if_due().await {
                    Ok(true) => written = None,
                    Ok(false) => {}
                    Err(error) => return on_fatal(format!("failed to write the checkpoint: {error}")),
                }
                let applied = this.published.applied_index();
                let started_at = this.published.clock.monotonic();
                let has_many_changes = || this.published.state.read().changed_row_count() >= PAUSE_CHANGED_ROWS_MAX;
                if written != Some(applied) && (started_at >= pause_until || has_many_changes()) {
                    match this.checkpoint_now().await {
                        Ok(()) => written = Some(applied),
                        Err(error) => return on_fatal(format!("failed to write the checkpoint: {error}")),
                    }
                    if this.checkpoint.is_backlog_full() {
                        this.snapshots.build_request.notify_one();
                    }
                    let end = this.published.clock.monotonic();
                    pause_until = end + pause_duration(end.saturating_sub(started_at));
                }
                if let Err(error) = this.flush_if_due(&mut flushed_at, interval).await {
                    return on_fatal(format!("failed to write the checkpoint: {error}"));
                }
            }
        })
    }

    /// Flushes pending changes, and records the time in `flushed_at`. Must be called every `interval`.
    ///
    /// Flushes are as far apart as [`FLUSH_DELAY_MAX`] allows, because their fsyncs compete with those of the log.
    pub(super) async fn flush_if_due(&self, flushed_at: &mut Option<Duration>, interval: Duration) -> io::Result<()> {
        let now = self.published.clock.monotonic();
        // Allow one interval until the next call, and one for the writes.
        let can_wait = flushed_at.is_some_and(|at| now + 2 * interval < at + FLUSH_DELAY_MAX);
        if can_wait || !self.is_flush_pending.load(Ordering::Relaxed) {
            return Ok(());
        }
        let mut poisoned = self.lock_unless_poisoned().await?;
        // A failed flush loses the buffered rows.
        *poisoned = true;
        self.flush().await?;
        self.is_flush_pending.store(false, Ordering::Relaxed);
        *flushed_at = Some(now);
        *poisoned = false;
        Ok(())
    }

    async fn flush(&self) -> io::Result<()> {
        let checkpoint = self.checkpoint.clone();
        spawn_blocking(move || checkpoint.flush()).await.map_err(io::Error::other)?.map_err(io::Error::other)
    }

    /// Bounds the changed rows in memory while openraft replays the log at startup, which precedes [`Self::run`].
    pub(crate) async fn checkpoint_during_replay(&self, changed_rows: usize) -> io::Result<()> {
        if changed_rows >= UNTHROTTLED_ROWS_MAX && !self.is_running.load(Ordering::Relaxed) {
            self.checkpoint_now().await?;
        }
        Ok(())
    }

    async fn lock_unless_poisoned(&self) -> io::Result<MutexGuard<'_, bool>> {
        let poisoned = self.poisoned.lock().await;
        if *poisoned { Err(io::Error::other("an earlier checkpoint failed")) } else { Ok(poisoned) }
    }

    /// Writes the changes since the last checkpoint, or appends them to the backlog.
    pub(crate) async fn checkpoint_now(&self) -> io::Result<()> {
        let mut poisoned = self.lock_unless_poisoned().await?;
        // The collected rows exist nowhere else until they are written, so a failure or a cancellation must leave the
        // checkpoint poisoned.
        *poisoned = true;
        let started_at = self.published.clock.monotonic();
        let (published, checkpoint) = (Arc::clone(&self.published), self.checkpoint.clone());
        let deferral = Arc::clone(&self.deferral_policy);
        let write = move || -> io::Result<(usize, bool)> {
            failpoint!("checkpoint::take::before")?;
            // Sort the rows in a separate step, after the state lock is released.
            let taken = lock_consistent_state(&published)?.take_unsorted_changes();
            let changes = taken.into_changes();
            failpoint!("checkpoint::take::after")?;
            let (rows, should_flush) = (changes.rows.len(), needs_flush(&changes));
            if deferral.should_defer(changes.lone_request_row_count(), started_at) {
                checkpoint.defer_write(changes);
            } else {
                checkpoint.write(changes).map_err(io::Error::other)?;
            }
            Ok((rows, should_flush))
        };
        let (rows, should_flush) = spawn_blocking(write).await.map_err(io::Error::other)??;
        if self.checkpoint.has_backlog() {
            self.deferred_checkpoints.fetch_add(1, Ordering::Relaxed);
            failpoint!("checkpoint::defer::after")?;
        } else {
            self.is_flush_pending.fetch_or(should_flush, Ordering::Relaxed);
            failpoint!("checkpoint::direct::after")?;
        }
        self.write_rate.record(rows, self.published.clock.monotonic().saturating_sub(started_at));
        *poisoned = false;
        Ok(())
    }

    /// Writes the backlog to the checkpoint once the load has subsided. Returns whether the checkpoint caught up.
    async fn flush_backlog_if_due(&self) -> io::Result<bool> {
        let now = self.published.clock.monotonic();
        if !self.deferral_policy.is_flush_due(now) || !self.checkpoint.has_backlog() || self.checkpoint.is_pinned() {
            return Ok(false);
        }
        let mut poisoned = self.lock_unless_poisoned().await?;
        *poisoned = true;
        let checkpoint = self.checkpoint.clone();
        let caught_up = match spawn_blocking(move || checkpoint.flush_backlog()).await.map_err(io::Error::other)? {
            Ok(()) => true,
            Err(error @ SnapshotError::Corrupt { .. }) => {
                tracing::error!(%error, "cannot update the checkpoint from a corrupt snapshot: writing a new snapshot");
                self.deferral_policy.postpone_flush(now);
                self.snapshots.build_request.notify_one();
                false
            }
            Err(error) => return Err(io::Error::other(error)),
        };
        self.backlog_flushes.fetch_add(caught_up.into(), Ordering::Relaxed);
        *poisoned = false;
        Ok(caught_up)
    }

    /// Writes a snapshot of the in-memory state, and restarts the checkpoint's backlog on top of it. This blocks all
    /// access to the state, so it is used only when the previous snapshot is corrupt. The call can be retried after a
    /// `SnapshotError`.
    pub(crate) async fn snapshot_from_memory(&self, dir: PathBuf) -> io::Result<Result<SnapshotFile, SnapshotError>> {
        let mut poisoned = self.lock_unless_poisoned().await?;
        *poisoned = true;
        let (published, checkpoint) = (Arc::clone(&self.published), self.checkpoint.clone());
        let write = move || -> io::Result<Result<SnapshotFile, SnapshotError>> {
            let mut state = lock_consistent_state(&published)?;
            let written = SnapshotFile::write_from_state(&dir, &mut state);
            let rebased = written.and_then(|file| checkpoint.defer_install(&file).map(|()| file));
            // The snapshot already contains the changes since the last checkpoint, so discard them.
            Ok(rebased.inspect(|_| drop(state.take_unsorted_changes())))
        };
        let written = spawn_blocking(write).await.map_err(io::Error::other)??;
        *poisoned = false;
        Ok(written)
    }

    /// Loads a snapshot and replaces the checkpoint with it. Calls `swap` with the loaded state before another
    /// checkpoint can be written.
    pub(crate) async fn install_snapshot(&self, file: SnapshotFile, swap: impl FnOnce(StateMachine)) -> io::Result<()> {
        let mut poisoned = self.poisoned.lock().await;
        *poisoned = true;
        let (checkpoint, thresholds) = (self.checkpoint.clone(), self.deferral_policy.thresholds);
        let work = move || -> io::Result<StateMachine> {
            failpoint!("install::load::before")?;
            let state = retry_while_exhausted(|| file.load().map_err(to_io_error))?;
            failpoint!("install::load::after")?;
            retry_while_exhausted(|| deferral::install_snapshot(&checkpoint, &file, thresholds).map_err(to_io_error))?;
            failpoint!("install::checkpoint::after")?;
            Ok(state)
        };
        swap(spawn_blocking(work).await.map_err(io::Error::other)??);
        self.deferral_policy.postpone_flush(self.published.clock.monotonic());
        *poisoned = false;
        Ok(())
    }

    /// Writes a final checkpoint and flushes it to disk.
    pub(crate) async fn write_final_checkpoint(&self) -> io::Result<()> {
        self.checkpoint_now().await?;
        self.flush().await
    }

    pub(crate) fn deferral_stats(&self) -> DeferralStats {
        DeferralStats {
            is_deferring: self.checkpoint.has_backlog(),
            deferred_checkpoints: self.deferred_checkpoints.load(Ordering::Relaxed),
            backlog_flushes: self.backlog_flushes.load(Ordering::Relaxed),
        }
    }

    pub(crate) fn checkpoint(&self) -> &Checkpoint {
        &self.checkpoint
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_is_proportional_to_checkpoint_duration_up_to_max() {
        let ms = Duration::from_millis;
        assert_eq!(pause_duration(ms(0)), ms(0));
        assert_eq!(pause_duration(ms(10)), ms(190));
        assert_eq!(pause_duration(ms(1_000)), PAUSE_MAX);
    }
}
