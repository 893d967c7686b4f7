//! How full limits are, for `/metrics` and for people who change limits.

use std::fmt::Write;

use leasehold_consensus::Node;
use leasehold_state_machine::{Limit, NamespaceUse};

const RATIO: &str = "leasehold_limit_use_ratio";
/// Namespaces that the metric tells of. Clients make namespaces by using them, so there can be millions.
const NAMESPACES_TOLD: usize = 50;

/// The namespaces that are nearest to their limit of leases, the fullest first. Only those count that `counts` accepts.
pub(crate) async fn fullest_namespaces(
    node: &Node,
    most: usize,
    counts: impl Fn(&NamespaceUse) -> bool,
) -> Vec<NamespaceUse> {
    let mut fullest = Vec::new();
    for part in 0.. {
        let Some(found) = node.state().namespaces_in_part(part) else { break };
        fullest.extend(found.into_iter().filter(&counts));
        keep_fullest(&mut fullest, most);
        tokio::task::consume_budget().await;
    }
    fullest
}

fn keep_fullest(found: &mut Vec<NamespaceUse>, most: usize) {
    let ratio = |found: &NamespaceUse| ratio(found.leases, found.leases_max);
    found.sort_unstable_by(|one, other| {
        ratio(other).total_cmp(&ratio(one)).then_with(|| one.namespace.cmp(&other.namespace))
    });
    found.truncate(most);
}

fn ratio(used: u64, max: u64) -> f64 {
    used as f64 / max.max(1) as f64
}

/// The lines of the metric. The recorder of the other metrics would tell of a namespace for ever, so this one is
/// written here.
pub(crate) async fn metric(node: &Node) -> String {
    let cluster = node.state().cluster_use();
    let mut text = format!("# HELP {RATIO} Utilization of a limit, from 0 to 1\n# TYPE {RATIO} gauge\n");
    for limit in cluster {
        write_line(&mut text, "", limit.limit, ratio(limit.used, limit.max));
    }
    for found in fullest_namespaces(node, NAMESPACES_TOLD, |_| true).await {
        let full = ratio(found.leases, found.leases_max);
        write_line(&mut text, &found.namespace, Limit::LeasesMax.name(), full);
    }
    text
}

fn write_line(text: &mut String, namespace: &str, limit: &str, ratio: f64) {
    // No namespace has a control character in its name.
    let namespace = namespace.replace('\\', r"\\").replace('"', r#"\""#);
    // Writing to a String cannot fail.
    let _always = writeln!(text, r#"{RATIO}{{namespace="{namespace}",limit="{limit}"}} {ratio}"#);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_fullest_namespaces_are_told_of() {
        let one = |name: &str, leases, leases_max| NamespaceUse { namespace: name.into(), leases, leases_max };
        let mut found = vec![one("a", 5, 100), one("b", 1, 2), one("c", 1, 2), one("d", 99, 100)];
        keep_fullest(&mut found, 3);
        assert_eq!(found, [one("d", 99, 100), one("b", 1, 2), one("c", 1, 2)]);
    }

    #[test]
    fn names_are_quoted_for_prometheus() {
        let mut text = String::new();
        write_line(&mut text, r#"a "b" \c"#, "leases_max", 0.5);
        assert_eq!(text, "leasehold_limit_use_ratio{namespace=\"a \\\"b\\\" \\\\c\",limit=\"leases_max\"} 0.5\n");
    }
}
