//! The node's own metrics. They are computed when `/metrics` is scraped, and cost nothing between scrapes.
//!
//! Names and labels are part of the public interface.

use std::time::Duration;

use leasehold_consensus::{Node, NodeMetrics, ReadPacer, build_id};
use leasehold_os::memory;
use leasehold_platform::net::TlsPolicy;
use leasehold_state_machine::{OwningSide, WAIT_BUCKETS_MS};

use super::names::NameFilter;
use super::text::{MetricsText, duration_histogram};
use super::{ANONYMOUS_CALLS, DENIED_CALLS, namespaces};

/// Renders the node's metrics, followed by those recorded while serving clients.
pub(crate) async fn render(node: &Node, ready: bool, names: &NameFilter<'_>) -> String {
    let mut output = MetricsText::default();
    output.write_all(&node.metrics().await, ready, names);
    let help = "Age of the oldest waiting request";
    output.gauge("leasehold_longest_wait_seconds", help, longest_wait(node).await.as_secs_f64());
    let help =
        "Namespaces, or users of one, that are closed to Redis clients although no Redis is known to own their locks";
    let closed = node
        .state()
        .redis_moves()
        .iter()
        .filter(|record| record.is_closed && record.owner != OwningSide::Redis)
        .count();
    output.gauge("leasehold_redis_closed_namespaces", help, closed);
    let help = "1 while this node is empty, has found no cluster, and waits for `cluster init`";
    output.gauge("leasehold_awaiting_init", help, u8::from(node.awaiting_init_reason().is_some()));
    let help = "Always 1 once the cluster has formed, labeled with its id and whether a restore formed it";
    let labels = node.state().cluster().map(|id| format!("cluster_id=\"{id}\",restored=\"{}\"", id.is_restored()));
    output.labeled("leasehold_cluster_info", "gauge", help, labels.map(|labels| (labels, 1)));
    output.0 + &super::render()
}

async fn longest_wait(node: &Node) -> Duration {
    let (mut longest_ms, mut pacer) = (0, ReadPacer::default());
    for chunk_index in 0.. {
        let Some(wait_ms) = node.state().longest_wait_in_chunk(chunk_index) else { break };
        longest_ms = longest_ms.max(wait_ms);
        pacer.record_chunk().await;
    }
    Duration::from_millis(longest_ms)
}

/// Renders the metrics that track a cluster's migration to TLS.
pub(crate) fn render_tls_metrics(security: Option<&TlsPolicy>, is_exposed: bool) -> String {
    let mut output = MetricsText::default();
    let help = "Plaintext connections to a node that has TLS enabled, by API";
    let counts = security.iter().flat_map(|security| security.plaintext_connection_counts());
    output.counter_by_api("leasehold_plaintext_connections_total", help, counts);
    let help = "1 if other machines can connect without TLS and the settings do not explicitly allow it";
    output.gauge("leasehold_plaintext_exposed", help, u8::from(is_exposed));
    let expires_in = security.and_then(|security| security.tls.expires_in()).map(|expires_in| expires_in.as_secs());
    output.write_metric(
        "leasehold_certificate_expires_seconds",
        "gauge",
        "Time until the certificate, one of its intermediates or its CA expires",
        expires_in,
    );
    output.0
}

/// Renders the counts of anonymous and denied calls, which show whether requiring tokens would lock out clients, or
/// already does.
pub(crate) fn render_access_metrics() -> String {
    let mut output = MetricsText::default();
    let help = "Calls without a token or password, by API";
    output.counter_by_api("leasehold_anonymous_calls_total", help, ANONYMOUS_CALLS.counts());
    let help = "Calls rejected for insufficient permissions, by API";
    output.counter_by_api("leasehold_denied_total", help, DENIED_CALLS.counts());
    output.0
}

impl MetricsText {
    fn write_all(&mut self, node: &NodeMetrics, ready: bool, names: &NameFilter<'_>) {
        self.gauge("leasehold_ready", "1 if this node is ready to serve calls", u8::from(ready));
        self.gauge("leasehold_is_leader", "1 if this node is the leader", u8::from(node.is_leader));
        let help = "1 if this node is the leader or in contact with one";
        self.gauge("leasehold_has_leader", help, u8::from(node.has_leader));
        self.gauge("leasehold_term", "Current Raft term; each election starts a new one", node.term);
        self.gauge("leasehold_voters", "Voting members", node.voter_count);
        let help = "Additional voter failures that the cluster can tolerate; reported by the leader only";
        self.write_metric("leasehold_failures_tolerated", "gauge", help, node.failures_tolerated);
        let help = "1 if this node has the problem, as `cluster health` reports it";
        self.write_header("leasehold_node_problem", "gauge", help);
        for (problem, has_problem) in &node.problems {
            self.write_sample("leasehold_node_problem", &format!("{{problem=\"{problem}\"}}"), u8::from(*has_problem));
        }
        let help = "Always 1, labeled with this node's version, commit and build id, and the cluster's format level";
        self.write_header("leasehold_build_info", "gauge", help);
        let (version, commit, build) = (env!("CARGO_PKG_VERSION"), build_id::commit(), build_id::get());
        let labels =
            format!("{{version=\"{version}\",level=\"{}\",commit=\"{commit}\",build=\"{build}\"}}", node.level);
        self.write_sample("leasehold_build_info", &labels, 1);
        self.gauge("leasehold_format_level", "The cluster's current format level", node.level);
        let help = "The highest format level that this node supports";
        self.gauge("leasehold_format_level_supported", help, node.level_max);
        self.write_log(node);
        self.write_peer_links(node);
        self.write_state(node);
        namespaces::write_apply_stats(self, &node.apply_stats, names);
        self.write_resources(node);
    }

    fn write_log(&mut self, node: &NodeMetrics) {
        let help = "How long the current sync of the log has been running";
        self.gauge("leasehold_disk_stall_seconds", help, node.disk_stall.as_secs_f64());
        let help = "Log index of the last entry that this node has applied";
        self.gauge("leasehold_applied_index", help, node.applied_index);
        let help = "Committed entries that this node has not applied yet";
        self.gauge("leasehold_apply_lag_entries", help, node.apply_lag);
        let help = "Time taken to write and sync log entries to disk";
        self.histogram("leasehold_log_sync_seconds", help, [(String::new(), &node.log_sync_latency)]);
        let help = "Time from proposing a log entry to applying it, measured on the leader";
        self.histogram("leasehold_commit_seconds", help, [(String::new(), &node.commit_latency)]);
        let help = "Heartbeat round-trip time to a peer, measured on the leader";
        let peers = node.heartbeat_latency.iter().map(|(id, snapshot)| (format!("peer=\"{id}\""), snapshot));
        self.histogram("leasehold_peer_seconds", help, peers);
        let help = "State hash comparisons between this node and other members";
        self.counter("leasehold_states_compared_total", help, node.divergence_stats.comparison_count);
        let help = "State hash comparisons that found a mismatch; alert if not 0";
        self.counter("leasehold_states_differ_total", help, node.divergence_stats.mismatch_count);
        let help = "Total time added to leases since startup because this node stalled while it was the leader";
        self.gauge("leasehold_log_time_dropped_seconds", help, node.log_time_dropped.as_secs_f64());
    }

    fn write_peer_links(&mut self, node: &NodeMetrics) {
        let link = "leasehold_peer_link_up";
        self.write_header(link, "gauge", "1 if the peer responds to large messages from this node");
        for (peer, is_up) in &node.peer_links {
            self.write_sample(link, &format!("{{peer=\"{peer}\"}}"), u8::from(*is_up));
        }
        let round_trip = "leasehold_peer_round_trip_seconds";
        let help = "Median round-trip time of the last five probes, for each reachable peer";
        self.write_header(round_trip, "gauge", help);
        for (peer, time) in &node.link_stats.round_trips {
            self.write_sample(round_trip, &format!("{{peer=\"{peer}\"}}"), time.as_secs_f64());
        }
        let help = "This node's wall clock minus the median of the voters' wall clocks";
        let skew = node.link_stats.clock_skew_ms.map(|ms| ms as f64 / 1e3);
        self.write_metric("leasehold_clock_skew_seconds", "gauge", help, skew);
    }

    fn write_state(&mut self, node: &NodeMetrics) {
        let sizes = &node.table_sizes;
        self.gauge("leasehold_locks", "Locks with a holder or a waiter", sizes.locks);
        self.gauge("leasehold_grants", "Held locks, counted once per holder", sizes.grants);
        self.gauge("leasehold_leases", "Leases, including those of sessions", sizes.leases);
        self.gauge("leasehold_sessions", "Open sessions", sizes.sessions);
        self.gauge("leasehold_waiters", "Requests waiting for locks", sizes.waits);
        let ended = "leasehold_leases_ended_total";
        self.write_header(ended, "counter", "Leases that ended while this node was the leader, by reason");
        for (reason, count) in node.apply_stats.leases_ended() {
            self.write_sample(ended, &format!("{{reason=\"{reason}\"}}"), count);
        }
        let help = "Time that requests waited for locks, measured from log timestamps on the leader; excludes \
             immediate grants";
        let waits = duration_histogram(&WAIT_BUCKETS_MS, &node.apply_stats.waits);
        self.histogram("leasehold_lock_wait_seconds", help, [(String::new(), waits)]);
    }

    fn write_resources(&mut self, node: &NodeMetrics) {
        let help = "Memory used by this node's process";
        self.write_metric("leasehold_memory_bytes", "gauge", help, memory::used_bytes());
        let disk = node.disk.unwrap_or_default();
        let help = "Size of the log files, including those reserved for future entries";
        self.write_metric("leasehold_log_bytes", "gauge", help, node.disk.map(|disk| disk.log_bytes));
        let help = "Size of the file system that contains the data directory";
        self.write_metric("leasehold_disk_bytes", "gauge", help, disk.total_and_free_bytes.map(|(size, _)| size));
        let help = "Space available to this node on the file system that contains the data directory";
        self.write_metric("leasehold_disk_free_bytes", "gauge", help, disk.total_and_free_bytes.map(|(_, free)| free));
        let help = "1 if this node keeps changes in memory until the next snapshot instead of checkpointing them";
        self.gauge("leasehold_checkpoint_deferring", help, u8::from(node.deferral_stats.is_deferring));
        let help = "Checkpoints that were deferred because of frequent holds or a large snapshot";
        self.counter("leasehold_checkpoints_deferred_total", help, node.deferral_stats.deferred_checkpoints);
        let help = "Age of this node's latest snapshot";
        self.write_metric("leasehold_snapshot_age_seconds", "gauge", help, disk.snapshot_age.map(|age| age.as_secs()));
    }
}
