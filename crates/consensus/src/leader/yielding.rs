//! Measures for how long a follower has had no use for a leader that yields (RULES.md, M121).

use std::time::Duration;

use crate::leader::stalls::SAMPLE_INTERVAL;
use crate::raft::progress::StallLimits;

/// Why a leader has stopped defending its lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum YieldReason {
    NoQuorum,
    /// It commits nothing, and its log ends at this index.
    StalledAt(u64),
}

impl YieldReason {
    /// Decodes the fields of an append.
    pub(crate) fn from_append(alone: bool, stalled_at: u64) -> Option<Self> {
        alone.then_some(if stalled_at == 0 { Self::NoQuorum } else { Self::StalledAt(stalled_at) })
    }

    pub(super) fn stalled_index(self) -> Option<u64> {
        match self {
            Self::NoQuorum => None,
            Self::StalledAt(index) => Some(index),
        }
    }
}

/// Runs while the leader yields, and this node has nothing left to receive, store or apply.
#[derive(Debug, Default)]
pub(super) struct IdleTimer {
    term: u64,
    idle_time: Option<Duration>,
    /// `None` while the leader reports a stall.
    time_since_stall: Option<Duration>,
}

impl IdleTimer {
    /// Stalls that follow each other add up. Otherwise a leader could commit just often enough to stay, but too rarely
    /// for any client.
    pub(super) fn sample(&mut self, reason: Option<YieldReason>, is_busy: bool, term: u64, limits: StallLimits) {
        let advance = |time: Option<Duration>| Some(time.map_or(Duration::ZERO, |time| time + SAMPLE_INTERVAL));
        let is_stalled = matches!(reason, Some(YieldReason::StalledAt(_)));
        self.time_since_stall = if is_stalled { None } else { advance(self.time_since_stall) };
        if std::mem::replace(&mut self.term, term) != term {
            self.idle_time = None;
        }
        self.idle_time = match reason {
            _ if is_busy => None,
            Some(_) => advance(self.idle_time),
            None => self.idle_time.filter(|_| self.time_since_stall < Some(limits.failed)),
        };
    }

    pub(super) fn has_expired(&self, limits: StallLimits) -> bool {
        self.idle_time >= Some(limits.report_age)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_time_adds_up_over_stalls_that_follow_each_other() {
        let limits = StallLimits::new(Duration::from_millis(400), Duration::ZERO);
        // Each character is a sample: the leader is stalled, alone or fine, or this node is busy, or has a new leader.
        for (samples, has_expired) in [
            ("ssss", false),
            ("sssss", true),
            ("ssssbs", false),
            ("sss...........ss", true),
            ("sssss...........", true),
            ("sss................ss", false),
            ("sssssn", false),
            ("................aaaaa", true),
            ("................aaaaa.", false),
        ] {
            let mut timer = IdleTimer::default();
            for sample in samples.chars() {
                let reason = YieldReason::from_append("sba".contains(sample), u64::from(sample != 'a'));
                timer.sample(reason, sample == 'b', u64::from(sample == 'n'), limits);
            }
            assert_eq!(timer.has_expired(limits), has_expired, "{samples}");
        }
    }
}
