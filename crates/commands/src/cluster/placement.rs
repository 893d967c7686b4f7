//! The lines of `cluster status` about round-trip times and leader priorities.

use std::collections::BTreeMap;

use leasehold_client::NodeStatus;

/// Lists one round-trip time per pair of nodes, using the longer one if both have measured it.
pub(super) fn round_trips_summary(nodes: &[NodeStatus]) -> Option<String> {
    let mut pairs: BTreeMap<(u64, u64), u64> = BTreeMap::new();
    for node in nodes {
        for to in &node.round_trips {
            let micros = pairs.entry((node.id.min(to.node), node.id.max(to.node))).or_default();
            *micros = to.micros.max(*micros);
        }
    }
    let describe = |((a, b), micros): (&(u64, u64), &u64)| {
        let decimals = usize::from(*micros < 10_000);
        format!("{a}-{b}: {:.decimals$} ms", *micros as f64 / 1e3)
    };
    let list: Vec<String> = pairs.iter().map(describe).collect();
    (!list.is_empty()).then(|| format!("round trips between nodes {}", list.join(", ")))
}

pub(super) fn leader_priorities_summary(nodes: &[NodeStatus]) -> Option<String> {
    let preferred = nodes.iter().filter(|node| node.leader_priority > 0);
    let list: Vec<String> = preferred.map(|node| format!("{} (node {})", node.leader_priority, node.id)).collect();
    (!list.is_empty()).then(|| format!("leader priority {}", list.join(", ")))
}

#[cfg(test)]
mod tests {
    use leasehold_client::RoundTrip;

    use super::*;

    #[test]
    fn round_trips_summary_lists_each_node_pair_once() {
        let node = |id, to: &[(u64, u64)]| {
            let round_trips = to.iter().map(|&(node, micros)| RoundTrip { node, micros }).collect();
            NodeStatus { id, round_trips, ..Default::default() }
        };
        let nodes = [node(1, &[(2, 310), (3, 120_400)]), node(2, &[(1, 420)]), node(3, &[])];
        assert_eq!(round_trips_summary(&nodes).unwrap(), "round trips between nodes 1-2: 0.4 ms, 1-3: 120 ms");
        assert_eq!((round_trips_summary(&nodes[2..]), leader_priorities_summary(&nodes)), (None, None));
    }
}
