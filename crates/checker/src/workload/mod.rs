//! Concurrent clients that exercise every client operation and record the results. Most use our client library. The
//! others use the plain stubs of `LockService` and `MutexService`, or send holds over the WebSocket.

mod acquires;
mod holds;
mod jobs;
mod pools;
mod probes;
mod raw_grpc;
mod wire_recorder;
mod worker;

pub use holds::{WebSocket, run_hold_callers};
pub use pools::{POOL_TTL, run_pool_client};
pub use probes::{NodeError, NodeObservations, Probes};
pub use raw_grpc::ConnectionPool;
pub use raw_grpc::run_raw_grpc_client;
pub use wire_recorder::WireRecorder;

use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use leasehold_client::{CancellationToken, Client, ClientOptions};
use leasehold_proto::v1;
use rand::RngExt;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::history::{History, RecordSink, Recorder};
use worker::Worker;

/// Resources outside the cluster, one per lock, that clients update with a read-modify-write cycle while they hold the
/// lock.
pub trait ExternalResources: fmt::Debug + Send + Sync + 'static {
    /// Reads the current versions of a lock's resources.
    fn read(&self, worker: u32, lock: &str, token: u64) -> ResourceVersions;
    /// Writes an update based on the versions in `read`.
    fn write(&self, lock: &str, token: u64, read: ResourceVersions);
}

/// The resource versions that a client read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ResourceVersions {
    /// Version of the fenced resource, or `None` if it rejected the token.
    pub fenced_version: Option<u64>,
    /// Version of the unfenced resource.
    pub unfenced_version: u64,
}

/// Observes which node served a try-lock. The history does not record that.
pub trait TryLockObserver: fmt::Debug + Send + Sync + 'static {
    /// Called with the response from the endpoint at this index.
    fn on_response(&self, endpoint_index: usize, response: &v1::AcquireResponse);
}

/// The parameters of a workload.
#[derive(Debug, Clone)]
pub struct WorkloadOptions {
    /// Number of concurrent clients, each with its own connections.
    pub client_count: u32,
    /// The HTTP address of each node, in the order of the endpoints. Without them, the workload uses only
    /// `LockService`.
    pub http_endpoints: Vec<String>,
    /// The cluster's format level when the run began.
    pub level: u32,
    /// Number of locks that the clients contend for.
    pub lock_count: u32,
    /// The names of those locks are this prefix and a number.
    pub lock_prefix: &'static str,
    /// Precedes the name of every lock, to keep the run apart from other users of the cluster.
    pub scope: String,
    /// Minimum and maximum TTL to request, in ms.
    pub ttl_range_ms: (u64, u64),
    /// TTL of the clients' sessions.
    pub session_ttl: Duration,
    /// Whether to add one client per endpoint that uses only that endpoint. The other clients tend to end up on nodes
    /// that have not failed.
    pub pinned_client_per_endpoint: bool,
    /// The seed for all random choices.
    pub seed: u64,
    /// Whether clients request minimum holds.
    pub sends_min_holds: bool,
    /// Adds a client that changes stored limits, whose holds have this TTL.
    pub pool_ttl: Option<Duration>,
    /// Whether clients list locks.
    pub lists_locks: bool,
    /// Receives the responses to the try-locks of raw gRPC clients.
    pub try_lock_observer: Option<Arc<dyn TryLockObserver>>,
    /// The resources that clients update while they hold an exclusive lock.
    pub external_resources: Option<Arc<dyn ExternalResources>>,
}

impl WorkloadOptions {
    /// Returns the defaults: 8 clients, 4 locks, lease TTLs of 1 to 2 s, and a session TTL of 1.5 s.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            client_count: 8,
            http_endpoints: Vec::new(),
            level: u32::MAX,
            lock_count: 4,
            lock_prefix: "lock-",
            scope: String::new(),
            ttl_range_ms: (1_000, 2_000),
            session_ttl: Duration::from_millis(1_500),
            pinned_client_per_endpoint: false,
            seed,
            sends_min_holds: false,
            pool_ttl: None,
            lists_locks: true,
            try_lock_observer: None,
            external_resources: None,
        }
    }

    /// Changes the TTLs to the nearest ones in `allowed`.
    #[must_use]
    pub fn with_ttls_in(self, allowed: &RangeInclusive<Duration>) -> Self {
        let nearest_ms = |ms| nearest_ttl(Duration::from_millis(ms), allowed).as_millis() as u64;
        let ttl_range_ms = (nearest_ms(self.ttl_range_ms.0), nearest_ms(self.ttl_range_ms.1));
        let pool_ttl = self.pool_ttl.map(|ttl| nearest_ttl(ttl, allowed));
        Self { ttl_range_ms, pool_ttl, session_ttl: nearest_ttl(self.session_ttl, allowed), ..self }
    }

    fn lock_name(&self, number: u32) -> String {
        format!("{}{}{number}", self.scope, self.lock_prefix)
    }

    fn random_pool(&self, random: &mut impl RngExt) -> String {
        self.scoped(&format!("pool-{}", random.random_range(0..2)))
    }

    fn scoped(&self, name: &str) -> String {
        format!("{}{name}", self.scope)
    }
}

fn nearest_ttl(ttl: Duration, allowed: &RangeInclusive<Duration>) -> Duration {
    ttl.max(*allowed.start()).min(*allowed.end())
}

const PERMITS_PER_POOL: u32 = 3;

/// The size of a value that does not fit into one packet.
const LARGE_VALUE_BYTES: usize = 1_500;

/// One in this many clients uses raw gRPC.
const RAW_GRPC_CLIENT_STRIDE: u32 = 3;

/// Returns whether the client at this zero-based index uses raw gRPC. Of the default 8 clients, 2 do.
#[must_use]
pub fn is_raw_grpc_client(index: u32) -> bool {
    index % RAW_GRPC_CLIENT_STRIDE == RAW_GRPC_CLIENT_STRIDE - 1
}

/// Disables the leader preference of odd-numbered clients. They stay on a random node, so followers also serve sessions
/// and waits.
pub fn spread_over_nodes(options: ClientOptions, number: u32) -> ClientOptions {
    if number.is_multiple_of(2) { options } else { options.without_leader_preference() }
}

/// Connects a client and runs its worker until `stop` is canceled, on the runtime and network that its options specify.
/// Requests and responses are recorded in the `WireRecorder`.
pub async fn connect_and_run_worker(
    number: u32,
    mut client_options: ClientOptions,
    options: &WorkloadOptions,
    (wire, recorder): (Arc<WireRecorder>, Recorder),
    stop: CancellationToken,
) -> Result<()> {
    client_options.owner = format!("worker-{number}");
    client_options.session_ttl = options.session_ttl;
    client_options.observer = Some(wire);
    let client = Client::connect(client_options).await?;
    Worker::new(number, client.clone(), options, Arc::new(recorder)).run(stop).await;
    client.settle(SETTLE_TIMEOUT).await;
    client.close();
    Ok(())
}

/// A running set of clients.
#[derive(Debug, Default)]
pub struct Workload {
    recorder: Recorder,
    wire_recorders: Vec<Arc<WireRecorder>>,
    clients: Vec<Client>,
    tasks: JoinSet<()>,
    stop: CancellationToken,
}

/// Runs one worker until `stop` is canceled. The client's observer records requests and responses, and `sink` receives
/// the times at which the worker assumed that it held a lock.
pub async fn run_worker(
    number: u32,
    client: Client,
    options: &WorkloadOptions,
    sink: Arc<dyn RecordSink>,
    stop: CancellationToken,
) {
    Worker::new(number, client, options, sink).run(stop).await;
}

/// How long a stopped client may take to finish its pending releases and cancels.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);
const GRANTS_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Workload {
    /// Connects the clients and starts their workers.
    pub async fn start(endpoints: &[String], options: &WorkloadOptions, recorder: &Recorder) -> Result<Self> {
        Self::start_with(&ClientOptions::new(endpoints.iter().cloned()), options, recorder).await
    }

    /// Like [`Self::start`], with the endpoints and the dialer of `base`.
    pub async fn start_with(base: &ClientOptions, options: &WorkloadOptions, recorder: &Recorder) -> Result<Self> {
        let endpoints = base.endpoints.as_slice();
        let mut workload = Self { recorder: recorder.clone(), ..Self::default() };
        let pinned = endpoints.chunks(1).filter(|_| options.pinned_client_per_endpoint);
        let unpinned = (0..options.client_count).map(|_| endpoints);
        for (number, endpoints) in (0..).zip(unpinned.chain(pinned)) {
            let wire = Arc::new(WireRecorder::new(number));
            let mut client_options =
                spread_over_nodes(ClientOptions { endpoints: endpoints.to_vec(), ..base.clone() }, number);
            client_options.owner = format!("worker-{number}");
            client_options.session_ttl = options.session_ttl;
            client_options.observer = Some(wire.clone());
            workload.wire_recorders.push(wire);
            let (sink, stop) = (Arc::new(recorder.clone()), workload.stop.clone());
            if number < options.client_count && is_raw_grpc_client(number) {
                let options = options.clone();
                let run = async move { run_raw_grpc_client(number, &client_options, &options, sink, stop).await };
                workload.tasks.spawn(run);
                continue;
            }
            let client = Client::connect(client_options).await?;
            workload.tasks.spawn(Worker::new(number, client.clone(), options, sink).run(stop));
            workload.clients.push(client);
        }
        if !options.http_endpoints.is_empty() {
            let (number, base, options) = (workload.wire_recorders.len() as u32, base.clone(), options.clone());
            let (sink, stop) = (Arc::new(recorder.clone()), workload.stop.clone());
            workload.tasks.spawn(async move { run_hold_callers(number, &base, &options, sink, stop).await });
        }
        if let Some(ttl) = options.pool_ttl {
            let (base, scope) = (base.clone(), options.scope.clone());
            let (recorder, stop) = (recorder.clone(), workload.stop.clone());
            workload.tasks.spawn(async move { run_pool_client(&base, &scope, ttl, recorder, stop).await });
        }
        Ok(workload)
    }

    /// Returns the number of acquires granted so far.
    #[must_use]
    pub fn grant_count(&self) -> u64 {
        self.wire_recorders.iter().map(|wire| wire.grant_count()).sum()
    }

    /// Waits for `more` additional grants, which shows that the cluster is available.
    pub async fn wait_for_grants(&self, more: u64) -> Result<()> {
        let target = self.grant_count() + more;
        let reached = async {
            while self.grant_count() < target {
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(GRANTS_TIMEOUT, reached)
            .await
            .with_context(|| format!("not within {GRANTS_TIMEOUT:?}: {more} more grants"))
    }

    /// Returns the kinds of calls and outcomes that have not occurred yet.
    #[must_use]
    pub fn missing_coverage(&self) -> Vec<&'static str> {
        let mut history = self.recorder.snapshot();
        history.records.extend(self.wire_recorders.iter().flat_map(|wire| wire.records()));
        history.counts_by_kind().into_iter().filter(|(_, count)| *count == 0).map(|(kind, _)| kind).collect()
    }

    /// Makes the clients begin no further operation.
    pub fn stop(&self) {
        self.stop.cancel();
    }

    /// Stops the clients and returns the history of the run.
    ///
    /// # Panics
    ///
    /// Panics if a client has panicked, because the history then lacks its calls.
    pub async fn finish(&mut self) -> History {
        self.stop();
        std::mem::take(&mut self.tasks).join_all().await;
        for client in &self.clients {
            client.settle(SETTLE_TIMEOUT).await;
            client.close();
        }
        for record in self.wire_recorders.drain(..).flat_map(|wire| wire.records()) {
            self.recorder.push(record);
        }
        self.recorder.take()
    }
}
