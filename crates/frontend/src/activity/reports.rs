//! The counts that nodes exchange. The field numbers must stay compatible across versions.

use std::collections::BTreeMap;
use std::ops::AddAssign;

use prost::Message;

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct CallCounts {
    /// Includes contended and rate-limited calls.
    #[prost(uint64, tag = "1")]
    pub(crate) calls: u64,
    /// Failed try-locks, and requests that had to queue.
    #[prost(uint64, tag = "2")]
    pub(crate) contended: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) rate_limited: u64,
}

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

#[derive(Clone, Message)]
pub(crate) struct NamedCounts {
    #[prost(string, tag = "1")]
    pub(crate) namespace: String,
    /// A lock or a principal.
    #[prost(string, tag = "2")]
    pub(crate) name: String,
    #[prost(message, required, tag = "3")]
    pub(crate) counts: CallCounts,
}

/// The calls of the last minute. A name can appear several times in a list; its counts add up.
#[derive(Clone, Message)]
pub(crate) struct TopReport {
    #[prost(uint64, tag = "1")]
    pub(crate) window_ms: u64,
    #[prost(message, repeated, tag = "2")]
    pub(crate) locks: Vec<NamedCounts>,
    /// By namespace and principal.
    #[prost(message, repeated, tag = "3")]
    pub(crate) sources: Vec<NamedCounts>,
    /// Over all namespaces.
    #[prost(message, repeated, tag = "4")]
    pub(crate) principals: Vec<NamedCounts>,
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
    entries.iter().for_each(|entry| *sums.entry(key(entry)).or_default() += entry.counts);
    sums
}

/// The failed try-locks on one tracked lock.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct FailedTries {
    #[prost(uint64, tag = "1")]
    pub(crate) count: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) last_unix_ms: u64,
}

impl AddAssign for FailedTries {
    fn add_assign(&mut self, other: Self) {
        self.count += other.count;
        self.last_unix_ms = self.last_unix_ms.max(other.last_unix_ms);
    }
}

#[derive(Message)]
pub(crate) struct FailedTriesReport {
    #[prost(message, repeated, tag = "1")]
    locks: Vec<LockFailedTries>,
}

#[derive(Message)]
struct LockFailedTries {
    #[prost(string, tag = "1")]
    namespace: String,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(message, required, tag = "3")]
    tries: FailedTries,
}

impl FailedTriesReport {
    pub(crate) fn new(locks: BTreeMap<(String, String), FailedTries>) -> Self {
        let locks = locks.into_iter().map(|((namespace, name), tries)| LockFailedTries { namespace, name, tries });
        Self { locks: locks.collect() }
    }

    pub(crate) fn add_to(self, sums: &mut BTreeMap<(String, String), FailedTries>) {
        for LockFailedTries { namespace, name, tries } in self.locks {
            *sums.entry((namespace, name)).or_default() += tries;
        }
    }
}
