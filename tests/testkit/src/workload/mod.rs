//! Concurrent clients that do everything a client can, and record what they see. Most are made with our library, some
//! are unlike it.

mod acquires;
mod raw_grpc;
mod wire_recorder;
mod worker;

pub(crate) use raw_grpc::ConnectionPool;
pub use raw_grpc::run_raw_grpc_client;
pub use wire_recorder::WireRecorder;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use leasehold_client::{CancellationToken, Client, ClientOptions};
use tokio::task::JoinSet;

use crate::cluster::{CLUSTER_TIMEOUT, eventually};
use crate::history::{History, RecordSink, Recorder};
use worker::Worker;

/// Resources outside of the cluster, one for each lock, that clients change while they hold it: they read, and write
/// back what they made of it.
pub trait ExternalResources: fmt::Debug + Send + Sync + 'static {
    /// What is there.
    fn read(&self, worker: u32, lock: &str, token: u64) -> ResourceVersions;
    /// Writes back what was made of that.
    fn write(&self, lock: &str, token: u64, read: ResourceVersions);
}

/// What a client read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ResourceVersions {
    /// Of the resource that is guarded by tokens; None: it was refused there.
    pub fenced: Option<u64>,
    /// Of the one that is not.
    pub unfenced: u64,
}

/// How many clients do what.
#[derive(Debug, Clone)]
pub struct WorkloadOptions {
    /// Concurrent clients, each with connections of its own.
    pub clients: u32,
    /// Locks that they compete for.
    pub locks: u32,
    /// Shortest and longest time to live that they ask for, in ms.
    pub ttl_ms: (u64, u64),
    /// Time to live of the clients' sessions.
    pub session_ttl: Duration,
    /// Whether there is one client more for every endpoint that knows no other: the rest gather at nodes that have not
    /// failed them.
    pub pinned_client_per_endpoint: bool,
    /// What all random choices follow from.
    pub seed: u64,
    /// Whether foreign clients send the very same bytes again, attempt number and all. Below format level 3 the log
    /// does not tell such copies apart, and the node of one that is dropped takes the lock from whom another one
    /// brought it.
    pub sends_duplicates: bool,
    /// What clients change under the locks that they hold alone.
    pub external_resources: Option<Arc<dyn ExternalResources>>,
}

impl WorkloadOptions {
    /// Eight clients, four locks, leases of 1 to 2 seconds, sessions of 1.5.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let session_ttl = Duration::from_millis(1_500);
        let (clients, locks, ttl_ms) = (8, 4, (1_000, 2_000));
        Self {
            clients,
            locks,
            ttl_ms,
            session_ttl,
            pinned_client_per_endpoint: false,
            seed,
            sends_duplicates: true,
            external_resources: None,
        }
    }
}

/// One client in so many is written from the .proto alone.
const RAW_GRPC_CLIENT_ONE_IN: u32 = 3;

/// Whether the client in this place, from 0, is one that is written from the .proto alone: 2 of the usual 8.
#[must_use]
pub fn is_raw_grpc_client(index: u32) -> bool {
    index % RAW_GRPC_CLIENT_ONE_IN == RAW_GRPC_CLIENT_ONE_IN - 1
}

/// Lets every second client stay on a random node, so that followers serve sessions and waits, too.
pub(crate) fn spread_over_nodes(options: ClientOptions, number: u32) -> ClientOptions {
    if number.is_multiple_of(2) { options } else { options.without_leader_preference() }
}

/// One client at work until `stop`, on whatever runtime and network its options name; what it sends and hears is in
/// `wire`.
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

/// Clients at work.
#[derive(Debug)]
pub struct Workload {
    recorder: Recorder,
    wire_recorders: Vec<Arc<WireRecorder>>,
    clients: Vec<Client>,
    tasks: JoinSet<()>,
    stop: CancellationToken,
}

/// One client at work until it is told to stop. What it sends and hears is its client's observer's to record; what it
/// believes goes to `sink`.
pub async fn run_worker(
    number: u32,
    client: Client,
    options: &WorkloadOptions,
    sink: Arc<dyn RecordSink>,
    stop: CancellationToken,
) {
    Worker::new(number, client, options, sink).run(stop).await;
}

/// How long clients that were told to stop may take to release and cancel what they have under way.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);

impl Workload {
    /// Connects the clients and lets them go.
    pub async fn start(endpoints: &[String], options: &WorkloadOptions, recorder: &Recorder) -> Result<Self> {
        let stop = CancellationToken::new();
        let mut workload = Self {
            recorder: recorder.clone(),
            wire_recorders: Vec::new(),
            clients: Vec::new(),
            tasks: JoinSet::new(),
            stop,
        };
        let pinned = endpoints.chunks(1).filter(|_| options.pinned_client_per_endpoint);
        let unpinned = (0..options.clients).map(|_| endpoints);
        for (number, endpoints) in (0..).zip(unpinned.chain(pinned)) {
            let wire = Arc::new(WireRecorder::new(number));
            let mut client_options = spread_over_nodes(ClientOptions::new(endpoints.iter().cloned()), number);
            client_options.owner = format!("worker-{number}");
            client_options.session_ttl = options.session_ttl;
            client_options.observer = Some(wire.clone());
            workload.wire_recorders.push(wire);
            if number < options.clients && is_raw_grpc_client(number) {
                let (options, sink, stop) = (options.clone(), Arc::new(recorder.clone()), workload.stop.clone());
                workload
                    .tasks
                    .spawn(async move { run_raw_grpc_client(number, &client_options, &options, sink, stop).await });
                continue;
            }
            let client = Client::connect(client_options).await?;
            let worker = Worker::new(number, client.clone(), options, Arc::new(recorder.clone()));
            let stop = workload.stop.clone();
            workload.tasks.spawn(async move { worker.run(stop).await });
            workload.clients.push(client);
        }
        Ok(workload)
    }

    /// How many acquires were granted so far.
    #[must_use]
    pub fn grant_count(&self) -> u64 {
        self.wire_recorders.iter().map(|wire| wire.grant_count()).sum()
    }

    /// Waits for so many more grants: the cluster serves.
    pub async fn wait_for_grants(&self, more: u64) -> Result<()> {
        let target = self.grant_count() + more;
        let condition = format!("{more} more grants");
        eventually(CLUSTER_TIMEOUT, &condition, || async { (self.grant_count() >= target).then_some(()) }).await
    }

    /// The kinds of calls and outcomes that have not occurred yet.
    #[must_use]
    pub fn missing_kinds(&self) -> Vec<&'static str> {
        let mut history = self.recorder.snapshot();
        history.records.extend(self.wire_recorders.iter().flat_map(|wire| wire.records()));
        history.counts_by_kind().into_iter().filter(|(_, count)| *count == 0).map(|(kind, _)| kind).collect()
    }

    /// Ends the clients and takes the history of the run.
    pub async fn finish(&mut self) -> History {
        self.stop.cancel();
        while self.tasks.join_next().await.is_some() {}
        for client in &self.clients {
            client.settle(SETTLE_TIMEOUT).await;
            client.close();
        }
        for wire in self.wire_recorders.drain(..) {
            for record in wire.records() {
                self.recorder.push(record);
            }
        }
        self.recorder.take()
    }
}
