//! The order of commands that a client sends without waiting for the answers.
//!
//! Redis carries them out one after the other. Here each would then wait alone until a majority has it on disk. So
//! commands about different keys are under way together, and share entries of the log. Nobody can tell the difference:
//!
//! - They are answered in their order, and what they submit at first enters the log in their order. So when something
//!   breaks in the middle, none of them was carried out without those before it.
//! - A command about a key of one that is under way begins after it.
//! - All else that a command does has to wait for its [`Turn`], for example a read. No later command begins before
//!   that.
//!
//! There is one exception. A command submits what follows from its first look at a lock. If another client changes that
//! lock in the same moment, the command looks again at its turn, and later ones may have been carried out by then.

use std::collections::{HashSet, VecDeque};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Poll;

use bytes::Bytes;
use futures_util::future::{MaybeDone, maybe_done};

/// The most commands of a connection that are under way together.
const PIPELINE_DEPTH_MAX: usize = 64;

/// Commands of one connection that are under way together. `F` carries out one of them.
pub(super) struct Pipeline<F: Future> {
    /// In their order. Only the first one is polled, after each was polled once when it began.
    in_flight: VecDeque<Pin<Box<MaybeDone<F>>>>,
    keys: HashSet<Bytes>,
    started_count: usize,
    turns: Arc<TurnState>,
}

#[derive(Default)]
struct TurnState {
    completed_count: AtomicUsize,
    /// A command does something that later ones must not overtake.
    has_barrier: AtomicBool,
}

/// The turn of a command. It comes once all commands before it are answered.
pub(super) struct Turn(Option<(usize, Arc<TurnState>)>);

impl Turn {
    /// The turn of a command that is under way alone.
    pub(super) const IMMEDIATE: Self = Self(None);

    pub(super) fn is_alone(&self) -> bool {
        self.0.is_none()
    }

    /// Waits for the turn. From now on no later command begins before this one is answered.
    pub(super) async fn wait(&self) {
        let Some((position, turns)) = &self.0 else { return };
        turns.has_barrier.store(true, Ordering::Relaxed);
        // This needs no waker: the command is polled again when it is the first one.
        let is_first = || turns.completed_count.load(Ordering::Relaxed) == *position;
        poll_fn(|_| if is_first() { Poll::Ready(()) } else { Poll::Pending }).await;
    }
}

impl<F: Future> Default for Pipeline<F> {
    fn default() -> Self {
        Self { in_flight: VecDeque::new(), keys: HashSet::new(), started_count: 0, turns: Arc::default() }
    }
}

impl<F: Future> Pipeline<F> {
    /// Whether a command about these keys may begin now.
    pub(super) fn can_admit(&self, keys: &[Bytes]) -> bool {
        self.started_count < PIPELINE_DEPTH_MAX
            && !self.turns.has_barrier.load(Ordering::Relaxed)
            && !keys.iter().any(|key| self.keys.contains(key))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// The turn of the command that begins next.
    pub(super) fn next_turn(&self) -> Turn {
        Turn(Some((self.started_count, Arc::clone(&self.turns))))
    }

    /// Begins a command about these keys: it submits what it can before it waits for anything.
    pub(super) async fn start(&mut self, keys: Vec<Bytes>, command: F) {
        self.started_count += 1;
        self.keys.extend(keys);
        let mut command = Box::pin(maybe_done(command));
        poll_fn(|context| {
            let _poll = command.as_mut().poll(context);
            Poll::Ready(())
        })
        .await;
        self.in_flight.push_back(command);
    }

    /// The answer to the first command that has none yet. None: all are answered. It is safe to drop the future.
    pub(super) async fn next(&mut self) -> Option<F::Output> {
        let first = self.in_flight.front_mut()?;
        first.as_mut().await;
        let output = first.as_mut().take_output();
        self.in_flight.pop_front();
        self.turns.completed_count.fetch_add(1, Ordering::Relaxed);
        output
    }
}

impl<F: Future> Drop for Pipeline<F> {
    fn drop(&mut self) {
        // The leader leaves out commands that nobody waits for any more. It must not leave out one, and take a later
        // one.
        while self.in_flight.pop_back().is_some() {}
    }
}

#[cfg(test)]
#[path = "pipeline_tests.rs"]
mod tests;
