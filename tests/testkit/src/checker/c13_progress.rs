//! C13: progress. Within a time limit after all faults are removed, the cluster has a single leader, all nodes have the
//! same state, and locks are granted again.

use std::collections::BTreeMap;
use std::time::Duration;

use super::report::{Invariant::C13, Report};
use crate::clock::Moment;

/// The state of one node at the end of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FinalNodeState {
    /// The leader according to this node.
    pub leader: Option<u64>,
    /// The last applied log index.
    pub applied_index: u64,
    /// The state hash at that index, if it was queried.
    pub state_hash: Option<String>,
}

/// How the cluster recovered after the last fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recovery {
    /// When the last fault was removed.
    pub healed_at: Moment,
    /// When the cluster reached the state described here.
    pub converged_at: Moment,
    /// The maximum time allowed for recovery.
    pub time_limit: Duration,
    /// Number of grants that were requested and completed during recovery.
    pub new_grants: u64,
    /// The final state of every participating node.
    pub nodes: BTreeMap<u64, FinalNodeState>,
}

/// Checks the end of a run against C13.
pub fn check(recovery: &Recovery, report: &mut Report) {
    let Recovery { time_limit, nodes, .. } = recovery;
    let elapsed = recovery.converged_at.duration_since(recovery.healed_at);
    report.check(C13, elapsed <= *time_limit, || {
        format!("it took {elapsed:?} after the last fault until the cluster served again, {time_limit:?} are allowed")
    });
    report.check(C13, recovery.new_grants > 0, || "nothing was granted after the last fault".to_owned());
    report.check(C13, !nodes.is_empty(), || "no node was left at the end".to_owned());
    let leaders: BTreeMap<u64, Option<u64>> = nodes.iter().map(|(node, state)| (*node, state.leader)).collect();
    let leader = leaders.values().next().copied().flatten();
    let agreed = leader.is_some_and(|leader| nodes.contains_key(&leader));
    report.check(C13, agreed && leaders.values().all(|other| *other == leader), || {
        format!("the nodes do not agree on a leader among them: {leaders:?}")
    });
    let states: BTreeMap<u64, (u64, &str)> = nodes
        .iter()
        .map(|(node, state)| (*node, (state.applied_index, state.state_hash.as_deref().unwrap_or(""))))
        .collect();
    let first = states.values().next();
    report.check(C13, states.values().all(|state| Some(state) == first), || {
        format!("the nodes ended in different states: {states:?}")
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn healthy_recovery() -> Recovery {
        let node = FinalNodeState { leader: Some(2), applied_index: 9, state_hash: Some("ab".into()) };
        Recovery {
            healed_at: Moment::default().plus_ms(1_000),
            converged_at: Moment::default().plus_ms(3_000),
            time_limit: Duration::from_secs(2),
            new_grants: 1,
            nodes: (1..=3).map(|id| (id, node.clone())).collect(),
        }
    }

    fn violations_after(change: impl FnOnce(&mut Recovery)) -> String {
        let mut recovery = healthy_recovery();
        change(&mut recovery);
        let mut report = Report::default();
        check(&recovery, &mut report);
        assert_eq!(report.checked_count(C13), 5);
        report.violations().iter().map(ToString::to_string).collect()
    }

    #[test]
    fn recovered_cluster_passes() {
        assert_eq!(violations_after(|_| {}), "");
    }

    #[test]
    fn late_recovery_is_detected() {
        assert!(violations_after(|ending| ending.converged_at = ending.converged_at.plus_ms(1)).contains("2.001s"));
    }

    #[test]
    fn recovery_without_grants_is_detected() {
        assert!(violations_after(|ending| ending.new_grants = 0).contains("nothing was granted"));
    }

    #[test]
    fn conflicting_missing_or_removed_leader_is_detected() {
        let with_leader = |node: u64, leader: Option<u64>| {
            violations_after(|recovery| recovery.nodes.get_mut(&node).unwrap().leader = leader)
        };
        assert!(with_leader(1, Some(1)).contains("do not agree on a leader"));
        assert!(with_leader(3, None).contains("do not agree on a leader"));
        let gone = violations_after(|recovery| drop(recovery.nodes.remove(&2)));
        assert!(gone.contains("do not agree on a leader"), "{gone}");
    }

    #[test]
    fn divergent_final_states_are_detected() {
        assert!(
            violations_after(|recovery| recovery.nodes.get_mut(&1).unwrap().applied_index = 8)
                .contains("different states")
        );
        let hash = violations_after(|recovery| recovery.nodes.get_mut(&1).unwrap().state_hash = Some("cd".into()));
        assert!(hash.contains("different states"), "{hash}");
    }

    #[test]
    fn cluster_without_nodes_is_detected() {
        assert!(violations_after(|ending| ending.nodes.clear()).contains("no node was left"));
    }
}
