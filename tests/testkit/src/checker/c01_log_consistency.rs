//! C1: every node applies the same entries with the same outcomes, and the reference model produces those outcomes too.

use std::collections::BTreeMap;
use std::fmt::Debug;

use super::facts::Facts;
use super::report::{Invariant::C1, Report};
use crate::dump::DumpEntry;

pub(super) fn check(facts: &Facts<'_>, report: &mut Report) {
    let mut first: BTreeMap<u64, (u64, &DumpEntry)> = BTreeMap::new();
    for log in facts.node_logs {
        let mut last = None;
        for entry in log.committed_entries() {
            report.check(C1, last.is_none_or(|last| entry.index == last + 1), || {
                format!("node {}: index {} follows index {:?}", log.node, entry.index, last)
            });
            last = Some(entry.index);
            let (node, other) = *first.entry(entry.index).or_insert((log.node, entry));
            report.check_no_counterexample(C1, describe_difference(other, entry), |difference| {
                format!("index {}: nodes {node} and {} differ in {difference}", entry.index, log.node)
            });
        }
    }
    for replay in facts.replay.iter().chain(&facts.mismatched_replay) {
        for mismatch in &replay.mismatches {
            report.check(C1, false, || mismatch.clone());
        }
        for _ in 0..replay.match_count {
            report.check(C1, true, String::new);
        }
    }
}

/// Describes the first difference between two nodes' entries at the same index.
fn describe_difference(a: &DumpEntry, b: &DumpEntry) -> Option<String> {
    let describe = |field: &str, a: &dyn Debug, b: &dyn Debug| Some(format!("{field}: {a:?} and {b:?}"));
    if (a.term, a.leader) != (b.term, b.leader) {
        return describe("leader id", &(a.term, a.leader), &(b.term, b.leader));
    }
    if (a.kind, a.at, a.stamped) != (b.kind, b.at, b.stamped) {
        return describe("stamp", &(a.kind, a.at, a.stamped), &(b.kind, b.at, b.stamped));
    }
    if a.commands != b.commands {
        return describe("commands", &a.commands, &b.commands);
    }
    if a.outcomes != b.outcomes {
        return describe("outcomes", &a.outcomes, &b.outcomes);
    }
    if a.now != b.now {
        return describe("log time", &a.now, &b.now);
    }
    if a.hash != b.hash {
        return describe("state hash", &a.hash, &b.hash);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{Fixture, blank_entry, granted_outcome, normal_entry, queued_outcome};
    use super::C1;

    fn with_sample_log(fixture: Fixture) -> Fixture {
        fixture
            .log_bootstrap()
            .log_acquire(10, "a", 1, None, granted_outcome("a", 1))
            .log_acquire(20, "a", 2, Some(5_000), queued_outcome(0, 5_020))
            .log_release(30, "a", 1, true)
            .log_release(40, "a", 2, true)
    }

    #[test]
    fn matching_nodes_and_model_pass() {
        with_sample_log(with_sample_log(Fixture::default()).finish_node_log(1)).finish_node_log(2).assert_holds(C1);
    }

    #[test]
    fn divergent_outcome_is_detected() {
        let fixture = with_sample_log(Fixture::default())
            .finish_node_log(1)
            .log_bootstrap()
            .log_acquire(10, "a", 1, None, granted_outcome("a", 9))
            .finish_node_log(2);
        fixture.assert_violated(C1, &["C1", "index 2", "nodes 1 and 2", "outcomes", "FencingToken(9)"]);
    }

    #[test]
    fn divergent_entry_kind_is_detected() {
        let fixture =
            with_sample_log(Fixture::default()).finish_node_log(1).log_bootstrap().log_raw_entry(blank_entry(2, 10));
        fixture.finish_node_log(2).assert_violated(C1, &["index 2", "stamp"]);
    }

    #[test]
    fn divergent_state_hash_is_detected() {
        let mut other = normal_entry(2, 10);
        let fixture = Fixture::default().log_bootstrap().log_raw_entry(other.clone()).finish_node_log(1);
        other.hash = "ff".into();
        fixture
            .log_bootstrap()
            .log_raw_entry(other)
            .finish_node_log(2)
            .assert_violated(C1, &["index 2", "state hash", "ff"]);
    }

    #[test]
    fn model_detects_two_holders_of_one_lock() {
        let fixture = Fixture::default().log_bootstrap().log_acquire(10, "a", 1, None, granted_outcome("a", 1));
        let fixture = fixture.log_acquire(20, "a", 2, None, granted_outcome("a", 2)).finish_node_log(1);
        fixture.assert_violated(C1, &["index 3", "came to Granted", "by the model it comes to Held"]);
    }

    #[test]
    fn model_detects_log_time_ahead_of_entry_timestamp() {
        let mut wrong = normal_entry(2, 10);
        wrong.now = 11;
        Fixture::default()
            .log_bootstrap()
            .log_raw_entry(wrong)
            .finish_node_log(1)
            .assert_violated(C1, &["index 2", "log time is 11", "model 10"]);
    }

    #[test]
    fn gap_in_log_is_detected() {
        Fixture::default()
            .log_raw_entry(blank_entry(4, 0))
            .log_raw_entry(blank_entry(6, 0))
            .finish_node_log(3)
            .assert_violated(C1, &["node 3", "index 6", "4"]);
    }
}
