//! Counts since the node started, for metrics.

use std::collections::BTreeMap;

use leasehold_state_machine::STATS_NAMESPACES_MAX;

use super::CallCounts;

/// Covers all names beyond the limit, and a namespace or principal that has this very name.
pub(crate) const OTHER: &str = "other";

/// Each list has the first 100 names that this node recorded, and `other` once there are more.
#[derive(Debug, Default)]
pub(crate) struct CallTotals {
    pub(crate) namespaces: Vec<(String, CallCounts)>,
    pub(crate) principals: Vec<(String, CallCounts)>,
}

#[derive(Default)]
pub(super) struct CappedTotals {
    named: BTreeMap<String, CallCounts>,
    other: Option<CallCounts>,
}

impl CappedTotals {
    pub(super) fn add(&mut self, name: &str, counts: CallCounts) {
        if let Some(total) = self.named.get_mut(name) {
            *total += counts;
        } else if self.named.len() < STATS_NAMESPACES_MAX && name != OTHER {
            self.named.insert(name.to_owned(), counts);
        } else {
            *self.other.get_or_insert_default() += counts;
        }
    }

    pub(super) fn to_vec(&self) -> Vec<(String, CallCounts)> {
        self.named.clone().into_iter().chain(self.other.map(|counts| (OTHER.to_owned(), counts))).collect()
    }
}
