//! Where each node's time went recently: commits, disk, peers, CPU and queues.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_consensus::clock::Clock;
use leasehold_consensus::{HistogramSnapshot, Node, NodeNumber, WriteTimings};
use leasehold_proto::v1;

use super::Statistics;
use crate::activity::cpu_wait;
use crate::auth::ClientContext;
use crate::calls::context::CallTiming;
use crate::error::CallResult;

/// The peer query whose response is a `NodeLatency`.
pub(super) const QUERY: &[u8] = b"latency";

/// Samples since the node started.
#[derive(Debug, Clone, Copy, Default)]
struct Total {
    count: u64,
    ms: f64,
}

impl Total {
    fn of(histogram: &HistogramSnapshot) -> Self {
        Self { count: histogram.counts.iter().sum(), ms: histogram.sum_seconds * 1e3 }
    }

    fn mean_since(self, start: Self) -> Option<f64> {
        (self.count > start.count).then(|| (self.ms - start.ms).max(0.0) / (self.count - start.count) as f64)
    }
}

/// A node's totals at one moment.
#[derive(Debug, Clone)]
pub(super) struct Totals {
    at: Duration,
    calls: u64,
    commit: Total,
    disk: Total,
    heartbeats: BTreeMap<NodeNumber, Total>,
    cpu_wait: Total,
    queue: Total,
}

impl Totals {
    pub(super) fn read(node: &Node, timings: &WriteTimings, calls: u64) -> Self {
        let (waits, (cpu_count, cpu_wait)) = (node.state().stats().waits, cpu_wait::totals());
        Self {
            at: Clock::system().monotonic(),
            calls,
            commit: Total::of(&timings.commit),
            disk: Total::of(&timings.log_sync),
            heartbeats: timings.heartbeats.iter().map(|(peer, histogram)| (*peer, Total::of(histogram))).collect(),
            cpu_wait: Total { count: cpu_count, ms: to_ms(cpu_wait) },
            queue: Total { count: waits.counts.iter().sum(), ms: waits.sum_ms as f64 },
        }
    }
}

impl Statistics {
    fn read_totals(&self, timings: &WriteTimings) -> Totals {
        let calls = self.activity.lock().call_count();
        Totals::read(self.context.node(), timings, calls)
    }

    /// The window covers the previous step and the current one.
    pub(super) fn end_latency_step(&self) {
        let now = self.read_totals(&self.context.node().write_timings());
        let [window_start, step_start] = &mut *self.latency_steps.lock();
        *window_start = std::mem::replace(step_start, now);
    }

    pub(super) fn local_latency(&self) -> v1::NodeLatency {
        let timings = self.context.node().write_timings();
        let (now, start) = (self.read_totals(&timings), self.latency_steps.lock()[0].clone());
        // The median of the probes hides lost packets. The leader's heartbeats show them.
        let to_peer = |(node, probe): (&NodeNumber, &Duration)| {
            let earlier = start.heartbeats.get(node).copied().unwrap_or_default();
            let heartbeat_ms = now.heartbeats.get(node).and_then(|total| total.mean_since(earlier));
            v1::RoundTrip { node: *node, micros: (to_ms(*probe).max(heartbeat_ms.unwrap_or(0.0)) * 1e3) as u64 }
        };
        let stall_ms = Some(to_ms(timings.disk_stall)).filter(|ms| *ms > 0.0);
        v1::NodeLatency {
            node: self.context.node().id(),
            window_ms: now.at.saturating_sub(start.at).as_millis() as u64,
            calls: now.calls.saturating_sub(start.calls),
            commit_ms: now.commit.mean_since(start.commit),
            disk_ms: now.disk.mean_since(start.disk).into_iter().chain(stall_ms).reduce(f64::max),
            peers: timings.round_trips.iter().map(to_peer).collect(),
            cpu_wait_ms: now.cpu_wait.mean_since(start.cpu_wait),
            queued: now.queue.count.saturating_sub(start.queue.count),
            queue_ms: now.queue.mean_since(start.queue),
            waiters: self.context.state().table_sizes().waits as u64,
        }
    }

    /// Needs no leader.
    pub(crate) async fn latency(
        &self,
        _: v1::LatencyRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::LatencyResponse> {
        self.context.authenticate_without_leader(&client, time).await?;
        let (mut nodes, missing_nodes) = self.context.collect_reports(QUERY).await;
        nodes.push(self.local_latency());
        nodes.sort_by_key(|node| node.node);
        Ok(v1::LatencyResponse { nodes, missing_nodes })
    }
}

fn to_ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}
