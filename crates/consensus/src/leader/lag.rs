//! How far a node lags, by time.
//!
//! A number of entries says little: one entry may take a microsecond to apply, another one 40 ms. So what counts is how
//! long ago a node would have been up to date with what it has now.

use std::collections::VecDeque;
use std::time::Duration;

/// A node whose state is older than this takes no calls. Others would wait for it.
pub(crate) const LAG_MAX: Duration = Duration::from_secs(1);

/// What was committed at some moments of the last [`LAG_MAX`], from the earliest on.
#[derive(Debug, Default)]
pub(crate) struct CommitHistory(VecDeque<(Duration, u64)>);

impl CommitHistory {
    /// Notes the last committed entry of this moment, in monotonic time.
    pub(crate) fn record(&mut self, now: Duration, committed: u64) {
        while self.0.front().is_some_and(|(at, _)| now.saturating_sub(*at) > LAG_MAX) {
            self.0.pop_front();
        }
        self.0.push_back((now, committed));
    }

    /// The last entry that was committed [`LAG_MAX`] ago: a node lags if it lacks this. None: no leader has said yet what
    /// is committed.
    pub(crate) fn required_index(&self) -> Option<u64> {
        self.0.front().map(|(_, committed)| *committed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn required_index_trails_commit_index_by_lag_limit() {
        let (mut commits, ms) = (CommitHistory::default(), Duration::from_millis);
        assert_eq!(commits.required_index(), None);
        // At first it needs all that it hears of.
        commits.record(ms(5_000), 1_000_000);
        assert_eq!(commits.required_index(), Some(1_000_000));
        // Under load it never has the last entries.
        for step in 1..=30 {
            commits.record(ms(5_000 + 100 * step), 1_000_000 + step);
            assert_eq!(commits.required_index(), Some(1_000_000 + step.saturating_sub(10)), "step {step}");
        }
        // What it heard before an interruption says nothing.
        commits.record(ms(60_000), 1_000_090);
        assert_eq!(commits.required_index(), Some(1_000_090));
    }
}
