//! The programs that run on simulated hosts: complete nodes and workload clients.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use leasehold_client::{CancellationToken, ClientOptions, Observer};
use leasehold_consensus::{Node, NodeOptions, StopReason, Tuning};
use leasehold_frontend::{DaprListeners, Frontend, FrontendOptions, Listeners, RedisListener, RedisListeners};
use leasehold_testkit::history::Recorder;
use leasehold_testkit::workload::{self, WireRecorder, WorkloadOptions};
use parking_lot::Mutex;

use super::clock::HostClock;
use super::disk::{SimDisk, is_disk_error};
use super::monitor::Monitor;
use super::topology::{Topology, initial_node_count};
use super::{by_owner, net, watches};

const CLIENT_PORT: u16 = 7400;
const PEER_PORT: u16 = 7401;
const HTTP_PORT: u16 = 7402;
const REDIS_PORT: u16 = 7403;
/// Delay between a client's attempts to connect to the cluster.
const CONNECT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Returns the host name of a node.
pub(super) fn node_name(id: u64) -> String {
    format!("node-{id}")
}

fn node_at_address(address: &str) -> Option<u64> {
    leasehold_platform::net::host_of(address).strip_prefix("node-")?.parse().ok()
}

/// Returns the host name of a client.
pub(super) fn client_name(number: u32) -> String {
    format!("client-{number}")
}

/// Returns the gRPC endpoint of a node.
pub(super) fn grpc_endpoint(id: u64) -> String {
    format!("{}:{CLIENT_PORT}", node_name(id))
}

pub(super) fn http_address(id: u64) -> String {
    format!("{}:{HTTP_PORT}", node_name(id))
}

pub(super) fn redis_address(id: u64) -> String {
    format!("{}:{REDIS_PORT}", node_name(id))
}

/// Returns the options for a client of the initial nodes on the simulated network. Discovery is off, so the client uses
/// only the endpoints in its options.
pub(super) fn client_options(clock: HostClock) -> ClientOptions {
    let mut options = ClientOptions::new((1..=initial_node_count()).map(grpc_endpoint));
    options.clock = clock.into_client_clock();
    options.dialer = net::dialer();
    options.connect_timeout = Duration::from_secs(1);
    options.call_timeout = Duration::from_secs(5);
    options.without_discovery()
}

/// Everything needed to run one simulated node.
#[derive(Clone)]
pub(super) struct NodeHost {
    pub(super) id: u64,
    /// The highest node number in this node's peer list. Above those of the initial nodes for a node that joins the
    /// cluster later.
    pub(super) highest_peer_id: u64,
    /// Whether the nodes form the cluster by themselves.
    pub(super) bootstrap: bool,
    pub(super) root_dir: PathBuf,
    pub(super) disk: SimDisk,
    pub(super) clock: HostClock,
    pub(super) tuning: Arc<Mutex<Tuning>>,
    pub(super) format_level_max: u32,
    pub(super) topology: Topology,
    pub(super) monitor: Monitor,
}

/// Returns the directory for a node's real, non-simulated files.
pub(super) fn data_dir(root_dir: &Path, id: u64) -> PathBuf {
    root_dir.join(node_name(id))
}

impl NodeHost {
    /// Runs the node until it stops.
    pub(super) async fn run(self) -> turmoil::Result {
        let (id, monitor) = (self.id, self.monitor.clone());
        if let Err(problem) = self.serve().await {
            monitor.record_violation(format!("node {id} does not run: {problem}"));
        }
        monitor.record_node_stopped(id);
        Ok(())
    }

    async fn serve(self) -> Result<(), String> {
        let Self { id, highest_peer_id, bootstrap, root_dir, disk, clock, tuning, format_level_max, topology, monitor } =
            self;
        monitor.log(format_args!("node {id} starts"));
        let stringify = |error: &dyn std::fmt::Display| error.to_string();
        let address = |id| format!("{}:{PEER_PORT}", node_name(id));
        let options = NodeOptions {
            node_id: id,
            data_dir: data_dir(&root_dir, id),
            peer_address: address(id),
            client_address: grpc_endpoint(id),
            peers: (1..=highest_peer_id).map(|id| (id, address(id))).collect(),
            bootstrap,
            join: id > initial_node_count(),
            level_max: format_level_max,
            rehearse_from: None,
            bootstrap_requires_tokens: false,
            cluster_size_file: None,
            leader_priority: u32::from(topology.preferred_leader == Some(id)),
            tuning: tuning.lock().clone(),
            clock: clock.into_node_clock(),
            storage: disk.storage(),
            dialer: net::dialer_with_latency(Arc::new(move |to| {
                node_at_address(to).map_or(Duration::ZERO, |peer| topology.round_trip_between(id, peer))
            })),
        };
        let host = node_name(id);
        let peers = net::listen(&host, PEER_PORT).await.map_err(|error| stringify(&error))?;
        let redis = net::listen(&host, REDIS_PORT).await.map_err(|error| stringify(&error))?;
        let listeners = Listeners {
            grpc: net::listen(&host, CLIENT_PORT).await.map_err(|error| stringify(&error))?,
            http: net::listen(&host, HTTP_PORT).await.map_err(|error| stringify(&error))?,
            dapr: DaprListeners::default(),
            redis: Some(RedisListeners { data: RedisListener::Simulated(redis), sentinel: None }),
        };
        let mut frontend = FrontendOptions { progress_interval: watches::PROGRESS_INTERVAL, ..Default::default() };
        frontend.dapr.stores.push(by_owner::dapr_store());
        let frontend = Frontend::new(frontend).map_err(|error| stringify(&error))?;
        let observer = monitor.wrap_observer(id, frontend.observer());
        let node = match Node::start(options, peers, observer).await.map_err(|error| stringify(&error)) {
            Ok(node) => node,
            // A failing disk also prevents startup if the node first has to truncate its log (found by seed 265).
            Err(message) if is_disk_error(&message) => {
                monitor.log(format_args!("cannot start node {id}: {message}"));
                return Ok(());
            }
            Err(message) => return Err(message),
        };
        monitor.record_node_started(id, node.clone());
        let stop = CancellationToken::new();
        let serving = frontend.run(listeners, node.clone(), stop.clone());
        let reason = tokio::select! {
            served = serving => return Err(format!("the frontend ended: {served:?}")),
            reason = node.wait_for_stop() => reason,
        };
        monitor.log(format_args!("node {id} stops: {reason:?}"));
        match reason {
            StopReason::Shutdown | StopReason::LogConflict(_) => Ok(()),
            // A node is expected to stop when its disk fails.
            StopReason::Fatal(message) if is_disk_error(&message) => Ok(()),
            StopReason::Identity(message) if message.contains("was re") && monitor.record_exit_if_expected(id) => {
                Ok(())
            }
            other => Err(format!("{other:?}")),
        }
    }
}

/// Everything needed to run one simulated client.
#[derive(Clone)]
pub(super) struct ClientHost {
    pub(super) number: u32,
    /// The client's access token file, if any.
    pub(super) token_file: Option<PathBuf>,
    pub(super) clock: HostClock,
    pub(super) workload: WorkloadOptions,
    pub(super) recorder: Recorder,
    pub(super) stop: CancellationToken,
    pub(super) monitor: Monitor,
}

impl ClientHost {
    /// Connects and runs the workload until it is stopped, recording into `wire_recorder`.
    pub(super) async fn run(self, worker: u32, wire_recorder: Arc<WireRecorder>) -> turmoil::Result {
        self.monitor.log(format_args!("client {} starts as worker {worker}", self.number));
        while !self.stop.is_cancelled() {
            let mut options = workload::spread_over_nodes(client_options(self.clock), self.number);
            if let Some(file) = &self.token_file {
                options = options.with_token_file(file)?;
            }
            if workload::is_raw_grpc_client(self.number) {
                options.observer = Some(Arc::clone(&wire_recorder) as Arc<dyn Observer>);
                let sink = Arc::new(self.recorder.clone());
                workload::run_raw_grpc_client(worker, &options, &self.workload, sink, self.stop.clone()).await;
                break;
            }
            let records = (Arc::clone(&wire_recorder), self.recorder.clone());
            match workload::connect_and_run_worker(worker, options, &self.workload, records, self.stop.clone()).await {
                Ok(()) => break,
                Err(error) => self.monitor.log(format_args!("client {}: {error}", self.number)),
            }
            tokio::time::sleep(CONNECT_RETRY_DELAY).await;
        }
        self.monitor.log(format_args!("client {} is done", self.number));
        Ok(())
    }
}
