//! Identifies commands that can be delayed briefly at no cost. Not used by `apply`.

use super::claim::requested_locks;
use super::state::StateMachine;
use crate::{Hold, Operation, RequestView, Wait};

impl StateMachine {
    /// Returns whether the operation would wait for a lock that must be granted to another waiter first.
    #[must_use]
    pub fn would_queue_behind_waiter(&self, operation: &Operation) -> bool {
        let (Operation::Acquire(acquire) | Operation::Hold(Hold { acquire, token: None, .. })) = operation else {
            return false;
        };
        let has_waiters = |key| self.tables.locks().get(key).is_some_and(|lock| lock.waiter_count() > 0);
        acquire.wait != Wait::Try
            && match self.request_status(acquire.request) {
                RequestView::Unknown => requested_locks(acquire).iter().any(|requested| has_waiters(&requested.lock)),
                RequestView::Waiting { .. } => self.count_waiters_ahead(acquire.request) > Some(0),
                RequestView::Granted { .. } | RequestView::Ended { .. } => false,
            }
    }
}
