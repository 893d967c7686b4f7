//! The replicated history of tracked locks (M113 to M115). Wall-clock times are only reported: no lock rule reads them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::codec::GrantRecords;
use crate::codec::tail::tail;
use crate::{
    FencingToken, LEVEL_CONFIDENTIAL_NAMES, LEVEL_EXIT_STATUS, LEVEL_REPORTED_SUCCESS, LEVEL_RESERVATION_RECORDS,
    LockView, LossReason, Mode, TrackedPattern,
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
    /// The exit statuses of the newest grants that were released with one.
    #[serde(skip)]
    pub exit_statuses: BTreeMap<FencingToken, i32>,
    /// Set by a failure, and cleared by the next release that is not one. Below [`LEVEL_REPORTED_SUCCESS`], only an exit
    /// status sets it.
    #[serde(skip)]
    pub failure_streak: Option<FailureStreak>,
    /// The last release with the exit status 0.
    #[serde(skip)]
    pub last_success_unix_ms: Option<u64>,
    /// Whether that release ended the last run. The times cannot show it, because runs can end in the same ms.
    #[serde(skip)]
    pub has_last_run_succeeded: bool,
}

/// Consecutive failed runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureStreak {
    /// The last release before them.
    pub last_nonfailure_unix_ms: Option<u64>,
}

tail!(LockHistory<GrantRecords> {
    1 => is_confidential since LEVEL_CONFIDENTIAL_NAMES,
    2 => reserved_ms since LEVEL_RESERVATION_RECORDS,
    3 => exit_statuses since LEVEL_EXIT_STATUS,
    4 => failure_streak since LEVEL_EXIT_STATUS,
    5 => last_success_unix_ms since LEVEL_REPORTED_SUCCESS,
    6 => has_last_run_succeeded since LEVEL_REPORTED_SUCCESS,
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

    /// Returns the time of the last run that succeeded, or whose outcome is unknown (M126).
    #[must_use]
    pub fn last_nonfailure_unix_ms(&self) -> Option<u64> {
        self.failure_streak.map_or(self.last_released_unix_ms, |streak| streak.last_nonfailure_unix_ms)
    }

    /// Returns whether the run that ended last has failed. Cancelled and converted grants end no run.
    #[must_use]
    pub fn has_last_run_failed(&self) -> bool {
        if self.has_last_run_succeeded || self.failure_streak.is_some() {
            return !self.has_last_run_succeeded;
        }
        // Below `LEVEL_REPORTED_SUCCESS`, a lost lock starts no streak, so only its record shows the failure.
        let ends = self.grants.iter().filter_map(|record| record.end);
        let runs = ends.filter(|end| !matches!(end.reason, LossReason::Cancelled | LossReason::Converted));
        // A long run can be released after newer ones have displaced its record.
        runs.max_by_key(|end| end.unix_ms).is_some_and(|end| {
            end.reason != LossReason::Released && self.last_released_unix_ms.is_none_or(|at| at <= end.unix_ms)
        })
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
    /// The pattern that applies to the lock (M127).
    pub pattern: &'a TrackedPattern,
    pub history: &'a LockHistory<GrantRecords>,
    /// Lists only the oldest holder and the first waiter.
    pub lock: Option<LockView>,
}

impl TrackedLockView<'_> {
    /// Returns whether the lock's name may appear in `/metrics`.
    #[must_use]
    pub fn has_metrics(&self) -> bool {
        !self.pattern.without_metrics && !self.history.is_confidential
    }
}
