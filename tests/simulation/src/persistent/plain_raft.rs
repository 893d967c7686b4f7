//! Checks that Leasehold's rules for failover never make a cluster much worse than plain Raft.

use serde::{Deserialize, Serialize};

use crate::SimOutcome;

/// How long clients waited while the persistent faults were in place.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct ServiceGap {
    /// The step at which the faults began.
    pub(super) start_step: u64,
    /// The longest acquire through a healthy node, including one that was never granted.
    pub(super) longest_wait_ms: u64,
    pub(super) has_resumed: bool,
    /// The leader changes that no fault explains.
    pub(super) unexpected_leader_changes: usize,
    /// How much the step-down rules may add to the longest wait.
    pub(super) rules_cost_ms_max: u64,
}

impl SimOutcome {
    /// Returns false if the run is within the limit even if plain Raft has no outage at all.
    #[must_use]
    pub fn needs_plain_raft_run(&self) -> bool {
        self.service_gap
            .is_some_and(|gap| gap.longest_wait_ms > gap.rules_cost_ms_max || gap.unexpected_leader_changes > 0)
    }

    /// Records the comparison with a run of the same seed without those rules.
    pub fn compare_with_plain_raft(&mut self, plain: &Self) {
        let Some(gap) = self.service_gap else { return };
        let case = match gap.compare(plain.service_gap) {
            Ok(case) => case,
            Err(problem) => {
                self.violations.push(format!("C13 (never worse than plain Raft): {problem}"));
                "worse"
            }
        };
        self.cases.insert(format!("compared with plain Raft/{case}"), 1);
    }
}

impl ServiceGap {
    fn compare(self, plain: Option<Self>) -> Result<&'static str, String> {
        let plain = plain.filter(|plain| plain.start_step == self.start_step);
        let plain = plain.ok_or("the two runs differ before the faults begin")?;
        let (wait, plain_wait, allowed) = (self.longest_wait_ms, plain.longest_wait_ms, self.rules_cost_ms_max);
        let (changes, plain_changes) = (self.unexpected_leader_changes, plain.unexpected_leader_changes);
        if changes > plain_changes {
            Err(format!("{changes} leader changes have no cause, but {plain_changes} in plain Raft"))
        } else if !plain.has_resumed {
            Ok("plain Raft does not resume")
        } else if wait <= plain_wait + allowed {
            Ok("plain Raft is as slow")
        } else {
            Err(format!(
                "a client waited {wait} ms, but {plain_wait} ms in plain Raft, which it may exceed by {allowed} ms"
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longer_wait_or_election_is_a_violation_only_if_plain_raft_avoids_it() {
        let gap = |longest_wait_ms, has_resumed| ServiceGap {
            start_step: 1,
            longest_wait_ms,
            has_resumed,
            unexpected_leader_changes: 0,
            rules_cost_ms_max: 5_000,
        };
        assert!(gap(12_000, true).compare(Some(gap(7_000, true))).is_ok());
        assert!(gap(12_001, true).compare(Some(gap(7_000, true))).is_err());
        assert!(gap(12_001, true).compare(Some(gap(7_000, false))).is_ok());
        let elected = ServiceGap { unexpected_leader_changes: 1, ..gap(7_000, true) };
        assert!(elected.compare(Some(elected)).is_ok());
        assert!(elected.compare(Some(gap(7_000, true))).is_err());
        assert!(gap(12_000, true).compare(Some(ServiceGap { start_step: 2, ..gap(7_000, true) })).is_err());
    }
}
