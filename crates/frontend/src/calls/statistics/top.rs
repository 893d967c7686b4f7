//! The busiest locks, namespaces and principals of the last minute, over all nodes.

use std::cmp::Reverse;
use std::time::Duration;

use leasehold_consensus::ReadPacer;
use leasehold_consensus::clock::Clock;
use leasehold_proto::v1;
use leasehold_state_machine::{LogTime, Role};

use super::Statistics;
use crate::activity::{CallCounts, TopReport, sum_by_name};
use crate::auth::ClientContext;
use crate::calls::context::{ALL_NAMESPACES, CallTiming, state_lag_ms};
use crate::calls::listing::ListScope;
use crate::error::CallResult;
use crate::validate;

/// The peer query whose response is a `TopReport`.
pub(super) const QUERY: &[u8] = b"top";
const DEFAULT_LIMIT: usize = 10;
const LIMIT_MAX: usize = 100;
/// The number of locks with waiters that are ranked even without recent calls: those with the longest waits.
const QUEUES_MAX: usize = 256;
/// One in this many rows of the contended locks is reserved for the longest waits, because a stuck lock gets few calls.
const ROWS_PER_LONGEST_WAIT: usize = 5;
/// How long to wait for the leader's clock. Without it, holder ages are as of the last applied entry.
const LEADER_CLOCK_TIMEOUT: Duration = Duration::from_millis(500);

impl Statistics {
    pub(super) fn local_top(&self) -> TopReport {
        self.activity.lock().top(Clock::system().monotonic())
    }

    /// Falls back to the local state, so that it also works while the cluster has no leader.
    pub(crate) async fn top(
        &self,
        message: v1::TopRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::TopResponse> {
        let limit = if message.limit == 0 { DEFAULT_LIMIT } else { LIMIT_MAX.min(message.limit as usize) };
        let namespace = Some(message.namespace).filter(|name| !name.is_empty()).map(validate::namespace).transpose()?;
        let scope = ListScope { client, namespace_filter: namespace.as_deref() };
        if scope.authorize(&self.context.state()).is_err() {
            // This node may not have applied the client's access grant yet. The scan checks again.
            self.context.read_barrier(time).await?;
        }
        let clock_time = CallTiming::start(Some(LEADER_CLOCK_TIMEOUT), self.context.options());
        let clock = self.context.read_barrier(clock_time).await.ok().flatten();
        let queues = scope.scan_contended_locks(self.context.node(), "", None, QUEUES_MAX).await?;
        let (reports, missing_nodes) = self.context.collect_reports(QUERY).await;
        let mut all = self.local_top();
        reports.into_iter().for_each(|report| all.append(report));
        // The reports are bounded, but each pass over them takes thousands of rows.
        let mut pacer = ReadPacer::default();
        pacer.record_rows(all.locks.len()).await;
        let covers_all =
            namespace.is_none() && client.check_role(&self.context.state(), Role::Read, ALL_NAMESPACES).is_ok();
        for entries in [&mut all.locks, &mut all.sources] {
            entries.retain(|entry| covers_all || scope.includes(&self.context.state(), &entry.namespace));
        }

        let mut locks = sum_by_name(&all.locks, |lock| (&lock.namespace, &lock.name));
        pacer.record_rows(all.locks.len()).await;
        let mut contended = locks.clone();
        contended.retain(|_, counts| counts.contended > 0);
        for key in queues.iter().map(|lock| (&*lock.namespace, &*lock.name)) {
            contended.insert(key, *locks.entry(key).or_default());
        }
        let mut contended_entries = Vec::new();
        for lock in contended {
            contended_entries.push(self.with_lock_state(top_entry(lock), clock));
            pacer.record_rows(1).await;
        }
        let by_contention = |lock: &v1::TopEntry| lock.contended.max(lock.waiters.into());
        let longest_waits = &queues[..queues.len().min(limit / ROWS_PER_LONGEST_WAIT)];
        let (reserved, others): (Vec<_>, Vec<_>) = contended_entries.into_iter().partition(|entry| {
            longest_waits.iter().any(|lock| lock.name == entry.name && *lock.namespace == entry.namespace)
        });
        let others = highest(others.into_iter(), by_contention, limit - reserved.len());
        let by_calls = |entry: &v1::TopEntry| entry.calls;
        let busiest = highest(locks.into_iter().map(top_entry), by_calls, limit);
        pacer.record_rows(all.locks.len()).await;
        let namespaces = sum_by_name(&all.sources, |source| (&source.namespace, ""));
        let principals = if covers_all { &all.principals } else { &all.sources };
        let principals = sum_by_name(principals, |source| ("", &source.name));
        Ok(v1::TopResponse {
            window_ms: all.window_ms,
            busiest_locks: busiest.into_iter().map(|lock| self.with_lock_state(lock, clock)).collect(),
            contended_locks: highest(reserved.into_iter().chain(others), by_contention, limit),
            namespaces: highest(namespaces.into_iter().map(top_entry), by_calls, limit),
            principals: highest(principals.into_iter().map(top_entry), by_calls, limit),
            missing_nodes,
        })
    }

    fn with_lock_state(&self, entry: v1::TopEntry, clock: Option<LogTime>) -> v1::TopEntry {
        let state = self.context.state();
        let lock = state.get_lock_truncated(&entry.namespace, &entry.name, 1).unwrap_or_default();
        let held_ms = lock.holders.first().map_or(0, |holder| holder.held_ms + state_lag_ms(&state, clock));
        v1::TopEntry { waiters: u32::try_from(lock.waiter_count).unwrap_or(u32::MAX), held_ms, ..entry }
    }
}

fn top_entry(((namespace, name), counts): ((&str, &str), CallCounts)) -> v1::TopEntry {
    let CallCounts { calls, contended, rate_limited } = counts;
    // A contended lock may have been evicted from the sketch that counts its calls.
    let calls = calls.max(contended + rate_limited);
    v1::TopEntry {
        namespace: namespace.into(),
        name: name.into(),
        calls,
        contended,
        rate_limited,
        ..Default::default()
    }
}

/// Returns the entries with the highest scores above 0. Ties keep their order.
fn highest(
    entries: impl Iterator<Item = v1::TopEntry>,
    score: impl Fn(&v1::TopEntry) -> u64,
    limit: usize,
) -> Vec<v1::TopEntry> {
    let mut entries: Vec<_> = entries.filter(|entry| score(entry) > 0).collect();
    entries.sort_by_key(|entry| Reverse(score(entry)));
    entries.truncate(limit);
    entries
}
