//! The checker of all runs. It compares histories and logs with the invariants of docs/correctness.md.
//!
//! Each invariant has a file with its own tests, and one of them breaks the invariant on purpose. C10 (a guarded
//! resource) and C13 (progress) need facts that histories and logs do not have. [`check_guarded`] and
//! [`check_progress`] add them to the same report.

mod c01_same_log;
mod c02_tokens;
mod c03_denials;
mod c03_grants;
mod c04_never_early;
mod c05_not_late;
mod c06_nothing_lost;
mod c07_at_most_once;
mod c08_fifo;
mod c09_ownership;
mod c10_fencing;
mod c11_log_time;
mod c12_reads;
mod c13_progress;
mod c14_notification;
mod c15_revocation;
mod entry_times;
mod facts;
#[cfg(test)]
mod fixture;
mod linearizable;
mod outages;
mod replay;
mod report;

pub use c10_fencing::{Access, Resource, check as check_guarded};
pub use c13_progress::{FinalNodeState, Recovery, check as check_progress};
pub use report::{Invariant, Report, Violation};

use facts::Facts;

use crate::dump::NodeLog;
use crate::history::History;

/// What a run left behind.
#[derive(Debug, Clone, Default)]
pub struct CheckerInput {
    /// The calls of the clients.
    pub history: History,
    /// The logs of the nodes.
    pub node_logs: Vec<NodeLog>,
    /// The limits that the run was configured with.
    pub bounds: TimingBounds,
}

/// Limits of the product that the checks need.
#[derive(Debug, Clone)]
pub struct TimingBounds {
    /// The most that one entry may advance log time, in ms.
    pub step_ms_max: u64,
    /// Time between two ticks while a deadline is pending, in ms. A change of the leader may lengthen a lease by this.
    pub tick_ms: u64,
    /// The limit of clock drift, in parts per million.
    pub drift_max_ppm: u64,
    /// How much later an answer may come on a busy machine, in ms.
    pub expiry_slack_ms: u64,
    /// How long it may take, on a busy machine, until whoever waits has heard of a grant, in ms.
    pub notification_slack_ms: u64,
    /// Error of log time by rounding to whole milliseconds, in ms.
    pub rounding_ms: u64,
}

impl Default for TimingBounds {
    fn default() -> Self {
        Self {
            step_ms_max: 1_000,
            tick_ms: 250,
            drift_max_ppm: 1_000,
            expiry_slack_ms: 1_500,
            notification_slack_ms: 1_500,
            rounding_ms: 1,
        }
    }
}

/// Runs all checks that the evidence allows.
#[must_use]
pub fn check(input: &CheckerInput) -> Report {
    let facts = Facts::new(input);
    let mut report = Report::default();
    c01_same_log::check(&facts, &mut report);
    c02_tokens::check(&facts, &mut report);
    c03_grants::check(&facts, &mut report);
    c03_denials::check(&facts, &mut report);
    c04_never_early::check(&facts, &mut report);
    c05_not_late::check(&facts, &mut report);
    c06_nothing_lost::check(&facts, &mut report);
    c07_at_most_once::check(&facts, &mut report);
    c08_fifo::check(&facts, &mut report);
    c09_ownership::check(&facts, &mut report);
    c11_log_time::check(&facts, &mut report);
    c12_reads::check(&facts, &mut report);
    c14_notification::check(&facts, &mut report);
    c15_revocation::check(&facts, &mut report);
    linearizable::check(&facts, &mut report);
    report
}
