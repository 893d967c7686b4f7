//! Prometheus metrics. This file defines those that are recorded while serving clients. The submodules
//! compute the others when `/metrics` is scraped.
//!
//! Names and labels are part of the public interface.

pub(crate) mod limit_use;
pub(crate) mod names;
pub(crate) mod namespaces;
pub(crate) mod node_metrics;
mod text;
pub(crate) mod tracked;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{LazyLock, OnceLock};
use std::time::Duration;

use foldhash::fast::FixedState;
use leasehold_consensus::{Node, Readiness};
use leasehold_platform::tls::Protocol;
use metrics::{
    Counter, Gauge, Histogram, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram,
};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use parking_lot::RwLock;
use tokio_util::sync::CancellationToken;

const CALLS_TOTAL: &str = "leasehold_calls_total";
const CALL_SECONDS: &str = "leasehold_call_seconds";
const OPEN_CONNECTIONS: &str = "leasehold_connections";
const CONNECTIONS_REJECTED: &str = "leasehold_connections_refused_total";
const REDIS_REJECTED_TOTAL: &str = "leasehold_redis_refused_total";
const REDIS_UNCHECKED_TOTAL: &str = "leasehold_redis_unchecked_total";

/// Upper bounds of the latency buckets, in seconds. The lowest is shorter than a synced log append, and the highest is
/// longer than an election.
const LATENCY_BUCKETS: [f64; 12] = [0.0005, 0.001, 0.002, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0];

const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

/// The API on which a call arrived. Reported in the `api` label.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Api {
    /// A native gRPC call other than `Connect`.
    Grpc,
    /// An operation on a `Connect` stream.
    Connect,
    /// The Dapr API over gRPC.
    DaprGrpc,
    /// The Dapr API over HTTP.
    DaprHttp,
    /// The Redis protocol.
    Redis,
    /// The native HTTP API. All connections to the HTTP port have this label, regardless of how they are used.
    Http,
    /// A request on a WebSocket of the HTTP port.
    WebSocket,
}

impl Api {
    /// Returns the name used in metrics, logs and grant metadata.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Grpc => "grpc",
            Self::Connect => "connect",
            Self::DaprGrpc => "dapr-grpc",
            Self::DaprHttp => "dapr-http",
            Self::Redis => "redis",
            Self::Http => "http",
            Self::WebSocket => "websocket",
        }
    }

    pub(crate) fn protocol(self) -> Protocol {
        match self {
            Self::Grpc | Self::Connect | Self::DaprGrpc => Protocol::Grpc,
            Self::DaprHttp | Self::Http | Self::WebSocket => Protocol::Http,
            Self::Redis => Protocol::Redis,
        }
    }
}

/// All APIs, in discriminant order.
pub const ALL_APIS: [Api; 7] =
    [Api::Grpc, Api::Connect, Api::DaprGrpc, Api::DaprHttp, Api::Redis, Api::Http, Api::WebSocket];

/// Call counters, one per API. Every anonymous call increments one, so they must be very cheap.
#[derive(Debug)]
pub(crate) struct ApiCounters([AtomicU64; ALL_APIS.len()]);

/// Number of calls since the process started that need a permission but had no token or password.
pub(crate) static ANONYMOUS_CALLS: ApiCounters = ApiCounters::new();
/// Calls that were denied for lack of permission, since the process started.
pub(crate) static DENIED_CALLS: ApiCounters = ApiCounters::new();

impl ApiCounters {
    const fn new() -> Self {
        Self([const { AtomicU64::new(0) }; ALL_APIS.len()])
    }

    pub(crate) fn increment(&self, api: Api) {
        if let Some(number) = self.0.get(api as usize) {
            number.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the name and count of each API.
    pub(crate) fn counts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        ALL_APIS.into_iter().map(Api::name).zip(self.0.iter().map(|number| number.load(Ordering::Relaxed)))
    }
}

/// The process-wide recorder. Frontends in the same process, as in tests, share it.
static RECORDER: OnceLock<Option<PrometheusHandle>> = OnceLock::new();

/// Installs the global metrics recorder. Subsequent calls do nothing.
pub(crate) fn install_recorder() {
    RECORDER.get_or_init(|| {
        let builder = PrometheusBuilder::new();
        let builder = builder.set_buckets_for_metric(Matcher::Full(CALL_SECONDS.into()), &LATENCY_BUCKETS).ok()?;
        let recorder = builder.build_recorder();
        let handle = recorder.handle();
        // If another recorder is already installed, these metrics are missing from `/metrics`.
        metrics::set_global_recorder(recorder).ok()?;
        describe_counter!(CALLS_TOTAL, "Completed calls, by API, call and result");
        describe_histogram!(
            CALL_SECONDS,
            metrics::Unit::Seconds,
            "Time from a call's arrival to its response, by API and call"
        );
        describe_gauge!(OPEN_CONNECTIONS, "Open connections, by API");
        describe_counter!(
            CONNECTIONS_REJECTED,
            "Client connections rejected because of the connection limit or the open file limit"
        );
        describe_counter!(
            REDIS_REJECTED_TOTAL,
            "Redis commands and scripts that were rejected and had no effect, by kind"
        );
        describe_counter!(REDIS_UNCHECKED_TOTAL, "Unsafe Redis operations that a policy setting allowed, by operation");
        // Initialize the counter to 0. Otherwise `increase()` in Prometheus would miss the first event.
        counter!(CONNECTIONS_REJECTED).increment(0);
        Some(handle)
    });
}

/// Renders the recorded metrics in the Prometheus text format.
pub(crate) fn render() -> String {
    RECORDER.get().and_then(Option::as_ref).map(PrometheusHandle::render).unwrap_or_default()
}

/// Returns false while the node has no leader, replays its log or lags. It then omits the series about individual locks
/// and holders, because an old time of the last grant would fire an alert.
fn is_up_to_date(node: &Node) -> bool {
    matches!(node.readiness(), Readiness::Ready | Readiness::NoNewGrants(_))
}

/// Periodically drains histogram samples into their buckets until `stop` is canceled. Otherwise they would accumulate
/// while `/metrics` is not scraped.
pub(crate) async fn run_upkeep(stop: CancellationToken) {
    while stop.run_until_cancelled(tokio::time::sleep(UPKEEP_INTERVAL)).await.is_some() {
        if let Some(Some(handle)) = RECORDER.get() {
            handle.run_upkeep();
        }
    }
}

/// The metric handles for one kind of call on one API. There are only a few, and they are never freed.
struct CallMetrics {
    ok_count: Counter,
    latency: Histogram,
}

/// Cache of metric handles. Looking up a metric by its labels allocates, and there are tens of thousands of calls per
/// second.
static CALL_METRICS: LazyLock<RwLock<CallMetricsMap>> = LazyLock::new(RwLock::default);

/// Metric handles by API and call name. The hasher needs no random seed, because clients cannot choose the keys.
type CallMetricsMap = HashMap<(Api, &'static str), &'static CallMetrics, FixedState>;

impl CallMetrics {
    fn get_or_register(api: Api, call: &'static str) -> &'static Self {
        if let Some(handles) = CALL_METRICS.read().get(&(api, call)) {
            return handles;
        }
        CALL_METRICS.write().entry((api, call)).or_insert_with(|| {
            let ok_count = calls_counter(api, call, "ok");
            let latency = histogram!(CALL_SECONDS, "call" => call, "api" => api.name());
            Box::leak(Box::new(Self { ok_count, latency }))
        })
    }
}

fn calls_counter(api: Api, call: &'static str, result: &'static str) -> Counter {
    counter!(CALLS_TOTAL, "call" => call, "result" => result, "api" => api.name())
}

/// Counts a completed call, and records its duration.
pub(crate) fn record_call(api: Api, call: &'static str, result: &'static str, elapsed: Duration) {
    let handles = CallMetrics::get_or_register(api, call);
    if result == "ok" {
        handles.ok_count.increment(1);
    } else {
        calls_counter(api, call, result).increment(1);
    }
    handles.latency.record(elapsed.as_secs_f64());
}

/// The gauge of open connections for one API.
#[derive(Clone)]
pub(crate) struct ConnectionGauge(Gauge);

/// Decrements the connection gauge when dropped.
pub(crate) struct ConnectionGaugeGuard(Gauge);

impl ConnectionGauge {
    pub(crate) fn for_api(api: Api) -> Self {
        Self(gauge!(OPEN_CONNECTIONS, "api" => api.name()))
    }

    pub(crate) fn track(&self) -> ConnectionGaugeGuard {
        self.0.increment(1.0);
        ConnectionGaugeGuard(self.0.clone())
    }
}

impl Drop for ConnectionGaugeGuard {
    fn drop(&mut self) {
        self.0.decrement(1.0);
    }
}

pub(crate) fn record_rejected_connection() {
    counter!(CONNECTIONS_REJECTED).increment(1);
}

/// Counts a Redis command or script that was rejected and had no effect.
pub(crate) fn record_redis_rejection(kind: &'static str) {
    counter!(REDIS_REJECTED_TOTAL, "kind" => kind).increment(1);
}

/// Counts an unsafe Redis operation that a policy setting allowed.
pub(crate) fn record_redis_unsafe_operation(operation: &'static str) {
    counter!(REDIS_UNCHECKED_TOTAL, "operation" => operation).increment(1);
}
