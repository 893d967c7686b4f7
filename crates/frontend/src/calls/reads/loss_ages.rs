//! Reports the age of a loss in real time.
//!
//! The state measures it in log time, which stands still while no deadline is pending (M46). On an idle cluster, a lock
//! would therefore have been "released 1 min ago" for ever.

use leasehold_proto::v1;
use leasehold_state_machine::{LogTime, StateMachine};

use super::ReadCalls;
use crate::calls::context::{applied_index, state_lag_ms};
use crate::error::CallResult;

/// The point in the log at which a view was taken.
#[derive(Clone, Copy)]
pub(super) struct ReadPosition {
    index: u64,
    /// The log time that the view's durations are relative to.
    time: LogTime,
}

impl ReadPosition {
    pub(super) fn new(state: &StateMachine, clock: Option<LogTime>) -> Self {
        Self { index: applied_index(state), time: state.now().plus_ms(state_lag_ms(state, clock)) }
    }
}

impl ReadCalls {
    /// Adds the time during which log time stood still, as far as this node has observed it.
    pub(super) async fn correct_loss_age(&self, loss: Option<&mut v1::Loss>, read: ReadPosition) -> CallResult<()> {
        let Some(loss) = loss else { return Ok(()) };
        self.wait_for_events(read.index).await?;
        let lost_at = LogTime(read.time.0.saturating_sub(loss.ago_ms));
        // Log time never runs ahead of real time, so it remains a lower bound if the wall clock was set back.
        loss.ago_ms = loss.ago_ms.max(self.event_bus.event_age_ms(lost_at));
        Ok(())
    }
}
