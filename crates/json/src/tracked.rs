//! JSON for tracked patterns and locks.

use leasehold_proto::v1::{ListTrackedResponse, TrackedLock, TrackedPattern, TrackedPatternStatus};
use serde::Serialize;

use crate::history::HistoryEntryJson;

/// The tracked patterns, and the state of the locks that match them.
#[derive(Debug, Serialize)]
pub struct TrackedJson<'a> {
    patterns: Vec<PatternStatusJson<'a>>,
    locks: Vec<TrackedLockJson<'a>>,
    now_unix_ms: u64,
}

impl<'a> From<&'a ListTrackedResponse> for TrackedJson<'a> {
    fn from(tracked: &'a ListTrackedResponse) -> Self {
        Self {
            patterns: tracked.patterns.iter().map(Into::into).collect(),
            locks: tracked.locks.iter().map(Into::into).collect(),
            now_unix_ms: tracked.now_unix_ms,
        }
    }
}

/// A tracked name or prefix. A threshold of 0 means none.
#[derive(Debug, Serialize)]
pub struct TrackedPatternJson<'a> {
    namespace: &'a str,
    pattern: &'a str,
    since_unix_ms: u64,
    expect_every_ms: u64,
    held_max_ms: u64,
    wait_max_ms: u64,
    without_metrics: bool,
}

impl<'a> From<&'a TrackedPattern> for TrackedPatternJson<'a> {
    fn from(tracked: &'a TrackedPattern) -> Self {
        Self {
            namespace: &tracked.namespace,
            pattern: &tracked.pattern,
            since_unix_ms: tracked.since_unix_ms,
            expect_every_ms: tracked.expect_every_ms,
            held_max_ms: tracked.held_max_ms,
            wait_max_ms: tracked.wait_max_ms,
            without_metrics: tracked.without_metrics,
        }
    }
}

#[derive(Debug, Serialize)]
struct PatternStatusJson<'a> {
    #[serde(flatten)]
    pattern: Option<TrackedPatternJson<'a>>,
    lock_count: u32,
    full: bool,
}

impl<'a> From<&'a TrackedPatternStatus> for PatternStatusJson<'a> {
    fn from(status: &'a TrackedPatternStatus) -> Self {
        Self { pattern: status.pattern.as_ref().map(Into::into), lock_count: status.lock_count, full: status.full }
    }
}

#[derive(Debug, Serialize)]
struct TrackedLockJson<'a> {
    namespace: &'a str,
    name: &'a str,
    pattern: &'a str,
    holders: u32,
    waiters: u32,
    owner: &'a str,
    held_ms: u64,
    longest_wait_ms: u64,
    since_unix_ms: u64,
    last_granted_unix_ms: Option<u64>,
    last_released_unix_ms: Option<u64>,
    last_success_unix_ms: Option<u64>,
    grants: u64,
    expired: u64,
    failed_tries: u64,
    overdue: bool,
    success_overdue: bool,
    last_run_failed: bool,
    last_run_succeeded: bool,
    held_too_long: bool,
    waiting_too_long: bool,
    runs: Vec<HistoryEntryJson<'a>>,
}

impl<'a> From<&'a TrackedLock> for TrackedLockJson<'a> {
    fn from(lock: &'a TrackedLock) -> Self {
        Self {
            namespace: &lock.namespace,
            name: &lock.name,
            pattern: &lock.pattern,
            holders: lock.holders,
            waiters: lock.waiters,
            owner: &lock.owner,
            held_ms: lock.held_ms,
            longest_wait_ms: lock.longest_wait_ms,
            since_unix_ms: lock.since_unix_ms,
            last_granted_unix_ms: lock.last_granted_unix_ms,
            last_released_unix_ms: lock.last_released_unix_ms,
            last_success_unix_ms: lock.last_success_unix_ms,
            grants: lock.grants,
            expired: lock.expired,
            failed_tries: lock.failed_tries,
            overdue: lock.overdue,
            success_overdue: lock.success_overdue,
            last_run_failed: lock.last_run_failed,
            last_run_succeeded: lock.last_run_succeeded,
            held_too_long: lock.held_too_long,
            waiting_too_long: lock.waiting_too_long,
            runs: lock.runs.iter().map(Into::into).collect(),
        }
    }
}
