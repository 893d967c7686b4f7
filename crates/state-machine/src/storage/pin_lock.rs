//! A readers-writer lock for the checkpoint. Any number of readers, such as snapshot builds, can pin the checkpoint, or
//! one writer can update it.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Number of rows changed since the last checkpoint above which a pin throttles the applier. These rows stay in memory,
/// and the next checkpoint has to write all of them.
pub const PIN_CHANGED_ROWS_MAX: usize = 100_000;
/// How long a checkpoint write may wait for a pin before the applier is throttled, in milliseconds.
pub const PIN_WAIT_MS_MAX: u64 = 10_000;

/// Coordinates writers and pins. It protects no data itself, because sled has its own synchronization.
#[derive(Debug, Default)]
pub(super) struct PinLock {
    state: Mutex<PinLockState>,
    state_changed: Condvar,
}

#[derive(Debug, Default)]
struct PinLockState {
    pin_count: usize,
    has_writer: bool,
    /// Whether a writer has waited longer than [`PIN_WAIT_MS_MAX`].
    writer_overdue: bool,
}

impl PinLock {
    /// Adds a pin. Waits for an active writer, but never for other pins. Must be paired with [`Self::unpin`].
    pub(super) fn pin(&self) {
        let state = self.state();
        let mut state =
            self.state_changed.wait_while(state, |state| state.has_writer).unwrap_or_else(PoisonError::into_inner);
        state.pin_count += 1;
    }

    pub(super) fn unpin(&self) {
        let mut state = self.state();
        assert!(state.pin_count > 0, "unpin without a pin");
        state.pin_count -= 1;
        if state.pin_count == 0 {
            state.writer_overdue = false;
        }
        self.state_changed.notify_all();
    }

    /// Acquires write access, waiting for all pins and any other writer.
    pub(super) fn write(&self) -> PinLockWriteGuard<'_> {
        let is_blocked = |state: &mut PinLockState| state.has_writer || state.pin_count > 0;
        let waited =
            self.state_changed.wait_timeout_while(self.state(), Duration::from_millis(PIN_WAIT_MS_MAX), is_blocked);
        let (mut state, timeout) = waited.unwrap_or_else(PoisonError::into_inner);
        if timeout.timed_out() {
            state.writer_overdue = state.pin_count > 0;
            state = self.state_changed.wait_while(state, is_blocked).unwrap_or_else(PoisonError::into_inner);
        }
        state.has_writer = true;
        PinLockWriteGuard { lock: self }
    }

    pub(super) fn is_pinned(&self) -> bool {
        self.state().pin_count > 0
    }

    /// Returns whether the checkpoint is pinned and either `changed_rows` exceeds `PIN_CHANGED_ROWS_MAX` or a writer
    /// has waited longer than `PIN_WAIT_MS_MAX`.
    pub(super) fn is_pin_limit_exceeded(&self, changed_rows: usize) -> bool {
        let state = self.state();
        state.pin_count > 0 && (state.writer_overdue || changed_rows > PIN_CHANGED_ROWS_MAX)
    }

    /// Waits until there are no pins. Returns false on timeout.
    pub(super) fn wait_until_unpinned(&self, timeout: Duration) -> bool {
        let waited = self.state_changed.wait_timeout_while(self.state(), timeout, |state| state.pin_count > 0);
        let (state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        state.pin_count == 0
    }

    fn state(&self) -> MutexGuard<'_, PinLockState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Exclusive write access, released on drop.
#[derive(Debug)]
pub(super) struct PinLockWriteGuard<'a> {
    lock: &'a PinLock,
}

impl Drop for PinLockWriteGuard<'_> {
    fn drop(&mut self) {
        self.lock.state().has_writer = false;
        self.lock.state_changed.notify_all();
    }
}
