//! The lines of `cluster status` about rejected Redis commands.

use leasehold_client::{RedisRejection, RedisRejections};
use leasehold_command_io::output::{format_duration_ms, sanitize};
use leasehold_json::non_empty;

const ENTRIES_SHOWN_MAX: usize = 10;

/// Describes the most recent rejections. Returns no lines if there are none, because the cluster may have no Redis
/// clients at all.
pub(super) fn summary(rejections: &RedisRejections) -> Vec<String> {
    let mut entries: Vec<_> = rejections.entries.iter().collect();
    entries.sort_by_key(|entry| entry.age_ms);
    let mut lines: Vec<_> = entries.iter().copied().take(ENTRIES_SHOWN_MAX).map(describe).collect();
    if entries.len() > lines.len() {
        lines.push(format!("showing {} of {} Redis rejections: use -o json for all", lines.len(), entries.len()));
    }
    let missing = rejections.unreachable_nodes.iter().map(|node| format!("node {node} (unreachable)"));
    let missing = missing.collect::<Vec<_>>().join(", ");
    if !entries.is_empty() && !missing.is_empty() {
        lines.push(format!("Redis rejections do not include {missing}"));
    }
    lines
}

fn describe(entry: &RedisRejection) -> String {
    let RedisRejection { namespace, client_name, library, address, command, message, count, age_ms, .. } = entry;
    let name = non_empty(client_name).or(non_empty(library));
    let client = name.map_or_else(|| address.clone(), |name| format!("\"{name}\" at {address}"));
    let times = if *count == 1 { "once,".to_owned() } else { format!("{count} times, last") };
    let age = format_duration_ms(age_ms - age_ms % 1_000);
    sanitize(&format!(
        "rejected Redis command {command} from {client} in namespace \"{namespace}\" ({times} {age} ago): {message}"
    ))
}
