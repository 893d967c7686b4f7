//! The environment of a run: nodes, disks, network and clients. Dropping the testbed tears everything down.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use leasehold_client::{ClientOptions, Setting, SettingChange, SettingKind, TrackedPattern, change_setting};
use leasehold_consensus::LEVEL_SERVING_MIN;
use leasehold_consensus::storage::LogArchive;
use leasehold_local_cluster::{LocalNode, NodeAddresses};
use leasehold_testkit::cluster::log_dir;
use leasehold_testkit::disk::Disk;
use rustix::process::Signal;
use tokio::sync::mpsc;

use super::capabilities::Capabilities;
use super::client::{ClientProcess, ClientSettings, PhaseEvent, WorkloadKind};
use super::cpu_contention::{AdaptiveDeadline, ContentionMonitor};
use super::fault::Capability;
use super::leadership::LeaderMonitor;
use super::net::{Host, NemesisNetwork, node_hostname};
use super::panics::START_MARKER;
use super::plan::FaultPlan;
use super::principals::ClientPrincipals;
use super::run::RunOptions;
use super::target::Target;

/// Base size of a node's disk. `DISK_BYTES_PER_MINUTE` is added for each minute of the run.
const DISK_BYTES_BASE: u64 = 192 << 20;
const DISK_BYTES_PER_MINUTE: u64 = 64 << 20;
/// Capacity of the phase event channel.
const PHASE_EVENTS_MAX: usize = 64;
/// How long a new cluster may take to form, and then to grant locks. Generous, because startup is not under test.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// Maximum offset between the nodes' monotonic clocks: one month.
const MONOTONIC_OFFSET_S_MAX: u64 = 30 * 86_400;
const CLIENT_PORT: u16 = 7_400;
const PEER_PORT: u16 = 7_401;
const HTTP_PORT: u16 = 7_402;
/// Retains the log until the node compacts it by size.
const FULL_LOG_CONFIG: &str = "[tuning]\nsnapshot-entries = 2000\nkeep-entries = 100000000\n";
/// Takes frequent snapshots and retains very few entries.
const SHORT_LOG_CONFIG: &str = "[tuning]\nsnapshot-entries = 200\nkeep-entries = 50\n";
/// The extensions of the files beside a node's log from which `--test-clock` and libfaketime read its clock.
const TEST_CLOCK_EXTENSION: &str = "clock";
const FAKETIME_EXTENSION: &str = "wall";
const LEVEL_MAX_FLAG: &str = "--level-max=";

/// A running cluster with its clients.
#[derive(Debug)]
pub struct Testbed {
    // Fields are dropped in declaration order, so processes exit before their disks are removed.
    /// Indexed by client number - 1.
    pub clients: Vec<ClientProcess>,
    /// Indexed by node id - 1.
    pub nodes: Vec<LocalNode>,
    /// One disk per node, or empty if the machine does not support loop-mounted disks.
    pub disks: Vec<Disk>,
    pub leader_monitor: LeaderMonitor,
    /// Set if the cluster requires access tokens.
    pub(super) principals: Option<ClientPrincipals>,
    /// Nodes that were wiped and are not yet known to have rejoined.
    pub rejoining_nodes: BTreeSet<u64>,
    /// Keeps the entries that the nodes compact, because several checks replay the log from its start.
    pub(super) log_archive: LogArchive,
    pub network: NemesisNetwork,
    /// Extra environment variables for the nodes, each `NAME=VALUE`.
    environment: Vec<String>,
    pub target: Arc<Target>,
    pub capabilities: Capabilities,
    pub contention_monitor: ContentionMonitor,
    /// Receives an event when a lock enters the watched phase.
    pub phase_events: mpsc::Receiver<PhaseEvent>,
}

impl Testbed {
    /// Starts the nodes, waits for a leader, starts the clients, and waits for their first grants.
    pub async fn start(
        target: Arc<Target>,
        capabilities: Capabilities,
        settings: &RunOptions,
        plan: &FaultPlan,
    ) -> Result<Self> {
        let hosts: Vec<Host> =
            (1..=settings.nodes).map(Host::Node).chain((1..=settings.clients).map(Host::Client)).collect();
        let network = NemesisNetwork::create(&hosts)?;
        let mut disks = Vec::new();
        if capabilities.has(Capability::PowerCuts) {
            let disk_bytes = DISK_BYTES_BASE + DISK_BYTES_PER_MINUTE * (settings.duration.as_secs() / 60);
            for id in 1..=settings.nodes {
                disks.push(Disk::create(&settings.dir, &format!("n{id}"), disk_bytes)?);
            }
        }
        let nodes = (1..=settings.nodes).map(|id| build_node(id, &target, settings, plan, &disks));
        let nodes: Vec<_> = nodes.collect::<Result<_>>()?;
        let (phase_sender, phase_events) = mpsc::channel(PHASE_EVENTS_MAX);
        let endpoints =
            |port| nodes.iter().map(|node| format!("{}:{port}", node_hostname(node.id))).collect::<Vec<_>>().join(",");
        let client_settings = ClientSettings {
            endpoints: endpoints(CLIENT_PORT),
            http_endpoints: endpoints(HTTP_PORT),
            workers: settings.workers,
            locks: settings.locks,
            seed: settings.seed,
            dir: settings.dir.clone(),
            uses_access_tokens: settings.workload == WorkloadKind::Tokens,
        };
        let client = |number| ClientProcess::new(number, client_settings.clone(), phase_sender.clone());
        let clients = (1..=settings.clients).map(client).collect();
        let leader_monitor = LeaderMonitor::start(&target, &nodes);
        let operator = target.operator_options(&nodes);
        let contention_monitor = ContentionMonitor::start()?;
        let mut testbed = Self {
            clients,
            nodes,
            disks,
            leader_monitor,
            principals: None,
            rejoining_nodes: BTreeSet::new(),
            log_archive: LogArchive::default(),
            network,
            environment: settings.environment.clone(),
            target,
            capabilities,
            contention_monitor,
            phase_events,
        };
        for id in testbed.node_ids() {
            testbed.set_clock(id, 0, 0)?;
            testbed.set_wrapper(id, settings.seed.rotate_left(u32::try_from(id)? * 13));
            testbed.start_node(id)?;
        }
        let deadline = testbed.contention_monitor.deadline(STARTUP_TIMEOUT);
        // This fails while a node is still starting.
        while let Err(error) = leasehold_client::init_cluster(&operator, None).await {
            ensure!(!deadline.has_expired(), "init keeps failing: {error:#}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let formed = testbed.wait_for_convergence(&deadline).await;
        ensure!(formed, "the cluster does not form within {:?}", deadline.effective_timeout());
        track_contended_locks(&operator).await?;
        if settings.workload == WorkloadKind::Tokens {
            let (dir, clients) = (&settings.dir, settings.clients);
            testbed.principals = Some(ClientPrincipals::provision(operator, dir, clients).await?);
        }
        testbed.clients.iter_mut().try_for_each(ClientProcess::start)?;
        let deadline = testbed.contention_monitor.deadline(STARTUP_TIMEOUT);
        let fewest_grants = testbed.wait_for_new_grants(1, &deadline).await;
        ensure!(fewest_grants > 0, "a client process has no first grant within {:?}", deadline.effective_timeout());
        Ok(testbed)
    }

    #[must_use]
    pub fn node_ids(&self) -> RangeInclusive<u64> {
        1..=self.nodes.len() as u64
    }

    /// Returns the node with this id.
    ///
    /// # Panics
    ///
    /// Panics if there is no such node.
    pub fn node(&mut self, id: u64) -> &mut LocalNode {
        let index = usize::try_from(id).unwrap_or(usize::MAX).wrapping_sub(1);
        self.nodes.get_mut(index).unwrap_or_else(|| panic!("there is no node {id}"))
    }

    /// Returns the client process with this number.
    ///
    /// # Panics
    ///
    /// Panics if there is no such client.
    pub fn client(&mut self, number: u32) -> &mut ClientProcess {
        self.clients.get_mut(number as usize - 1).unwrap_or_else(|| panic!("there is no client {number}"))
    }

    pub fn start_node(&mut self, id: u64) -> Result<()> {
        let node = self.node(id);
        ensure!(node.pid().is_none(), "node {id} runs already");
        writeln!(File::options().create(true).append(true).open(&node.log_path)?, "{START_MARKER}")?;
        node.start().with_context(|| format!("cannot start node {id}"))
    }

    /// Archives the nodes' finished log segments. This is not a background task, because an open file would keep a
    /// disk from being unmounted after a power cut.
    pub(super) fn archive_logs(&mut self) {
        for node in &self.nodes {
            // A disk without power is read again on the next call. Verification reports any entry that is missing.
            let _ = self.log_archive.add_finished_segments(&log_dir(&node.data_dir));
        }
    }

    /// Sets a node's clock drift and wall clock offset.
    pub fn set_clock(&mut self, id: u64, rate_ppm: i64, wall_offset_s: i64) -> Result<()> {
        let log = &self.node(id).log_path;
        write_atomically(&log.with_extension(TEST_CLOCK_EXTENSION), &format!("{rate_ppm} {wall_offset_s}\n"))?;
        write_atomically(&log.with_extension(FAKETIME_EXTENSION), &format!("{wall_offset_s:+}\n"))
    }

    /// Makes the node start on its host, under libfaketime, and with a monotonic clock whose offset derives from `seed`.
    /// The last two apply only if the machine supports them.
    pub fn set_wrapper(&mut self, id: u64, seed: u64) {
        let mut wrapper = Host::Node(id).command_prefix();
        if self.capabilities.has(Capability::TimeNamespaces) {
            let offset_s = (seed % MONOTONIC_OFFSET_S_MAX).to_string();
            wrapper.extend(["unshare", "--time", "--monotonic", &offset_s, "--boottime", &offset_s].map(str::to_owned));
        }
        wrapper.push("env".into());
        wrapper.extend(self.environment.clone());
        if let Some(library) = &self.capabilities.faketime_library {
            wrapper.push(format!("LD_PRELOAD={}", library.display()));
            let file = self.node(id).log_path.with_extension(FAKETIME_EXTENSION);
            wrapper.push(format!("FAKETIME_TIMESTAMP_FILE={}", file.display()));
            wrapper.extend(["FAKETIME_CACHE_DURATION=1", "FAKETIME_DONT_FAKE_MONOTONIC=1"].map(str::to_owned));
        }
        self.node(id).wrapper = wrapper;
    }

    /// Waits until all nodes report the same leader and applied index. Returns `false` on timeout.
    pub async fn wait_for_convergence(&mut self, deadline: &AdaptiveDeadline) -> bool {
        while !self.target.has_converged(&self.nodes).await {
            if deadline.has_expired() {
                return false;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        true
    }

    /// Waits until every client process has received `grants_min` new grants, or the deadline expires. Returns the
    /// smallest number of new grants among the clients.
    pub async fn wait_for_new_grants(&mut self, grants_min: u64, deadline: &AdaptiveDeadline) -> u64 {
        let before: Vec<u64> = self.clients.iter().map(ClientProcess::grant_count).collect();
        loop {
            self.archive_logs();
            let new_grants = self.clients.iter().zip(&before).map(|(client, before)| client.grant_count() - before);
            let fewest_grants = new_grants.min().unwrap_or(0);
            if fewest_grants >= grants_min || deadline.has_expired() {
                return fewest_grants;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Shuts down all nodes gracefully. Kills those that miss the deadline and returns their ids.
    pub async fn terminate_nodes(&mut self, deadline: &AdaptiveDeadline) -> Vec<u64> {
        for node in &self.nodes {
            node.signal(Signal::TERM);
        }
        let mut timed_out = Vec::new();
        for node in &mut self.nodes {
            while node.pid().is_some() && node.poll_exit().is_none() {
                if deadline.has_expired() {
                    timed_out.push(node.id);
                    node.kill();
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        timed_out
    }
}

/// Lets the node support all format levels from its next start.
pub(super) fn upgrade(node: &mut LocalNode) {
    node.flags.retain(|flag| !flag.to_string_lossy().starts_with(LEVEL_MAX_FLAG));
}

/// Replaces the file by renaming, so that a concurrent reader sees either the old or the new content.
fn write_atomically(file: &Path, text: &str) -> Result<()> {
    let partial = file.with_extension("partial");
    fs::write(&partial, text)?;
    Ok(fs::rename(partial, file)?)
}

/// Creates a node with the addresses of its host, and with its data on its disk if there are `disks`.
fn build_node(id: u64, target: &Target, settings: &RunOptions, plan: &FaultPlan, disks: &[Disk]) -> Result<LocalNode> {
    let mut node = LocalNode::new(id, &target.binary, &settings.dir, None, false)?;
    let [client, peer, http] =
        [CLIENT_PORT, PEER_PORT, HTTP_PORT].map(|port| format!("{}:{port}", Host::Node(id).address()));
    node.addresses = NodeAddresses { client, peer, http, redis: None };
    let peers: Vec<_> = (1..=settings.nodes).map(|id| format!("{id}={}:{PEER_PORT}", node_hostname(id))).collect();
    node.peers = peers.join(",");
    if let Some(disk) = disks.get(usize::try_from(id - 1)?) {
        node.data_dir = disk.path().join("data");
    }
    fs::create_dir_all(&node.data_dir)?;
    let (config, clock) = (node.log_path.with_extension("toml"), node.log_path.with_extension(TEST_CLOCK_EXTENSION));
    fs::write(&config, if plan.small_logs { SHORT_LOG_CONFIG } else { FULL_LOG_CONFIG })?;
    node.flags =
        vec!["--config".into(), config.into(), "--test-clock".into(), clock.into(), "--bootstrap=false".into()];
    match &target.secret_file {
        Some(file) => node.flags.extend(["--secret-file".into(), file.into()]),
        None => node.flags.push("--insecure".into()),
    }
    let level_max = plan.start_at_lowest_level.then_some(LEVEL_SERVING_MIN);
    node.flags.extend(level_max.map(|level| format!("{LEVEL_MAX_FLAG}{level}").into()));
    Ok(node)
}

/// Makes lock histories and the replicated wall clock part of the state that the nodes must agree on.
async fn track_contended_locks(operator: &ClientOptions) -> Result<()> {
    let pattern = TrackedPattern { namespace: "default".into(), pattern: "lock-*".into(), ..TrackedPattern::default() };
    change_setting(operator, SettingChange::Set(Setting { kind: Some(SettingKind::Tracked(pattern)) })).await?;
    Ok(())
}
