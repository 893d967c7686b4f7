//! Ordering of pipelined commands.
//!
//! Redis executes pipelined commands sequentially. Here, each would then wait separately for a quorum to persist it.
//! Commands on different keys therefore run concurrently and share log entries. The difference is not observable:
//!
//! - Replies are sent in order, and the commands' initial submissions enter the log in order. If the pipeline fails
//!   partway, no command except a release was applied without those before it.
//! - A command that shares a key with one in flight starts after that one completes.
//! - Any other work, such as a read, waits for the command's [`Turn`]. No later command starts in the meantime.
//!
//! There is one exception. A command's initial submission is based on its first read of a lock. If another client
//! changes that lock concurrently, the command re-reads it at its turn, and later commands may have been applied by
//! then.

use std::collections::{HashSet, VecDeque};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{MaybeDone, maybe_done, poll_immediate};
use leasehold_consensus::clock::{deadline_after, time_until};
use tokio::task::coop::unconstrained;
use tokio::time::Instant;

/// Maximum number of concurrent commands per connection.
const PIPELINE_DEPTH_MAX: usize = 64;
const _: () = assert!(PIPELINE_DEPTH_MAX <= u64::BITS as usize, "each command needs a bit in `barriers`");
/// Commands that have not been polled for this long may have to be resent. If this were below the consensus crate's
/// `RETRY_INTERVAL`, a command could still be pausing while a later one is resent.
const RESUME_INTERVAL: Duration = Duration::from_millis(100);

/// The in-flight commands of one connection. `F` is the future that executes one command.
pub(super) struct Pipeline<F: Future> {
    /// The started commands, in request order. Each is polled once when it starts, and after that only when it is at
    /// the front, or by `resume`.
    in_flight: VecDeque<Pin<Box<MaybeDone<F>>>>,
    keys: HashSet<Bytes>,
    started_count: usize,
    turn_state: Arc<TurnState>,
    /// When `resume` is due. `None` until a command is awaited.
    resume_at: Option<Instant>,
}

#[derive(Default)]
struct TurnState {
    completed_count: AtomicUsize,
    /// One bit for the position of each command that has called `Turn::wait`. No later command is then admitted or
    /// resumed, so none can overtake it.
    barriers: AtomicU64,
}

/// A command's position in the pipeline. Its turn starts once all earlier commands have completed.
pub(super) struct Turn(Option<(usize, Arc<TurnState>)>);

impl Turn {
    /// The turn of a command that runs alone, and so never waits.
    pub(super) const IMMEDIATE: Self = Self(None);

    pub(super) fn is_immediate(&self) -> bool {
        self.0.is_none()
    }

    /// Waits until all earlier commands have completed. No further command starts until this one completes.
    pub(super) async fn wait(&self) {
        let Some((position, turns)) = &self.0 else { return };
        turns.barriers.fetch_or(1 << position, Ordering::Relaxed);
        // No waker is needed, because the command is polled again when it reaches the front.
        let is_first = || turns.completed_count.load(Ordering::Relaxed) == *position;
        poll_fn(|_| if is_first() { Poll::Ready(()) } else { Poll::Pending }).await;
    }
}

impl<F: Future> Default for Pipeline<F> {
    fn default() -> Self {
        let (in_flight, keys, turn_state) = Default::default();
        Self { in_flight, keys, started_count: 0, turn_state, resume_at: None }
    }
}

impl<F: Future> Pipeline<F> {
    /// Returns whether a command on these keys may start now.
    pub(super) fn can_admit(&self, keys: &[Bytes]) -> bool {
        self.started_count < PIPELINE_DEPTH_MAX
            && self.turn_state.barriers.load(Ordering::Relaxed) == 0
            && !keys.iter().any(|key| self.keys.contains(key))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Returns the turn for the next command to be started.
    pub(super) fn next_turn(&self) -> Turn {
        Turn(Some((self.started_count, Arc::clone(&self.turn_state))))
    }

    /// Starts a command on these keys and polls it once, so that its initial submission happens in order.
    pub(super) async fn start(&mut self, keys: Vec<Bytes>, command: F) {
        self.started_count += 1;
        self.keys.extend(keys);
        let mut command = Box::pin(maybe_done(command));
        poll_immediate(command.as_mut()).await;
        self.in_flight.push_back(command);
    }

    /// Waits for the output of the oldest command, or returns `None` if the pipeline is empty. This method is cancel
    /// safe.
    pub(super) async fn next(&mut self) -> Option<F::Output> {
        let first = self.in_flight.front_mut()?;
        let resume_at = *self.resume_at.get_or_insert_with(|| deadline_after(RESUME_INTERVAL));
        first.as_mut().await;
        let output = first.as_mut().take_output();
        self.in_flight.pop_front();
        self.turn_state.completed_count.fetch_add(1, Ordering::Relaxed);
        if time_until(resume_at).is_zero() {
            self.resume().await;
        }
        output
    }

    /// Polls the commands once, in order, up to the first barrier. Never yields.
    ///
    /// After a failover, the oldest command has found the new leader, and this resends the others together. One by one,
    /// they could take longer than their timeouts.
    async fn resume(&mut self) {
        let TurnState { completed_count, barriers } = &*self.turn_state;
        for (position, command) in (completed_count.load(Ordering::Relaxed)..).zip(&mut self.in_flight) {
            poll_immediate(unconstrained(command.as_mut())).await;
            if barriers.load(Ordering::Relaxed) & (1 << position) != 0 {
                break;
            }
        }
        self.resume_at = None;
    }
}

impl<F: Future> Drop for Pipeline<F> {
    fn drop(&mut self) {
        // The leader skips commands whose futures were dropped. Drop in reverse order, so that it cannot skip one
        // command and still apply a later one. A `Release` is not skipped: it frees only what the client gave up.
        while self.in_flight.pop_back().is_some() {}
    }
}

#[cfg(test)]
#[path = "pipeline_tests.rs"]
mod tests;
