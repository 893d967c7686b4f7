//! What a node's log adds to a history.

use std::collections::BTreeMap;

use crate::clock::Moment;
use crate::history::RequestId;

/// Facts from a node's log that make the checks stricter. The test kit collects them. The default has none: the checks
/// then accept whatever some log could explain.
#[derive(Debug, Default)]
pub struct LogEvidence {
    /// The grants of the replayed log, by token.
    pub grants: BTreeMap<u64, GrantEvidence>,
    /// The log index of each token's first successful release.
    pub release_indexes: BTreeMap<u64, u64>,
    /// For each request, a time by which it had stopped waiting for or holding the lock, and whether a lock delay may
    /// follow. A request that is missing from the map never blocked another. `None` if there is no replayed log.
    pub request_ends: Option<BTreeMap<RequestId, (Moment, bool)>>,
}

/// A grant in the replayed log.
#[derive(Debug, Clone, Copy)]
pub struct GrantEvidence {
    /// The log index at which it was made.
    pub index: u64,
    pub was_ended_by_command: bool,
}

impl LogEvidence {
    /// Returns whether a command may have ended the grant. This is false only if the replayed log shows that the grant
    /// expired or never ended.
    pub(super) fn may_have_ended_by_command(&self, token: u64) -> bool {
        self.grants.get(&token).is_none_or(|grant| grant.was_ended_by_command)
    }
}
