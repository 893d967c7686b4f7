//! Recognizes commands that lose nothing by a short delay. `apply` does not use this.

use super::claim::wanted;
use super::state::StateMachine;
use crate::{Hold, Operation, RequestView, Wait};

impl StateMachine {
    /// Whether this operation waits for a lock that must go to another waiter first.
    #[must_use]
    pub fn only_queues(&self, operation: &Operation) -> bool {
        let (Operation::Acquire(acquire) | Operation::Hold(Hold { acquire, token: None })) = operation else {
            return false;
        };
        let has_waiters = |key| self.tables.locks().get(key).is_some_and(|lock| lock.waiter_count() > 0);
        acquire.wait != Wait::Try
            && match self.request(acquire.request) {
                RequestView::Unknown => wanted(acquire).iter().any(|wanted| has_waiters(&wanted.lock)),
                RequestView::Waiting { .. } => self.ahead_of(acquire.request) > Some(0),
                RequestView::Granted { .. } | RequestView::Ended { .. } => false,
            }
    }
}
