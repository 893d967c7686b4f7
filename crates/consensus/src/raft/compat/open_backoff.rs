//! Backs off between attempts to open an append stream.
//!
//! openraft's backoff delays only the requests on an open stream, so it would dial a dead peer thousands of times a
//! second. Heartbeats do not back off: openraft abandons each one after one interval, so a delayed heartbeat would never
//! reach the peer.
//!
//! Tested below. Remove this file when openraft applies `NetBackoff` before it calls `stream_append`.

use std::time::Duration;

const BACKOFF_INITIAL: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(160);

/// Returns the delays after consecutive failures. The sequence never ends.
pub(crate) fn delays() -> impl Iterator<Item = Duration> {
    std::iter::successors(Some(BACKOFF_INITIAL), |delay| Some(next_delay(*delay)))
}

fn next_delay(delay: Duration) -> Duration {
    (delay * 2).min(BACKOFF_MAX)
}

/// The delay before the next attempt. `None` unless the last attempt failed.
#[derive(Default)]
pub(crate) struct ReconnectBackoff(Option<Duration>);

impl ReconnectBackoff {
    pub(crate) async fn wait(&self) {
        if let Some(delay) = self.0 {
            tokio::time::sleep(delay).await;
        }
    }

    pub(crate) fn record(&mut self, opened: bool) {
        self.0 = (!opened).then(|| self.0.map_or(BACKOFF_INITIAL, next_delay));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::histogram::now;

    #[tokio::test(start_paused = true)]
    async fn delay_doubles_up_to_limit_and_resets_after_success() {
        let mut backoff = ReconnectBackoff::default();
        for (opened, delay_ms) in [(false, 20), (false, 40), (false, 80), (false, 160), (false, 160), (true, 0)] {
            backoff.record(opened);
            let start = now();
            backoff.wait().await;
            assert_eq!(start.elapsed(), Duration::from_millis(delay_ms));
        }
    }
}
