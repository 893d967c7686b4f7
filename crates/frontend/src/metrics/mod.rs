//! The Prometheus metrics. This file has those that are recorded while clients are served. [`node_metrics`] and
//! [`limit_use`] compute the others when `/metrics` is scraped.
//!
//! Names and labels are part of the public interface.

pub(crate) mod limit_use;
pub(crate) mod node_metrics;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{LazyLock, OnceLock};
use std::time::Duration;

use foldhash::fast::FixedState;
use leasehold_platform::tls::Protocol;
use metrics::{
    Counter, Gauge, Histogram, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram,
};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use parking_lot::RwLock;
use tokio_util::sync::CancellationToken;

const CALLS: &str = "leasehold_calls_total";
const CALL_SECONDS: &str = "leasehold_call_seconds";
const CONNECTIONS: &str = "leasehold_connections";
const CONNECTIONS_REJECTED: &str = "leasehold_connections_refused_total";
const REDIS_REJECTED: &str = "leasehold_redis_refused_total";
const REDIS_UNCHECKED: &str = "leasehold_redis_unchecked_total";

/// Upper bounds of the latency buckets, in seconds: from less than a durable append takes to more than an election
/// takes.
const LATENCY_BUCKETS: [f64; 12] = [0.0005, 0.001, 0.002, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0];

const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

/// The API through which a call comes: the label `api`, and its legacy alias `door`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Api {
    /// A unary call of `LockService`.
    Grpc,
    /// An operation on a `Connect` stream.
    Connect,
    /// Dapr's API over gRPC.
    DaprGrpc,
    /// Dapr's API over HTTP.
    DaprHttp,
    /// The Redis protocol.
    Redis,
    /// Leasehold's own API over HTTP. Connections to its port have this label, too, whatever they are used for.
    Http,
    /// A request on the WebSocket of the HTTP port.
    WebSocket,
}

impl Api {
    /// The name in metrics, logs and the metadata of grants.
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

    /// What its clients speak.
    pub(crate) fn protocol(self) -> Protocol {
        match self {
            Self::Grpc | Self::Connect | Self::DaprGrpc => Protocol::Grpc,
            Self::DaprHttp | Self::Http | Self::WebSocket => Protocol::Http,
            Self::Redis => Protocol::Redis,
        }
    }
}

/// The doors whose calls take rights.
const ALL_APIS: [Api; 7] =
    [Api::Grpc, Api::Connect, Api::DaprGrpc, Api::DaprHttp, Api::Redis, Api::Http, Api::WebSocket];

/// Numbers of calls, by door. Those of unnamed callers are counted for each call, so it must cost next to nothing.
#[derive(Debug)]
pub(crate) struct ApiCounters([AtomicU64; ALL_APIS.len()]);

/// Anonymous calls that need a permission, since the process started.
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

    /// The name of each API, and its count.
    pub(crate) fn counts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        ALL_APIS.into_iter().map(Api::name).zip(self.0.iter().map(|number| number.load(Ordering::Relaxed)))
    }
}

/// The recorder of the process. Frontends in the same process, as in tests, share it.
static RECORDER: OnceLock<Option<PrometheusHandle>> = OnceLock::new();

/// Starts counting. Further calls do nothing.
pub(crate) fn install() {
    RECORDER.get_or_init(|| {
        let builder = PrometheusBuilder::new();
        let builder = builder.set_buckets_for_metric(Matcher::Full(CALL_SECONDS.into()), &LATENCY_BUCKETS).ok()?;
        let recorder = builder.build_recorder();
        let handle = recorder.handle();
        // If the process has another recorder already, `/metrics` is empty.
        metrics::set_global_recorder(recorder).ok()?;
        describe_counter!(CALLS, "Completed calls, by API, call and result");
        describe_histogram!(
            CALL_SECONDS,
            metrics::Unit::Seconds,
            "Time from a call's arrival to its response, by API and call"
        );
        describe_gauge!(CONNECTIONS, "Open connections, by API");
        describe_counter!(
            CONNECTIONS_REJECTED,
            "Client connections rejected because of the connection limit or the open file limit"
        );
        describe_counter!(REDIS_REJECTED, "Redis commands and scripts that were rejected and had no effect, by kind");
        describe_counter!(REDIS_UNCHECKED, "Unsafe Redis operations that a policy setting allowed, by operation");
        // A counter that begins with its first event hides this event from `increase`.
        counter!(CONNECTIONS_REJECTED).increment(0);
        Some(handle)
    });
}

/// All of this as text.
pub(crate) fn render() -> String {
    RECORDER.get().and_then(Option::as_ref).map(PrometheusHandle::render).unwrap_or_default()
}

/// Sorts samples into their buckets now and then, until `stop`. Otherwise they pile up while nothing reads `/metrics`.
pub(crate) async fn run_upkeep(stop: CancellationToken) {
    while stop.run_until_cancelled(tokio::time::sleep(UPKEEP_INTERVAL)).await.is_some() {
        if let Some(Some(handle)) = RECORDER.get() {
            handle.run_upkeep();
        }
    }
}

/// The handles for one call of one door. There are few, and they live as long as the process.
struct CallMetrics {
    ok_count: Counter,
    latency: Histogram,
}

/// Kept, because the look-up of a metric by its labels allocates, and there are ten thousands of calls a second.
static CALL_METRICS: LazyLock<RwLock<CallMetricsMap>> = LazyLock::new(RwLock::default);

/// The hash needs no seed, because clients cannot choose the keys.
type CallMetricsMap = HashMap<(Api, &'static str), &'static CallMetrics, FixedState>;

impl CallMetrics {
    fn get_or_register(api: Api, call: &'static str) -> &'static Self {
        if let Some(handles) = CALL_METRICS.read().get(&(api, call)) {
            return handles;
        }
        CALL_METRICS.write().entry((api, call)).or_insert_with(|| {
            let ok_count = calls_counter(api, call, "ok");
            let latency = histogram!(CALL_SECONDS, "door" => api.name(), "call" => call, "api" => api.name());
            Box::leak(Box::new(Self { ok_count, latency }))
        })
    }
}

fn calls_counter(api: Api, call: &'static str, result: &'static str) -> Counter {
    counter!(CALLS, "door" => api.name(), "call" => call, "result" => result, "api" => api.name())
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

/// Counts the open connections of a door.
#[derive(Clone)]
pub(crate) struct ConnectionGauge(Gauge);

/// An open connection. Dropping this ends its count.
pub(crate) struct ConnectionGaugeGuard(Gauge);

impl ConnectionGauge {
    pub(crate) fn for_api(api: Api) -> Self {
        Self(gauge!(CONNECTIONS, "door" => api.name(), "api" => api.name()))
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

/// Counts a connection that was rejected.
pub(crate) fn record_rejected_connection() {
    counter!(CONNECTIONS_REJECTED).increment(1);
}

/// Counts a command or script of a Redis client that was refused without effect.
pub(crate) fn record_redis_rejection(kind: &'static str) {
    counter!(REDIS_REJECTED, "kind" => kind).increment(1);
}

/// Counts what a policy for Redis clients allowed.
pub(crate) fn record_redis_unchecked(operation: &'static str) {
    counter!(REDIS_UNCHECKED, "what" => operation, "operation" => operation).increment(1);
}
