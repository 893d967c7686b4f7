//! Detects pauses of this process. A timeout that falls into a pause is no evidence about the nodes.

use std::time::Duration;

use crate::clock::{Clock, Moment};
use crate::runtime::with_timeout;
use crate::selection::constants::{PAUSE, PAUSES_MAX, TRY_LOCK};

/// The pauses of one call.
#[derive(Debug, Default)]
pub(crate) struct Pauses {
    count: u32,
}

impl Pauses {
    /// Returns whether a step that should have ended by `due_at` has ended much later, so that the call gets more time.
    pub(crate) fn has_overrun(&mut self, clock: &Clock, due_at: Moment) -> bool {
        let has_overrun = self.count < PAUSES_MAX && clock.now() > due_at.after(PAUSE);
        self.count += u32::from(has_overrun);
        has_overrun
    }
}

/// Like `with_timeout`, but gives the future more time if the timeout falls into a pause.
pub(crate) async fn with_timeout_unless_paused<F: Future>(
    clock: &Clock,
    mut timeout: Duration,
    future: F,
) -> Option<F::Output> {
    let (mut future, mut pauses) = (std::pin::pin!(future), Pauses::default());
    loop {
        let due_at = clock.now().after(timeout);
        let output = with_timeout(timeout, &mut future).await;
        if output.is_some() || !pauses.has_overrun(clock, due_at) {
            return output;
        }
        timeout = timeout.min(TRY_LOCK);
    }
}
