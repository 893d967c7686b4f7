//! Metrics of tracked locks.

use std::collections::BTreeMap;

use leasehold_consensus::{Node, ReadPacer};
use leasehold_state_machine::{LockName, StateMachine, TrackedLockView};

use super::names::NameFilter;
use super::text::{MetricsText, seconds};
use crate::activity::FailedTries;

/// Reading a tracked lock, which compares its name with every pattern, costs about as much as copying this many rows.
const ROWS_PER_TRACKED_LOCK: usize = 8;

/// The name, the help text and the value of a metric. A lock without a value has no series.
type LockMetric = (&'static str, &'static str, fn(&TrackedLockView<'_>) -> Option<f64>);

const LOCK_METRICS: [LockMetric; 14] = [
    ("leasehold_tracked_holders", "Holders of a tracked lock", |view| {
        Some(view.lock.as_ref().map_or(0.0, |lock| lock.holder_count as f64))
    }),
    ("leasehold_tracked_waiters", "Requests waiting for a tracked lock", |view| {
        Some(view.lock.as_ref().map_or(0.0, |lock| lock.waiter_count as f64))
    }),
    ("leasehold_tracked_holder_age_seconds", "Age of a tracked lock's oldest current grant, or 0", |view| {
        Some(view.lock.as_ref().and_then(|lock| lock.holders.first()).map_or(0.0, |holder| seconds(holder.held_ms)))
    }),
    ("leasehold_tracked_longest_wait_seconds", "Age of the oldest request in a tracked lock's queue, or 0", |view| {
        Some(view.lock.as_ref().map_or(0.0, |lock| seconds(lock.longest_wait_ms)))
    }),
    ("leasehold_tracked_last_grant_timestamp_seconds", "Unix time of a tracked lock's last grant, if any", |view| {
        view.history.last_run_unix_ms().map(seconds)
    }),
    (
        "leasehold_tracked_last_release_timestamp_seconds",
        "Unix time of a tracked lock's last release, if any",
        |view| view.history.last_released_unix_ms.map(seconds),
    ),
    (
        "leasehold_tracked_last_success_timestamp_seconds",
        "Unix time of a tracked lock's last release with the exit status 0, or 0",
        |view| Some(view.history.last_success_unix_ms.map_or(0.0, seconds)),
    ),
    (
        "leasehold_tracked_last_nonfailure_timestamp_seconds",
        "Unix time of a tracked lock's last run that succeeded or had an unknown outcome, if any",
        |view| view.history.last_nonfailure_unix_ms().map(seconds),
    ),
    ("leasehold_tracked_since_timestamp_seconds", "Unix time at which tracking of a lock began", |view| {
        Some(seconds(view.history.since_unix_ms))
    }),
    ("leasehold_tracked_grants_total", "Grants of a tracked lock in the whole cluster", |view| {
        Some(view.history.grant_count as f64)
    }),
    ("leasehold_tracked_expired_total", "Expired grants of a tracked lock in the whole cluster", |view| {
        Some(view.history.expired_count as f64)
    }),
    (
        "leasehold_tracked_expect_every_seconds",
        "Alert threshold for the time since the last grant or success, if set",
        |view| threshold(view.pattern.expect_every_ms),
    ),
    ("leasehold_tracked_held_max_seconds", "Alert threshold for the age of a grant, if set", |view| {
        threshold(view.pattern.held_max_ms)
    }),
    ("leasehold_tracked_wait_max_seconds", "Alert threshold for the age of a waiting request, if set", |view| {
        threshold(view.pattern.wait_max_ms)
    }),
];

fn threshold(ms: u64) -> Option<f64> {
    (ms > 0).then(|| seconds(ms))
}

/// Returns what `read` returns for those of `names` that are tracked. The state is locked for one of them at a time.
pub(crate) async fn read_tracked_locks<T>(
    node: &Node,
    names: &[LockName],
    read: impl Fn(&StateMachine, TrackedLockView<'_>) -> Option<T>,
) -> Vec<T> {
    let (mut results, mut pacer) = (Vec::new(), ReadPacer::default());
    for name in names {
        {
            let state = node.state();
            results.extend(state.tracked_lock(name).and_then(|lock| read(&state, lock)));
        }
        pacer.record_rows(ROWS_PER_TRACKED_LOCK).await;
    }
    results
}

pub(crate) async fn render(
    node: &Node,
    failed: &BTreeMap<(String, String), FailedTries>,
    names: &NameFilter<'_>,
) -> String {
    let (mut tracked, mut prefixes) = (Vec::new(), Vec::new());
    if super::is_up_to_date(node) {
        let state = node.state();
        tracked = state.tracked_lock_names();
        let patterns = state.tracked_patterns();
        let patterns = patterns.filter(|(pattern, ..)| pattern.prefix().is_some() && !pattern.without_metrics);
        prefixes.extend(patterns.map(|(pattern, _, is_full)| (pattern.clone(), is_full)));
    }
    let samples = read_tracked_locks(node, &tracked, |_, view| {
        let lock = (view.namespace.to_owned(), view.name.to_owned());
        view.has_metrics().then(|| (lock, LOCK_METRICS.map(|(_, _, value)| value(&view))))
    });
    let (mut locks, mut pacer) = (Vec::new(), ReadPacer::default());
    for (lock, values) in samples.await {
        locks.push((names.lock(&lock.0, "lock", &lock.1), lock, values));
        pacer.record_rows(1).await;
    }
    let mut output = MetricsText::default();
    for (index, (name, help, _)) in LOCK_METRICS.into_iter().enumerate() {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        output.labeled(name, kind, help, locks.iter().filter_map(|(labels, _, values)| Some((labels, values[index]?))));
        pacer.record_rows(locks.len()).await;
    }
    let help = "Failed try-locks of a tracked lock on this node";
    let failed = locks.iter().map(|(labels, lock, _)| (labels, failed.get(lock).map_or(0, |tries| tries.count)));
    output.labeled("leasehold_tracked_failed_tries_total", "counter", help, failed);
    let full = prefixes
        .iter()
        .map(|(pattern, is_full)| (names.lock(&pattern.namespace, "pattern", &pattern.pattern), u8::from(*is_full)));
    output.labeled("leasehold_tracked_prefix_full", "gauge", "1 if a prefix cannot track any more locks", full);
    output.0
}
