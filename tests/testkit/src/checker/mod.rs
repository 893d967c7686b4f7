//! The checker used by all test runs. It checks histories and logs against the invariants in docs/correctness.md.
//!
//! The checks that need only the history are in `leasehold_checker`, which the product shares. Those here need logs.
//!
//! Each invariant has its own file, with at least one test that deliberately violates it. C10 (fencing) and C13
//! (progress) need data that histories and logs do not contain. [`check_fencing`] and [`check_progress`] add their
//! results to the same report.

mod c01_log_consistency;
mod c02_logged_tokens;
mod c05_timely_expiry;
mod c06_durability;
mod c07_at_most_once;
mod c08_fifo;
mod c09_ownership;
mod c10_fencing;
mod c11_log_time;
mod c13_progress;
mod c14_notification;
mod c15_revocation;
mod c18_logged_slots;
mod entry_times;
mod facts;
#[cfg(test)]
mod fixture;
#[cfg(test)]
#[allow(dead_code, reason = "only the tests of `leasehold_checker` use all of it")]
#[path = "../../../../crates/checker/src/checks/tests/history_fixture.rs"]
mod history_fixture;
#[cfg(test)]
mod log_evidence_tests;
mod outages;
mod replay;

pub use c10_fencing::{Resource, ResourceAccess, check as check_fencing};
pub use c13_progress::{FinalNodeState, Recovery, check as check_progress};
pub use leasehold_checker::checks::{Invariant, Report, UnrecordedGrant, Violation};

use facts::Facts;
use leasehold_checker::checks::{self, report};

use crate::dump::NodeLog;
use crate::history::History;

/// The data collected from a run.
#[derive(Debug, Clone, Default)]
pub struct CheckerInput {
    /// The client history.
    pub history: History,
    /// The log of each node.
    pub node_logs: Vec<NodeLog>,
    /// The limits that the run was configured with.
    pub bounds: TimingBounds,
}

/// The timing limits that the checks depend on.
#[derive(Debug, Clone)]
pub struct TimingBounds {
    /// Maximum advance of log time per entry, in ms.
    pub log_time_step_ms_max: u64,
    /// Interval between ticks while a deadline is pending, in ms. Each leader change may extend a lease by this much.
    pub tick_ms: u64,
    /// Maximum clock drift, in parts per million.
    pub drift_max_ppm: u64,
    /// Extra delay allowed for an expiry on a busy machine, in ms.
    pub expiry_slack_ms: u64,
    /// Maximum delay between a grant and the waiter's notification on a busy machine, in ms.
    pub notification_slack_ms: u64,
    /// Rounding error of log time, which is kept in whole milliseconds.
    pub rounding_error_ms: u64,
}

impl Default for TimingBounds {
    fn default() -> Self {
        Self {
            log_time_step_ms_max: 1_000,
            tick_ms: 250,
            drift_max_ppm: 1_000,
            expiry_slack_ms: 1_500,
            notification_slack_ms: 1_500,
            rounding_error_ms: 1,
        }
    }
}

/// Runs every check for which the input has enough data.
#[must_use]
pub fn check(input: &CheckerInput) -> Report {
    check_with_unrecorded_grants(input, &[])
}

/// Like [`check`], for a run in which further clients used the same locks.
#[must_use]
pub fn check_with_unrecorded_grants(input: &CheckerInput, unrecorded_grants: &[UnrecordedGrant]) -> Report {
    let facts = Facts::new(input, unrecorded_grants);
    let mut report = Report::default();
    c01_log_consistency::check(&facts, &mut report);
    checks::check(&facts, &mut report);
    checks::check_pools(&input.history.pool_records, &mut report);
    limit_undecided_locks(&mut report);
    c02_logged_tokens::check(&facts, &mut report);
    c05_timely_expiry::check(&facts, &mut report);
    c06_durability::check(&facts, &mut report);
    c07_at_most_once::check(&facts, &mut report);
    c08_fifo::check(&facts, &mut report);
    c09_ownership::check(&facts, &mut report);
    c11_log_time::check(&facts, &mut report);
    c14_notification::check(&facts, &mut report);
    c15_revocation::check(&facts, &mut report);
    c18_logged_slots::check(&facts, &mut report);
    report
}

/// Fails a run in which the search for a linearization was cut short too often.
fn limit_undecided_locks(report: &mut Report) {
    const UNDECIDED_PERCENT_MAX: usize = 1;
    let undecided = report.undecided_locks().to_vec();
    let allowed = (report.decided_lock_count() + undecided.len()) * UNDECIDED_PERCENT_MAX / 100;
    if undecided.len() > allowed {
        report.check(Invariant::Linearizable, false, || {
            format!("{} locks are too hard to decide, {allowed} may be: {}", undecided.len(), undecided.join(", "))
        });
    }
}

#[cfg(test)]
mod tests {
    use super::Invariant::Linearizable;
    use super::fixture::Fixture;
    use crate::history::{Call, Mode, Release, Response};

    #[test]
    fn undecided_search_is_reported_as_violation() {
        // Many indistinguishable holders, followed by an impossible read.
        let mut fixture = Fixture::default();
        for token in 1..=40 {
            fixture = fixture.with_custom_grant("a", token, 0, 10, |acquire| acquire.mode = Mode::Shared);
            let release = Call::Release(Release { token });
            fixture = fixture.with_call("a", 20, None, release, Response::Unknown);
        }
        let odd: Vec<(u64, Mode)> = (1..=39).step_by(2).map(|token| (token, Mode::Shared)).collect();
        let even: Vec<(u64, Mode)> = (2..=40).step_by(2).map(|token| (token, Mode::Shared)).collect();
        let fixture = fixture.with_read("a", 50, 60, 0, &odd).with_read("a", 70, 80, 0, &even);
        fixture.assert_violated(Linearizable, &["too hard to decide", "default/a"]);
    }
}
