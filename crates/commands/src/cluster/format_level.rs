//! Suggests the next step of an upgrade, for `cluster status` and `cluster raise-level`.

use leasehold_client::StatusResponse;

use super::group_nodes_by;

/// Returns `None` if no reachable node supports a higher format level than the current one.
pub(super) fn upgrade_advice(status: &StatusResponse) -> Option<String> {
    let by_level = group_nodes_by(&status.nodes, |node| node.level_max);
    let (&lowest, _) = by_level.first_key_value()?;
    let (&highest, _) = by_level.last_key_value()?;
    if highest <= status.level || status.cluster_id.is_empty() {
        return None;
    }
    let raise = "run `leasehold cluster raise-level`";
    Some(if lowest < highest {
        let older = by_level.range(..highest).map(|(level, nodes)| format!("{nodes} (up to level {level})"));
        let older = older.collect::<Vec<_>>().join(", ");
        format!("format level {highest} is not supported by {older}: upgrade or unset level-max, then {raise}")
    } else if status.nodes.iter().all(|node| node.up) {
        format!("all nodes support format level {highest}: {raise} to finish the upgrade; this rules out a rollback")
    } else {
        format!("format level {highest} is not enabled yet: once all nodes are up and upgraded, {raise}")
    })
}
