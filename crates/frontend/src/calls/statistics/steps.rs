//! Divides time into steps. One timer ends a step of every statistic, so that their windows cover the same time.

use std::sync::Arc;

use leasehold_consensus::runtime;
use tokio_util::sync::CancellationToken;

use super::Statistics;

impl Statistics {
    pub(super) fn spawn_step_timer(self: Arc<Self>, stop: CancellationToken) {
        runtime::spawn(stop.run_until_cancelled_owned(async move {
            loop {
                let step_duration = self.trends.lock().step_duration();
                tokio::time::sleep(step_duration).await;
                self.end_step();
            }
        }));
    }

    fn end_step(&self) {
        let now = self.current_reading();
        self.activity.lock().end_step(now.monotonic);
        self.trends.lock().end_step(now);
        self.end_latency_step();
        self.drop_untracked_failed_tries();
    }
}
