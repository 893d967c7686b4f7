//! The timer that ends each step of the statistics.

use std::sync::Arc;

use leasehold_consensus::runtime;
use tokio_util::sync::CancellationToken;

use crate::calls::CallHandler;

impl CallHandler {
    /// Ends each step of the trends and of `top` when it is due, until `stop` is canceled.
    pub(in crate::calls) fn spawn_step_timer(self: &Arc<Self>, stop: CancellationToken) {
        let calls = Arc::downgrade(self);
        runtime::spawn(async move {
            while let Some(duration) = calls.upgrade().map(|calls| calls.trends.lock().step_duration())
                && stop.run_until_cancelled(tokio::time::sleep(duration)).await.is_some()
                && let Some(calls) = calls.upgrade()
            {
                let now = calls.current_reading();
                calls.activity.lock().end_step(now.monotonic);
                calls.trends.lock().end_step(now);
                calls.end_latency_step();
                calls.drop_untracked_failed_tries();
            }
        });
    }
}
