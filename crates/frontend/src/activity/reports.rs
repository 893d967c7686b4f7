//! Builds and adds up the counts that nodes exchange.

use std::collections::BTreeMap;
use std::ops::AddAssign;

use super::messages::{CallCounts, FailedTries, FailedTriesReport, LockFailedTries, NamedCounts, TopReport};

impl CallCounts {
    pub(crate) const CALL: Self = Self { calls: 1, contended: 0, rate_limited: 0 };
    pub(crate) const CONTENDED: Self = Self { calls: 0, contended: 1, rate_limited: 0 };
    pub(crate) const RATE_LIMITED: Self = Self { calls: 0, contended: 0, rate_limited: 1 };

    pub(super) fn weight(self) -> u64 {
        self.calls + self.contended + self.rate_limited
    }
}

impl AddAssign for CallCounts {
    fn add_assign(&mut self, other: Self) {
        self.calls += other.calls;
        self.contended += other.contended;
        self.rate_limited += other.rate_limited;
    }
}

impl TopReport {
    pub(crate) fn append(&mut self, other: Self) {
        self.window_ms = self.window_ms.max(other.window_ms);
        self.locks.extend(other.locks);
        self.sources.extend(other.sources);
        self.principals.extend(other.principals);
    }
}

/// Sums the entries for which `key` returns the same namespace and name.
pub(crate) fn sum_by_name(
    entries: &[NamedCounts],
    key: impl Fn(&NamedCounts) -> (&str, &str),
) -> BTreeMap<(&str, &str), CallCounts> {
    let mut sums = BTreeMap::<_, CallCounts>::new();
    for entry in entries {
        *sums.entry(key(entry)).or_default() += entry.counts.unwrap_or_default();
    }
    sums
}

impl AddAssign for FailedTries {
    fn add_assign(&mut self, other: Self) {
        self.count += other.count;
        self.last_unix_ms = self.last_unix_ms.max(other.last_unix_ms);
    }
}

impl FailedTriesReport {
    pub(crate) fn new(locks: BTreeMap<(String, String), FailedTries>) -> Self {
        let to_message = |((namespace, name), tries)| LockFailedTries { namespace, name, tries: Some(tries) };
        Self { locks: locks.into_iter().map(to_message).collect() }
    }

    pub(crate) fn add_to(self, sums: &mut BTreeMap<(String, String), FailedTries>) {
        for LockFailedTries { namespace, name, tries } in self.locks {
            *sums.entry((namespace, name)).or_default() += tries.unwrap_or_default();
        }
    }
}
