//! C11: log time is monotonic, advances by at most `log_time_step_ms_max` per entry, and never runs ahead of real time.
//! An entry advances log time only if its timestamp was assigned by the leader that appended it.
//!
//! Real time is measured on the client clock. Between two entries, log time may advance by at most the time from
//! sending the first entry's request to receiving the second entry's response.

use super::entry_times::{TimedEntry, timed_entries};
use super::facts::Facts;
use super::report::{Invariant::C11, Report};
use crate::dump::DumpEntry;

pub(super) fn check(facts: &Facts<'_>, report: &mut Report) {
    for log in facts.node_logs {
        for (last, entry) in log.committed_entries().zip(log.committed_entries().skip(1)) {
            check_time_step(facts, report, log.node, last, entry);
        }
    }
    check_real_time(facts, report);
}

fn check_time_step(facts: &Facts<'_>, report: &mut Report, node: u64, last: &DumpEntry, entry: &DumpEntry) {
    let (before, after, index) = (last.now, entry.now, entry.index);
    report.check(C11, after >= before, || {
        format!("node {node}: log time goes back from {before} to {after} ms at index {index}")
    });
    let step = facts.bounds.log_time_step_ms_max;
    report.check(C11, after <= before + step, || {
        format!(
            "node {node}: log time jumps from {before} to {after} ms at index {index}, the longest step is {step} ms"
        )
    });
    report.check(C11, entry.is_stamped_by_its_leader() || after == before, || {
        format!(
            "node {node}: index {index} of term {} moves log time from {before} to {after} ms without a stamp of its own \
             leader ({:?})",
            entry.term, entry.stamped
        )
    });
}

fn check_real_time(facts: &Facts<'_>, report: &mut Report) {
    let entries = timed_entries(facts);
    // The smallest offset of log time from the client clock among the entries so far.
    let mut min_offset: Option<(i128, &TimedEntry)> = None;
    for entry in &entries {
        let log_ns = i128::from(entry.log_time) * 1_000_000;
        if let Some((offset, first)) = min_offset {
            let ahead = log_ns - i128::from(entry.completed_at.0) - offset;
            report.check(C11, ahead <= i128::from(facts.bounds.rounding_error_ms) * 1_000_000, || {
                let start = format!("{} ms at index {} (sent at {})", first.log_time, first.index, first.sent_at);
                let end =
                    format!("{} ms at index {} (acknowledged at {})", entry.log_time, entry.index, entry.completed_at);
                format!("log time ran ahead of real time by {} µs: from {start} to {end}", ahead / 1_000)
            });
        }
        let offset = log_ns - i128::from(entry.sent_at.0);
        if min_offset.is_none_or(|(other, _)| offset < other) {
            min_offset = Some((offset, entry));
        }
    }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::LeaderStamp;

    use super::super::fixture::{Fixture, granted_outcome, normal_entry};
    use super::C11;
    use crate::dump::DumpEntry;

    fn log_with_second_grant_at(second: u64) -> Fixture {
        let fixture = Fixture::default().log_bootstrap().log_acquire(10, "a", 1, None, granted_outcome("a", 1));
        fixture.log_acquire(second, "b", 2, None, granted_outcome("b", 2)).finish_node_log(1)
    }

    #[test]
    fn log_time_behind_real_time_passes() {
        log_with_second_grant_at(500)
            .with_grant("a", 1, 1_000, 1_020)
            .with_grant("b", 2, 1_500, 1_600)
            .assert_holds(C11);
    }

    #[test]
    fn log_time_ahead_of_real_time_is_detected() {
        let fixture = log_with_second_grant_at(500).with_grant("a", 1, 1_000, 1_020).with_grant("b", 2, 1_400, 1_480);
        fixture
            .assert_violated(C11, &["C11", "ahead of real time by 10000 µs", "10 ms at index 2", "500 ms at index 3"]);
    }

    #[test]
    fn retried_release_is_timed_from_first_call() {
        let log = || {
            Fixture::default()
                .log_bootstrap()
                .log_release(10, "a", 1, true)
                .log_release(500, "b", 2, true)
                .finish_node_log(1)
        };
        let again = |fixture: Fixture| fixture.with_release("a", 1, 1_400, 1_480).with_release("b", 2, 1_450, 1_490);
        again(log().with_release("a", 1, 990, 1_480)).assert_holds(C11);
        again(log()).assert_violated(C11, &["ahead of real time"]);
    }

    #[test]
    fn decreasing_log_time_is_detected() {
        log_with_second_grant_at(9).assert_violated(C11, &["C11", "node 1", "from 10 to 9 ms at index 3"]);
    }

    #[test]
    fn log_time_jump_is_detected() {
        log_with_second_grant_at(1_011).assert_violated(C11, &["from 10 to 1011 ms at index 3", "1000 ms"]);
    }

    #[test]
    fn log_time_advanced_by_stale_leader_stamp_is_detected() {
        let late =
            DumpEntry { term: 2, leader: 3, stamped: Some(LeaderStamp { term: 1, node: 1 }), ..normal_entry(2, 90) };
        let fixture = Fixture::default().log_bootstrap().log_raw_entry(late).finish_node_log(1);
        fixture.assert_violated(C11, &["index 2 of term 2", "from 0 to 90 ms", "without a stamp"]);
    }
}
