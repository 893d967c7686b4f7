//! Lists the tracked locks.

use std::cmp::Reverse;

use leasehold_consensus::ReadPacer;
use leasehold_proto::v1;
use leasehold_state_machine::TrackedLockView;

use super::Statistics;
use crate::auth::ClientContext;
use crate::calls::context::{ALL_NAMESPACES, CallTiming, state_lag_ms};
use crate::calls::listing::ListScope;
use crate::convert::{self, saturating_u32};
use crate::error::{CallError, CallResult};
use crate::metrics::tracked::read_tracked_locks;

const RUNS_MAX: u32 = 10;
/// The runs of all locks together, which keeps the response below gRPC's default size limit.
const RESPONSE_RUNS_MAX: usize = 3_000;

impl Statistics {
    /// Returns the tracked locks that the client may read. Linearizable, except for the failed try-locks.
    pub(crate) async fn list_tracked(
        &self,
        message: v1::ListTrackedRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::ListTrackedResponse> {
        if message.runs > RUNS_MAX {
            return Err(CallError::invalid("runs", format!("{} is above the maximum of {RUNS_MAX}", message.runs)));
        }
        let clock = self.context.prepare_read(false, time, &client, ALL_NAMESPACES).await?;
        let now_unix_ms = self.context.node().unix_ms();
        let namespace_filter = Some(message.namespace.as_str()).filter(|namespace| !namespace.is_empty());
        let scope = ListScope { client, namespace_filter };
        let (patterns, names): (Vec<_>, _) = {
            let state = self.context.state();
            scope.authorize(&state)?;
            let patterns = state.tracked_patterns().filter(|(pattern, ..)| scope.includes(&state, &pattern.namespace));
            let patterns = patterns.map(|(pattern, lock_count, full)| v1::TrackedPatternStatus {
                pattern: Some(convert::tracked_pattern(pattern)),
                lock_count: saturating_u32(lock_count),
                full,
            });
            let mut names = state.tracked_lock_names();
            names.retain(|lock| scope.includes(&state, &lock.namespace));
            (patterns.collect(), names)
        };
        ReadPacer::default().record_rows(patterns.len() + names.len()).await;
        let runs = (message.runs as usize).min(RESPONSE_RUNS_MAX / names.len().max(1));
        let locks = read_tracked_locks(self.context.node(), &names, |state, lock| {
            let is_listed = scope.includes(state, lock.namespace);
            is_listed.then(|| describe(lock, runs, state_lag_ms(state, clock), now_unix_ms))
        });
        let mut locks = locks.await;
        if !locks.is_empty() {
            let failed = self.failed_tries().await;
            for lock in &mut locks {
                lock.failed_tries =
                    failed.get(&(lock.namespace.clone(), lock.name.clone())).map_or(0, |tries| tries.count);
            }
        }
        Ok(v1::ListTrackedResponse { patterns, locks, now_unix_ms })
    }
}

fn describe(tracked: TrackedLockView<'_>, runs: usize, lag_ms: u64, now_unix_ms: u64) -> v1::TrackedLock {
    let TrackedLockView { namespace, name, pattern, history, lock } = tracked;
    let lock =
        lock.unwrap_or_else(|| convert::free_lock_view(namespace.to_owned(), name.to_owned())).advanced_by(lag_ms);
    let held_ms = lock.holders.first().map_or(0, |holder| holder.held_ms);
    let longest_wait_ms = lock.longest_wait_ms;
    let last_granted_unix_ms = history.last_run_unix_ms();
    let ms_since = |unix_ms: Option<u64>| now_unix_ms.saturating_sub(unix_ms.unwrap_or(history.since_unix_ms));
    let exceeds = |ms: u64, threshold_ms: u64| threshold_ms > 0 && ms > threshold_ms;
    // Runs can overlap, so the last one to end need not have the highest token.
    let mut records: Vec<_> = history.grants.iter().rev().collect();
    records.sort_by_key(|record| Reverse(record.end.as_ref().map_or(u64::MAX, |end| end.unix_ms)));
    v1::TrackedLock {
        owner: lock.holders.first().map(|holder| holder.owner.clone()).unwrap_or_default(),
        namespace: lock.namespace,
        name: lock.name,
        pattern: pattern.pattern.clone(),
        holders: saturating_u32(lock.holder_count),
        waiters: saturating_u32(lock.waiter_count),
        held_ms,
        longest_wait_ms,
        since_unix_ms: history.since_unix_ms,
        last_granted_unix_ms,
        last_released_unix_ms: history.last_released_unix_ms,
        grants: history.grant_count,
        expired: history.expired_count,
        failed_tries: 0,
        overdue: exceeds(ms_since(last_granted_unix_ms), pattern.expect_every_ms),
        last_success_unix_ms: history.last_success_unix_ms,
        success_overdue: exceeds(ms_since(history.last_nonfailure_unix_ms()), pattern.expect_every_ms),
        last_run_failed: history.has_last_run_failed(),
        last_run_succeeded: history.has_last_run_succeeded,
        held_too_long: exceeds(held_ms, pattern.held_max_ms),
        waiting_too_long: exceeds(longest_wait_ms, pattern.wait_max_ms),
        runs: records.iter().take(runs).map(|record| convert::recorded_entry(history, record)).collect(),
    }
}
