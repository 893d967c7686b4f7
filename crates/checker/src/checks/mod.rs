//! The invariants of docs/correctness.md that a client history can show, each in its own file.

mod c02_tokens;
mod c03_denials;
mod c03_grants;
mod c04_early_grants;
mod c12_reads;
mod c16_repeats;
mod c17_min_hold;
mod c18_slots;
mod facts;
mod held_lock;
mod intervals;
mod linearizable;
mod log_evidence;
mod moving;
mod pools;
pub mod report;
#[cfg(test)]
mod tests;
mod unseen_requests;

pub use facts::{Facts, LeaseHistory, TokenHistory};
pub use held_lock::check as check_held_lock;
pub use log_evidence::{GrantEvidence, LogEvidence};
pub use pools::check as check_pools;
pub use report::{Invariant, Report, Violation};

use crate::clock::Moment;

/// A grant to a client whose calls are not in the history. It justifies denials while it lasts.
#[derive(Debug, Clone)]
pub struct UnrecordedGrant {
    /// The lock, as `namespace/name`.
    pub lock: String,
    pub from: Moment,
    pub until: Moment,
}

/// Runs every check of the records in `facts`, and adds the results to `report`.
pub fn check(facts: &Facts<'_>, report: &mut Report) {
    c02_tokens::check(facts, report);
    c03_grants::check(facts, report);
    c03_denials::check(facts, report);
    c04_early_grants::check(facts, report);
    c12_reads::check(facts, report);
    c16_repeats::check(facts, report);
    c17_min_hold::check(facts, report);
    c18_slots::check(facts, report);
    linearizable::check(facts, report);
    moving::check(facts, report);
}

/// Returns "free", or "held by" and the tokens.
fn describe_holders(tokens: &[u64]) -> String {
    let tokens: Vec<_> = tokens.iter().map(|token| format!("token {token}")).collect();
    if tokens.is_empty() { "free".to_owned() } else { format!("held by {}", tokens.join(", ")) }
}
