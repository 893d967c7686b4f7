//! Metrics by namespace and by principal. Each has a bounded number of names, and folds the rest into [`OTHER`].

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_consensus::{Node, ReadPacer};
use leasehold_state_machine::{ApplyStats, HOLD_BUCKETS_MS, NamespaceStats, STATS_NAMESPACES_MAX, WAIT_BUCKETS_MS};

use super::names::NameFilter;
use super::text::{MetricsText, duration_histogram, label, seconds};
use crate::activity::{CallCounts, CallTotals, OTHER};

/// Renders the calls that this node has served.
pub(crate) fn render_calls(totals: &CallTotals, with_principals: bool, names: &NameFilter<'_>) -> String {
    let mut output = MetricsText::default();
    let namespaces = |count| samples(|name| names.namespace_or_other(name), &totals.namespaces, count);
    let principals = if with_principals { &totals.principals[..] } else { &[] };
    let principals = |count| samples(|name| label("principal", name), principals, count);
    let help = "Calls that this node has served, by namespace";
    output.labeled("leasehold_namespace_calls_total", "counter", help, namespaces(|counts| counts.calls));
    let help = "Failed try-locks and requests that had to queue, by namespace";
    output.labeled("leasehold_namespace_contended_total", "counter", help, namespaces(|counts| counts.contended));
    let help = "Calls that this node has served, by principal; needs the setting metrics-principals";
    output.labeled("leasehold_principal_calls_total", "counter", help, principals(|counts| counts.calls));
    let help = "Calls delayed or rejected by a rate limit, by principal; needs the setting metrics-principals";
    output.labeled("leasehold_principal_rate_limited_total", "counter", help, principals(|counts| counts.rate_limited));
    output.0
}

fn samples(
    to_label: impl Fn(&str) -> String,
    totals: &[(String, CallCounts)],
    count: fn(&CallCounts) -> u64,
) -> Vec<(String, u64)> {
    totals.iter().map(|(name, counts)| (to_label(name), count(counts))).collect()
}

/// Writes what this node has recorded as the leader.
pub(super) fn write_apply_stats(output: &mut MetricsText, stats: &ApplyStats, names: &NameFilter<'_>) {
    let mut namespaces = stats.namespaces.clone();
    add_stats(namespaces.entry(OTHER.into()).or_default(), &stats.other_namespaces);
    let series = || namespaces.iter().map(|(name, stats)| (names.namespace_or_other(name), stats));
    let help = "Time that requests waited for locks, by namespace, measured on the leader; excludes immediate grants";
    let waits = series().map(|(label, stats)| (label, duration_histogram(&WAIT_BUCKETS_MS, &stats.waits)));
    output.histogram("leasehold_namespace_wait_seconds", help, waits);
    let help = "Time from a grant to its end, by namespace, measured on the leader";
    let holds = series().map(|(label, stats)| (label, duration_histogram(&HOLD_BUCKETS_MS, &stats.holds)));
    output.histogram("leasehold_namespace_hold_seconds", help, holds);
    let help = "Leases that expired while this node was the leader, by namespace";
    let expired = series().map(|(label, stats)| (label, stats.leases_expired));
    output.labeled("leasehold_namespace_leases_expired_total", "counter", help, expired);
}

fn add_stats(total: &mut NamespaceStats, part: &NamespaceStats) {
    total.leases_expired += part.leases_expired;
    for (total, part) in [(&mut total.waits, &part.waits), (&mut total.holds, &part.holds)] {
        total.sum_ms = total.sum_ms.saturating_add(part.sum_ms);
        total.counts.iter_mut().zip(part.counts).for_each(|(total, count)| *total += count);
    }
}

/// Scans all grants. The state is locked for one chunk at a time.
pub(crate) async fn render_oldest_holders(node: &Node, names: &NameFilter<'_>) -> String {
    let (mut oldest, mut pacer) = (OldestHolders::default(), ReadPacer::default());
    if super::is_up_to_date(node) {
        for chunk_index in 0.. {
            match node.state().holder_ages_in_chunk(chunk_index) {
                Some(ages) => ages.for_each(|(namespace, age_ms)| oldest.record(namespace, age_ms)),
                None => break,
            }
            oldest.fold_youngest();
            pacer.record_chunk().await;
        }
    }
    oldest.render(|name| names.namespace_or_other(name))
}

#[derive(Default)]
struct OldestHolders {
    ages_ms: BTreeMap<Arc<str>, u64>,
    other_ms: Option<u64>,
    /// The greatest age that was folded into `other_ms`. A younger grant cannot change the result.
    folded_ms: u64,
}

impl OldestHolders {
    fn record(&mut self, namespace: &Arc<str>, age_ms: u64) {
        if age_ms < self.folded_ms {
            return;
        }
        if &**namespace == OTHER {
            self.other_ms = self.other_ms.max(Some(age_ms));
        } else if let Some(oldest_ms) = self.ages_ms.get_mut(namespace) {
            *oldest_ms = age_ms.max(*oldest_ms);
        } else {
            self.ages_ms.insert(Arc::clone(namespace), age_ms);
        }
    }

    /// Keeps the namespaces with the oldest holders.
    fn fold_youngest(&mut self) {
        if self.ages_ms.len() > STATS_NAMESPACES_MAX {
            let mut ages: Vec<_> = std::mem::take(&mut self.ages_ms).into_iter().collect();
            let (_, (_, age_ms), _) = ages.select_nth_unstable_by_key(STATS_NAMESPACES_MAX, |(_, ms)| Reverse(*ms));
            self.other_ms = self.other_ms.max(Some(*age_ms));
            self.folded_ms = *age_ms;
            self.ages_ms.extend(ages.into_iter().take(STATS_NAMESPACES_MAX));
        }
    }

    fn render(mut self, to_label: impl Fn(&str) -> String) -> String {
        self.fold_youngest();
        self.ages_ms.extend(self.other_ms.map(|age_ms| (OTHER.into(), age_ms)));
        let ages = self.ages_ms.iter().map(|(name, age_ms)| (to_label(name), seconds(*age_ms)));
        let (mut output, help) = (MetricsText::default(), "Age of the oldest current grant, by namespace");
        output.labeled("leasehold_namespace_oldest_holder_seconds", "gauge", help, ages);
        output.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespaces_with_the_youngest_holders_are_folded() {
        let mut oldest = OldestHolders::default();
        for number in 0..300 {
            oldest.record(&format!("n{number}").into(), number * 1_000);
            oldest.fold_youngest();
        }
        oldest.record(&"n0".into(), 900_000);
        oldest.record(&OTHER.into(), 5_000);
        let text = oldest.render(|name| label("namespace", name));
        assert_eq!(text.matches("{namespace=").count(), STATS_NAMESPACES_MAX + 1);
        for sample in ["\"n0\"} 900\n", "\"n201\"} 201\n", "\"other\"} 200\n"] {
            assert!(text.contains(sample), "no {sample} in {text}");
        }
    }
}
