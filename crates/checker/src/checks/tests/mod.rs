//! Tests of the checks on histories alone. Those that add a node's log are in
//! tests/testkit/src/checker/log_evidence_tests.rs.

mod c02_tokens;
mod c03_denials;
mod c03_grants;
mod c04_early_grants;
mod c12_reads;
mod c16_repeats;
mod c17_min_hold;
mod c18_slots;
mod held_lock;
mod history_fixture;
mod linearizable;
mod moving;
mod pools;
mod witnesses;

use self::history_fixture::{HistoryFixture, NodeLogs};
use super::{Facts, Invariant, Report};
use crate::history::History;

type Fixture = HistoryFixture<NoLogs>;

#[derive(Clone, Default)]
struct NoLogs;

impl NodeLogs for NoLogs {
    fn check(&self, history: &History) -> Report {
        let mut report = Report::default();
        super::check(&Facts::new(&history.records, &[]), &mut report);
        // An undecided lock has no violation, so a test could pass without a verdict.
        assert!(report.undecided_locks().is_empty(), "too hard to decide: {:?}", report.undecided_locks());
        report
    }
}
