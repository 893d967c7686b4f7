//! Measures a node's lag in time rather than in entries.
//!
//! An entry count means little, because applying an entry can take anywhere from a microsecond to 40 ms. A node's lag
//! is instead the time since its applied state was last current.

use std::collections::VecDeque;
use std::time::Duration;

/// The maximum lag at which a node is still ready. Beyond it, requests would have to wait for the node to catch up.
pub(crate) const LAG_MAX: Duration = Duration::from_secs(1);

/// Samples of the commit index over the last [`LAG_MAX`], oldest first.
#[derive(Debug, Default)]
pub(crate) struct CommitHistory(VecDeque<(Duration, u64)>);

impl CommitHistory {
    /// Records the commit index at monotonic time `now`.
    pub(crate) fn record(&mut self, now: Duration, committed: u64) {
        while self.0.front().is_some_and(|(at, _)| now.saturating_sub(*at) > LAG_MAX) {
            self.0.pop_front();
        }
        self.0.push_back((now, committed));
    }

    /// Returns the commit index as of [`LAG_MAX`] ago. A node that has not applied it is lagging. Returns `None` if no
    /// leader has reported a commit index yet.
    pub(crate) fn catch_up_index(&self) -> Option<u64> {
        self.0.front().map(|(_, committed)| *committed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn required_index_trails_commit_index_by_lag_limit() {
        let (mut commits, ms) = (CommitHistory::default(), Duration::from_millis);
        assert_eq!(commits.catch_up_index(), None);
        // Initially, the node must have applied everything up to the first sample.
        commits.record(ms(5_000), 1_000_000);
        assert_eq!(commits.catch_up_index(), Some(1_000_000));
        // Under load, the node is allowed to trail the latest entries.
        for step in 1..=30 {
            commits.record(ms(5_000 + 100 * step), 1_000_000 + step);
            assert_eq!(commits.catch_up_index(), Some(1_000_000 + step.saturating_sub(10)), "step {step}");
        }
        // Samples from before an interruption are discarded.
        commits.record(ms(60_000), 1_000_090);
        assert_eq!(commits.catch_up_index(), Some(1_000_090));
    }
}
