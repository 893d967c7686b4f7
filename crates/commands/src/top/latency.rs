//! Names what makes locks slow: queueing, a disk, a link or a CPU.
//!
//! A node that waits for the CPU also syncs and responds late, and a heartbeat can wait for a disk. Each time therefore
//! counts only as far as those do not explain it.

use leasehold_client::{LatencyResponse, NodeLatency, RoundTrip, StatusResponse, TopEntry, TopResponse};
use leasehold_command_io::output::{self, format_age_ms};
use serde::Serialize;

use super::snapshot::missing_nodes_text;

pub(super) const NODE_HEADER: [&str; 6] = ["NODE", "COMMIT", "DISK", "PEERS", "CPU WAIT", "QUEUEING"];

/// Shorter times are normal. A sync on a network disk takes up to 5 ms, and a round trip between zones 2 ms.
const CAUSE_MS_MIN: f64 = 10.0;
/// A commit needs about this many wakeups on each node, and so does a sync or a round trip at worst.
const WAKEUPS: f64 = 3.0;
/// Fewer denials are normal for a job that several hosts try to run.
const DENIALS_MIN: u64 = 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    Queueing,
    Disk,
    Peers,
    Cpu,
}

#[derive(Debug, Serialize)]
struct Cause {
    cause: Kind,
    nodes: Vec<u64>,
    /// The estimated delay of a call.
    ms: f64,
    message: String,
}

#[derive(Debug, Serialize)]
struct NodeRow {
    node: u64,
    commit_ms: Option<f64>,
    disk_ms: Option<f64>,
    /// The longest round trip to a peer.
    peers_ms: Option<f64>,
    cpu_wait_ms: Option<f64>,
    queue_ms: Option<f64>,
}

#[derive(Debug, Serialize)]
pub(super) struct Diagnosis {
    pub(super) window_ms: u64,
    nodes: Vec<NodeRow>,
    /// The largest first, and at most one of each kind.
    causes: Vec<Cause>,
    /// Standby leaders wait for days, so a queue that does not move is no cause by itself.
    waiters: u64,
    /// Clients retry these calls, which only makes them look slow.
    rate_limited: u64,
    missing_nodes: Vec<u64>,
    /// The slowest round trip to a node without a report, as the two nodes and the time. The cause is unknown.
    #[serde(skip)]
    slow_missing_peer: Option<(u64, u64, f64)>,
    #[serde(skip)]
    has_conclusions: bool,
}

impl Diagnosis {
    pub(super) fn new(LatencyResponse { nodes, missing_nodes }: LatencyResponse, top: &TopResponse) -> Self {
        let candidates = [
            queueing(&nodes),
            largest(nodes.iter().filter_map(disk)),
            slowest_link(&nodes),
            largest(nodes.iter().filter_map(cpu)),
        ];
        let mut causes: Vec<_> = candidates.into_iter().flatten().filter(|cause| cause.ms >= CAUSE_MS_MIN).collect();
        causes.sort_by(|one, other| other.ms.total_cmp(&one.ms));
        if causes.iter().all(|cause| cause.cause != Kind::Queueing) {
            causes.extend(top.contended_locks.iter().find_map(polling));
        }
        let rate_limited = top.namespaces.iter().map(|namespace| namespace.rate_limited).sum();
        let waiters = nodes.iter().map(|node| node.waiters).max().unwrap_or(0);
        let row = |node: &NodeLatency| {
            let NodeLatency { commit_ms, disk_ms, cpu_wait_ms, queue_ms, .. } = *node;
            let peers_ms = node.peers.iter().map(round_trip_ms).reduce(f64::max);
            NodeRow { node: node.node, commit_ms, disk_ms, peers_ms, cpu_wait_ms, queue_ms }
        };
        let window_ms = nodes.iter().map(|node| node.window_ms).max().unwrap_or(0);
        let slow_missing_peer = nodes
            .iter()
            .flat_map(|from| from.peers.iter().map(move |to| (from, to.node, round_trip_ms(to))))
            .filter(|(from, to, ms)| missing_nodes.contains(to) && ms - cpu_delay_ms(from) >= CAUSE_MS_MIN)
            .map(|(from, to, ms)| (from.node, to, ms))
            .max_by(|one, other| one.2.total_cmp(&other.2));
        let nodes = nodes.iter().map(row).collect();
        Self {
            window_ms,
            nodes,
            causes,
            waiters,
            rate_limited,
            missing_nodes,
            slow_missing_peer,
            has_conclusions: true,
        }
    }

    /// For a cluster that is unavailable. That explains every delay, so any other cause would mislead.
    pub(super) fn without_conclusions(self) -> Self {
        Self { causes: Vec::new(), has_conclusions: false, ..self }
    }

    pub(super) fn node_rows(&self) -> impl Iterator<Item = [String; NODE_HEADER.len()]> {
        self.nodes.iter().map(|row| {
            let [commit, disk, peers, cpu, queue] =
                [row.commit_ms, row.disk_ms, row.peers_ms, row.cpu_wait_ms, row.queue_ms]
                    .map(|ms| ms.map_or("-".to_owned(), format_ms));
            [row.node.to_string(), commit, disk, peers, cpu, queue]
        })
    }

    /// Returns whether the conclusions start with something that slows locks down.
    pub(super) fn has_cause(&self) -> bool {
        !self.causes.is_empty() || self.rate_limited > 0 || self.slow_missing_peer.is_some()
    }

    /// The cluster is cleared only if it has committed quickly, and every node has reported.
    pub(super) fn conclusions(&self, status: &StatusResponse) -> Vec<String> {
        if !self.has_conclusions {
            return Vec::new();
        }
        let label = |index| if index == 0 { "Slowest" } else { "Also" };
        let causes = self.causes.iter().enumerate();
        let mut lines: Vec<_> = causes.map(|(index, cause)| format!("{}: {}", label(index), cause.message)).collect();
        if self.rate_limited > 0 {
            let (label, count) = (label(lines.len()), self.rate_limited);
            lines.push(format!("{label}: rate limit: {count} calls had to retry: see `leasehold rate-limit ls`"));
        }
        if let Some((from, to, ms)) = self.slow_missing_peer {
            let (label, ms) = (label(lines.len()), format_ms(ms));
            lines.push(format!(
                "{label}: peers: a round trip from node {from} to node {to} takes {ms}: check the network, and the CPU of \
                 node {to}"
            ));
        }
        if !self.missing_nodes.is_empty() {
            lines.push(format!("Unknown: no times from {}", missing_nodes_text(&self.missing_nodes, status)));
        }
        if lines.is_empty() {
            lines.push(match self.nodes.iter().filter_map(|row| row.commit_ms).reduce(f64::max) {
                None => "Unknown: nothing was committed in this time: run this command while locks are slow".to_owned(),
                Some(ms) if ms >= 2.0 * CAUSE_MS_MIN => {
                    format!("Unknown: a commit takes {}, for no single reason", format_ms(ms))
                }
                Some(ms) => {
                    format!("A commit takes {}. If locks take longer, check the client and its network", format_ms(ms))
                }
            });
        }
        if self.waiters > 0 && self.causes.iter().all(|cause| cause.cause != Kind::Queueing) {
            lines.push(format!("Also: queueing: requests that are waiting for a holder now: {}", self.waiters));
        }
        lines
    }
}

fn queueing(nodes: &[NodeLatency]) -> Option<Cause> {
    let queued: u64 = nodes.iter().map(|node| node.queued).sum();
    let total_ms: f64 = nodes.iter().filter_map(|node| Some(node.queue_ms? * node.queued as f64)).sum();
    let calls: u64 = nodes.iter().map(|node| node.calls).sum();
    (queued > 0).then(|| {
        let mean = format_ms(total_ms / queued as f64);
        let message = format!("queueing: {queued} acquires waited {mean} for a holder, in all namespaces together");
        // Each acquire is followed by a release.
        Cause { cause: Kind::Queueing, nodes: Vec::new(), ms: total_ms / queued.max(calls / 2) as f64, message }
    })
}

/// Redis clients and try-locks wait in a loop of their own, whose duration no node sees.
fn polling(TopEntry { name, calls, contended, .. }: &TopEntry) -> Option<Cause> {
    (*contended >= DENIALS_MIN && 2 * contended > *calls).then(|| {
        let message = format!("queueing: {contended} of {calls} calls for {} found it held", output::sanitize(name));
        Cause { cause: Kind::Queueing, nodes: Vec::new(), ms: 0.0, message }
    })
}

fn disk(node: &NodeLatency) -> Option<Cause> {
    let (id, ms) = (node.node, node.disk_ms?);
    let message = format!("disk: node {id} needs {} for a sync: check it with `iostat -x 1`", format_ms(ms));
    Some(Cause { cause: Kind::Disk, nodes: vec![id], ms: ms - cpu_delay_ms(node), message })
}

fn cpu(node: &NodeLatency) -> Option<Cause> {
    let (id, wait) = (node.node, format_ms(node.cpu_wait_ms?));
    let message = format!("CPU: tasks of node {id} wait {wait} to run: check its load and its CPU limit");
    Some(Cause { cause: Kind::Cpu, nodes: vec![id], ms: cpu_delay_ms(node), message })
}

/// Skips a peer without a report, whose CPU may be the cause.
fn slowest_link(nodes: &[NodeLatency]) -> Option<Cause> {
    let link = |from: &NodeLatency, round_trip: &RoundTrip| {
        let to = nodes.iter().find(|node| node.node == round_trip.node)?;
        let explained_ms: f64 = [from, to].iter().map(|node| cpu_delay_ms(node) + node.disk_ms.unwrap_or(0.0)).sum();
        let (ms, [one, other]) = (round_trip_ms(round_trip), [from.node.min(to.node), from.node.max(to.node)]);
        let message =
            format!("peers: a round trip between nodes {one} and {other} takes {}: check the network", format_ms(ms));
        Some(Cause { cause: Kind::Peers, nodes: vec![one, other], ms: ms - explained_ms, message })
    };
    largest(nodes.iter().flat_map(|from| from.peers.iter().filter_map(|round_trip| link(from, round_trip))))
}

fn largest(causes: impl Iterator<Item = Cause>) -> Option<Cause> {
    causes.max_by(|one, other| one.ms.total_cmp(&other.ms))
}

fn cpu_delay_ms(node: &NodeLatency) -> f64 {
    WAKEUPS * node.cpu_wait_ms.unwrap_or(0.0)
}

fn round_trip_ms(round_trip: &RoundTrip) -> f64 {
    round_trip.micros as f64 / 1e3
}

fn format_ms(ms: f64) -> String {
    if ms < 9.95 { format!("{ms:.1}ms") } else { format_age_ms(ms.round() as u64) }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Change = fn(&mut [NodeLatency; 2]);

    #[test]
    fn conclusion_names_the_cause_and_not_its_effects() {
        let table: [(Change, &str); 8] = [
            (|_| {}, "A commit takes 2.0ms"),
            (|nodes| nodes[0].commit_ms = None, "Unknown: nothing was committed"),
            (|nodes| nodes[0].commit_ms = Some(90.0), "Unknown: a commit takes 90ms"),
            (|nodes| nodes[0].peers[0].micros = 40_000, "Slowest: peers: a round trip between nodes 1 and 2"),
            (|nodes| (nodes[0].peers[0].micros, nodes[1].disk_ms) = (40_000, Some(50.0)), "Slowest: disk: node 2"),
            (
                |nodes| {
                    (nodes[0].peers[0].micros, nodes[1].disk_ms, nodes[1].cpu_wait_ms) =
                        (90_000, Some(40.0), Some(30.0))
                },
                "Slowest: CPU: tasks of node 2",
            ),
            (|nodes| (nodes[0].queued, nodes[0].queue_ms) = (400, Some(300.0)), "Slowest: queueing: 400 acquires"),
            (|nodes| (nodes[0].queued, nodes[0].queue_ms) = (1, Some(300.0)), "A commit takes"),
        ];
        for (change, expected) in table {
            let mut nodes = [1, 2].map(|node| NodeLatency {
                node,
                calls: 500,
                commit_ms: (node == 1).then_some(2.0),
                disk_ms: Some(1.0),
                peers: vec![RoundTrip { node: 3 - node, micros: 300 }],
                cpu_wait_ms: Some(0.1),
                ..NodeLatency::default()
            });
            change(&mut nodes);
            let response = |missing_nodes| LatencyResponse { nodes: nodes.to_vec(), missing_nodes };
            let lines = |missing_nodes| {
                Diagnosis::new(response(missing_nodes), &TopResponse::default()).conclusions(&StatusResponse::default())
            };
            assert!(matches!(&lines(vec![])[..], [line] if line.starts_with(expected)), "{:?}", lines(vec![]));
            assert!(lines(vec![3]).iter().all(|line| !line.starts_with("A commit")), "a silent node may be the cause");
        }
    }

    #[test]
    fn slow_link_is_named_although_it_keeps_the_peer_from_reporting() {
        let first_line = |micros| {
            let nodes = vec![NodeLatency { node: 1, peers: vec![RoundTrip { node: 2, micros }], ..Default::default() }];
            let diagnosis = Diagnosis::new(LatencyResponse { nodes, missing_nodes: vec![2] }, &TopResponse::default());
            diagnosis.conclusions(&StatusResponse::default()).remove(0)
        };
        assert!(first_line(400_000).starts_with("Slowest: peers: a round trip from node 1 to node 2 takes 400ms"));
        assert!(first_line(400).starts_with("Unknown: no times from node 2"));
    }

    #[test]
    fn polling_and_rate_limits_are_causes_but_a_standby_is_not() {
        let nodes = vec![NodeLatency { node: 1, commit_ms: Some(2.0), waiters: 1, ..NodeLatency::default() }];
        let lines = |contended, rate_limited| {
            let entry = TopEntry { name: "hot".to_owned(), calls: 100, contended, rate_limited, ..TopEntry::default() };
            let top =
                TopResponse { contended_locks: vec![entry.clone()], namespaces: vec![entry], ..TopResponse::default() };
            Diagnosis::new(LatencyResponse { nodes: nodes.clone(), missing_nodes: Vec::new() }, &top)
                .conclusions(&StatusResponse::default())
        };
        assert!(lines(0, 4)[0].starts_with("Slowest: rate limit: 4 calls"));
        assert_eq!(lines(90, 0), ["Slowest: queueing: 90 of 100 calls for hot found it held"]);
        assert!(lines(1, 0)[0].starts_with("A commit takes") && lines(1, 0)[1].starts_with("Also: queueing"));
    }
}
