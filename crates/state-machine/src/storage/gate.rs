//! Access to the checkpoint: by any number of holds, or by one writer.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// With so many changed rows since the last checkpoint, a hold slows down the appliers. The rows are kept in memory,
/// and the next checkpoint has to write all of them.
pub const PIN_CHANGED_ROWS_MAX: usize = 100_000;
/// When a checkpoint has waited so long for a hold, in ms, the hold slows down the appliers.
pub const PIN_MS_MAX: u64 = 10_000;

/// A condition for writers and holds. It guards no data of its own, because sled does that.
#[derive(Debug, Default)]
pub(super) struct Gate {
    state: Mutex<GateState>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct GateState {
    pins: usize,
    writing: bool,
    /// A writer has waited for longer than [`PIN_MS_MAX`].
    writer_overdue: bool,
}

impl Gate {
    /// Enters as a hold: waits for a writer at work, never for other holds. Pair with [`Self::release`].
    pub(super) fn pin(&self) {
        let state = self.state();
        let mut state = self.changed.wait_while(state, |state| state.writing).unwrap_or_else(PoisonError::into_inner);
        state.pins += 1;
    }

    /// Ends a hold.
    pub(super) fn unpin(&self) {
        let mut state = self.state();
        assert!(state.pins > 0, "a hold is released once");
        state.pins -= 1;
        if state.pins == 0 {
            state.writer_overdue = false;
        }
        self.changed.notify_all();
    }

    /// Enters as the writer: waits for holds and for another writer.
    pub(super) fn write(&self) -> GateWriteGuard<'_> {
        let is_blocked = |state: &mut GateState| state.writing || state.pins > 0;
        let (mut state, timeout) = self
            .changed
            .wait_timeout_while(self.state(), Duration::from_millis(PIN_MS_MAX), is_blocked)
            .unwrap_or_else(PoisonError::into_inner);
        if timeout.timed_out() {
            state.writer_overdue = state.pins > 0;
            state = self.changed.wait_while(state, is_blocked).unwrap_or_else(PoisonError::into_inner);
        }
        state.writing = true;
        GateWriteGuard { gate: self }
    }

    /// Whether there is a hold.
    pub(super) fn is_pinned(&self) -> bool {
        self.state().pins > 0
    }

    /// Whether there is a hold that exceeds one of its two bounds.
    pub(super) fn is_pin_limit_exceeded(&self, changed_rows: usize) -> bool {
        let state = self.state();
        state.pins > 0 && (state.writer_overdue || changed_rows > PIN_CHANGED_ROWS_MAX)
    }

    /// Waits until there is no hold. False if that took longer than `timeout`.
    pub(super) fn wait_until_unpinned(&self, timeout: Duration) -> bool {
        let (state, _) = self
            .changed
            .wait_timeout_while(self.state(), timeout, |state| state.pins > 0)
            .unwrap_or_else(PoisonError::into_inner);
        state.pins == 0
    }

    fn state(&self) -> MutexGuard<'_, GateState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The one writer, until dropped.
#[derive(Debug)]
pub(super) struct GateWriteGuard<'a> {
    gate: &'a Gate,
}

impl Drop for GateWriteGuard<'_> {
    fn drop(&mut self) {
        self.gate.state().writing = false;
        self.gate.changed.notify_all();
    }
}
