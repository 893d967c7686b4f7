//! The replicated history of tracked locks (M113 to M115). Wall-clock times are only reported: no lock rule reads them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::codec::GrantRecords;
use crate::codec::tail::tail;
use crate::{
    FencingToken, LEVEL_CONFIDENTIAL_NAMES, LEVEL_RESERVATION_RECORDS, LockView, LossReason, Mode, TrackedPattern,
};

/// The grants in the history of a tracked lock.
pub const HISTORY_GRANTS_MAX: usize = 50;
/// Waits that ended without a grant. They have their own bound, so that they cannot displace the grants.
pub const HISTORY_WAITS_MAX: usize = 10;
/// A longer reason for a force-release is truncated.
pub const HISTORY_NOTE_BYTES_MAX: usize = 128;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockHistory<Grants = VecDeque<HistoryRecord>> {
    /// When tracking of this lock began.
    pub since_unix_ms: u64,
    pub last_granted_unix_ms: Option<u64>,
    /// The last time that a holder released the lock or closed its lease.
    pub last_released_unix_ms: Option<u64>,
    pub grant_count: u64,
    pub expired_count: u64,
    /// In token order.
    pub grants: Grants,
    /// In the order in which they ended.
    pub waits: VecDeque<HistoryRecord>,
    /// Keeps the name out of `/metrics`, whichever prefix matches it (M116).
    #[serde(skip)]
    pub is_confidential: bool,
    /// The lengths of the reservations that the newest grants left. [`RecordEnd`] cannot have a tail.
    #[serde(skip)]
    pub reserved_ms: BTreeMap<FencingToken, u64>,
}

tail!(LockHistory<GrantRecords> {
    1 => is_confidential since LEVEL_CONFIDENTIAL_NAMES,
    2 => reserved_ms since LEVEL_RESERVATION_RECORDS,
});

impl LockHistory<GrantRecords> {
    /// Returns the time of the last grant that was not cancelled. The client of a cancelled grant never used the lock.
    #[must_use]
    pub fn last_run_unix_ms(&self) -> Option<u64> {
        let is_run = |record: &HistoryRecord| record.end.as_ref().is_none_or(|end| end.reason != LossReason::Cancelled);
        let last_run = self.grants.iter().rfind(is_run).and_then(|record| record.granted);
        // If cancelled grants have displaced all others, the last release is the closest known time.
        last_run.map(|(_, unix_ms)| unix_ms).or(self.last_released_unix_ms.filter(|_| self.grant_count > 0))
    }

    /// Returns whether the history was deleted, and the row only records that the name is confidential.
    pub(crate) fn is_tombstone(&self) -> bool {
        self.is_confidential && self.grant_count == 0
    }
}

/// A grant, or a wait that ended without one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryRecord {
    /// The token and wall-clock time of the grant.
    pub granted: Option<(FencingToken, u64)>,
    pub owner: Arc<str>,
    /// Empty without an access token.
    pub principal: String,
    pub mode: Mode,
    /// In ms of log time.
    pub waited_ms: u64,
    /// `None` for a current holder.
    pub end: Option<RecordEnd>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordEnd {
    pub unix_ms: u64,
    /// In ms of log time; 0 for a wait.
    pub held_ms: u64,
    pub reason: LossReason,
    pub note: String,
}

#[derive(Debug)]
pub struct TrackedLockView<'a> {
    pub namespace: &'a str,
    pub name: &'a str,
    /// The most specific pattern that matches the lock.
    pub pattern: &'a TrackedPattern,
    pub history: &'a LockHistory<GrantRecords>,
    /// Lists only the oldest holder and the first waiter.
    pub lock: Option<LockView>,
}

impl TrackedLockView<'_> {
    /// Returns whether the lock's name may appear in `/metrics`, which needs no token.
    #[must_use]
    pub fn has_metrics(&self) -> bool {
        !self.pattern.without_metrics && !self.history.is_confidential
    }
}
