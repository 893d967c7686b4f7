//! Computes the utilization of limits, for `/metrics` and for the calls that read and change limits.

use leasehold_consensus::{Node, ReadPacer};
use leasehold_state_machine::{Limit, NamespaceUsage};

use super::names::NameFilter;
use super::text::{MetricsText, label};

const METRIC_NAME: &str = "leasehold_limit_use_ratio";
/// Maximum number of namespaces in the metric. Clients create namespaces implicitly, so there can be millions.
pub(crate) const REPORTED_NAMESPACES_MAX: usize = 50;

/// Returns up to `count` namespaces that are closest to their lease limit, fullest first. Considers only those for
/// which `include` returns true.
pub(crate) async fn fullest_namespaces(
    node: &Node,
    count: usize,
    include: impl Fn(&NamespaceUsage) -> bool,
) -> Vec<NamespaceUsage> {
    let (mut fullest, mut pacer) = (Vec::new(), ReadPacer::default());
    for chunk_index in 0.. {
        let Some(usage) = node.state().namespaces_in_chunk(chunk_index) else { break };
        fullest.extend(usage.into_iter().filter(&include));
        keep_fullest(&mut fullest, count);
        pacer.record_chunk().await;
    }
    fullest
}

fn keep_fullest(usage: &mut Vec<NamespaceUsage>, count: usize) {
    let ratio = |usage: &NamespaceUsage| usage_ratio(usage.lease_count, usage.leases_max);
    let fullest_first = |one: &NamespaceUsage, other: &NamespaceUsage| {
        ratio(other).total_cmp(&ratio(one)).then_with(|| one.namespace.cmp(&other.namespace))
    };
    if usage.len() > count {
        usage.select_nth_unstable_by(count, fullest_first);
        usage.truncate(count);
    }
    usage.sort_unstable_by(fullest_first);
}

fn usage_ratio(used: u64, max: u64) -> f64 {
    used as f64 / max.max(1) as f64
}

/// Renders the utilization metric directly. The global metrics recorder is not used, because it would keep reporting
/// each namespace forever.
pub(crate) async fn render(node: &Node, names: &NameFilter<'_>) -> String {
    let cluster = node.state().cluster_usage();
    let fullest = fullest_namespaces(node, REPORTED_NAMESPACES_MAX, |_| true).await;
    let sample = |namespace: String, limit: &str, used, max| {
        (format!("{namespace},{}", label("limit", limit)), usage_ratio(used, max))
    };
    let cluster = cluster.iter().map(|usage| sample(label("namespace", ""), usage.limit, usage.used, usage.max));
    let fullest = fullest.iter().map(|usage| {
        sample(names.namespace(&usage.namespace), Limit::LeasesMax.name(), usage.lease_count, usage.leases_max)
    });
    let mut output = MetricsText::default();
    output.labeled(METRIC_NAME, "gauge", "Utilization of a limit, from 0 to 1", cluster.chain(fullest));
    output.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_fullest_namespaces_are_kept() {
        let entry =
            |name: &str, lease_count, leases_max| NamespaceUsage { namespace: name.into(), lease_count, leases_max };
        let mut usage = vec![entry("a", 5, 100), entry("b", 1, 2), entry("c", 1, 2), entry("d", 99, 100)];
        keep_fullest(&mut usage, 3);
        assert_eq!(usage, [entry("d", 99, 100), entry("b", 1, 2), entry("c", 1, 2)]);
    }
}
