//! The environment of a run: nodes, disks, network and clients. Dropping the testbed tears everything down.

use std::collections::BTreeSet;
use std::fs;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use leasehold_client::{ClientOptions, Setting, SettingChange, SettingKind, TrackedPattern, change_setting};
use leasehold_consensus::LEVEL_SERVING_MIN;
use leasehold_consensus::storage::LogArchive;
use leasehold_testkit::cluster::free_port;
use leasehold_testkit::disk::Disk;
use rustix::process::Signal;
use tokio::sync::mpsc;

use super::capabilities::Capabilities;
use super::client::{ClientProcess, ClientSettings, PhaseEvent, WorkloadKind};
use super::cpu_contention::{AdaptiveDeadline, ContentionMonitor};
use super::fault::{Capability, NemesisFault};
use super::leadership::LeaderMonitor;
use super::net::{Host, NemesisNetwork, node_hostname};
use super::node::{LaunchWrapper, NodeProcess};
use super::plan::FaultPlan;
use super::principals::ClientPrincipals;
use super::run::RunOptions;
use super::target::{LogRetention, NodeSpec, StartOptions, Target};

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

/// A running cluster with its clients.
#[derive(Debug)]
pub struct Testbed {
    // Fields are dropped in declaration order, so processes exit before their disks and network are removed.
    /// Indexed by client number - 1.
    pub clients: Vec<ClientProcess>,
    /// Indexed by node id - 1.
    pub nodes: Vec<NodeProcess>,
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
        let mut network = if capabilities.has(Capability::NetworkNamespaces) {
            NemesisNetwork::with_namespaces(&hosts)?
        } else {
            NemesisNetwork::loopback()
        };
        let has_dns = capabilities.supports(NemesisFault::SlowNames);
        if has_dns {
            network.start_dns_servers()?;
        }
        let mut disks = Vec::new();
        if capabilities.has(Capability::PowerCuts) {
            let disk_bytes = DISK_BYTES_BASE + DISK_BYTES_PER_MINUTE * (settings.duration.as_secs() / 60);
            for id in 1..=settings.nodes {
                disks.push(Disk::create(&settings.dir, &format!("n{id}"), disk_bytes)?);
            }
        }
        let specs = node_specs(settings.nodes, &settings.dir, &network, has_dns, &disks)?;
        let nodes = specs.iter().map(|spec| build_node(spec, settings, plan, &network, &capabilities));
        let nodes = nodes.collect::<Result<_>>()?;
        let (phase_sender, phase_events) = mpsc::channel(PHASE_EVENTS_MAX);
        let endpoints: Vec<_> = specs.iter().map(|spec| format!("{}:{}", spec.hostname, spec.client_port)).collect();
        let client_settings = ClientSettings {
            endpoints: endpoints.join(","),
            workers: settings.workers,
            locks: settings.locks,
            seed: settings.seed,
            dir: settings.dir.clone(),
            uses_access_tokens: settings.workload == WorkloadKind::Tokens,
        };
        let client = |number| {
            let prefix = network.command_prefix(Host::Client(number));
            ClientProcess::new(number, prefix, client_settings.clone(), phase_sender.clone())
        };
        let clients = (1..=settings.clients).map(client).collect();
        let leader_monitor = LeaderMonitor::start(&target, &specs);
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
            target,
            capabilities,
            contention_monitor,
            phase_events,
        };
        for id in testbed.node_ids() {
            testbed.start_node(id)?;
        }
        let deadline = testbed.contention_monitor.deadline(STARTUP_TIMEOUT);
        while let Err(error) = testbed.target.init(&specs).await {
            ensure!(!deadline.has_expired(), "init keeps failing: {error:#}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let formed = testbed.wait_for_convergence(&deadline).await;
        ensure!(formed, "the cluster does not form within {:?}", deadline.effective_timeout());
        track_contended_locks(&testbed.target, &specs).await?;
        if settings.workload == WorkloadKind::Tokens {
            let (dir, clients) = (&settings.dir, settings.clients);
            testbed.principals = Some(ClientPrincipals::provision(&testbed.target, &specs, dir, clients).await?);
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
    pub fn node(&mut self, id: u64) -> &mut NodeProcess {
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
        let target = self.target.clone();
        self.node(id).start(&target)
    }

    #[must_use]
    pub fn node_specs(&self) -> Vec<NodeSpec> {
        self.nodes.iter().map(|node| node.spec.clone()).collect()
    }

    /// Archives the nodes' finished log segments. This is not a background task, because an open file would keep a
    /// disk from being unmounted after a power cut.
    pub(super) fn archive_logs(&mut self) {
        for node in &self.nodes {
            // A disk without power is read again on the next call. Verification reports any entry that is missing.
            let _ = self.log_archive.add_finished_segments(&node.spec.log_dir());
        }
    }

    /// Sets a node's clock drift and wall clock offset.
    pub fn set_clock(&mut self, id: u64, rate_ppm: i64, wall_offset_s: i64) -> Result<()> {
        let node = self.node(id);
        if let Some(file) = &node.options.clock_file {
            write_atomically(file, &format!("{rate_ppm} {wall_offset_s}\n"))?;
        }
        if let Some((_, file)) = &node.wrapper.faketime {
            write_atomically(file, &format!("{wall_offset_s:+}\n"))?;
        }
        Ok(())
    }

    /// Chooses a new monotonic clock offset for the node's next start.
    pub fn randomize_monotonic_offset(&mut self, id: u64, seed: u64) {
        let is_supported = self.capabilities.has(Capability::TimeNamespaces);
        self.node(id).wrapper.monotonic_offset_s = is_supported.then(|| monotonic_offset_s(seed));
    }

    /// Waits until all nodes report the same leader and applied index. Returns `false` on timeout.
    pub async fn wait_for_convergence(&mut self, deadline: &AdaptiveDeadline) -> bool {
        let specs = self.node_specs();
        while !self.target.has_converged(&specs).await {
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
    pub async fn terminate_nodes(&mut self, deadline: &AdaptiveDeadline) -> Result<Vec<u64>> {
        for node in &mut self.nodes {
            node.signal(Signal::TERM)?;
        }
        let mut timed_out = Vec::new();
        for node in &mut self.nodes {
            while node.is_running() && node.try_wait()?.is_none() {
                if deadline.has_expired() {
                    timed_out.push(node.spec.id);
                    node.kill()?;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(timed_out)
    }
}

fn monotonic_offset_s(seed: u64) -> i64 {
    i64::try_from(seed % MONOTONIC_OFFSET_S_MAX).unwrap_or(0)
}

/// Replaces the file by renaming, so that a concurrent reader sees either the old or the new content.
fn write_atomically(file: &Path, text: &str) -> Result<()> {
    let partial = file.with_extension("partial");
    fs::write(&partial, text)?;
    Ok(fs::rename(partial, file)?)
}

/// Assigns the addresses of all nodes and creates their data directories, on `disks` if there are any.
pub(crate) fn node_specs(
    count: u64,
    dir: &Path,
    network: &NemesisNetwork,
    has_dns: bool,
    disks: &[Disk],
) -> Result<Vec<NodeSpec>> {
    let mut specs = Vec::new();
    for id in 1..=count {
        let has_namespace = network.namespace(Host::Node(id)).is_some();
        let address = if has_namespace { Host::Node(id).address() } else { "127.0.0.1".to_owned() };
        let port = |default_port| if has_namespace { Ok(default_port) } else { free_port() };
        let disk = disks.get(usize::try_from(id - 1)?);
        let data_dir = disk.map_or_else(|| dir.join(format!("node-{id}")), |disk| disk.path().join("data"));
        fs::create_dir_all(&data_dir)?;
        specs.push(NodeSpec {
            id,
            hostname: if has_dns { node_hostname(id) } else { address.clone() },
            address,
            client_port: port(7_400)?,
            peer_port: port(7_401)?,
            http_port: port(7_402)?,
            data_dir,
            peers: String::new(),
            run_dir: dir.to_owned(),
        });
    }
    let peer = |spec: &NodeSpec| format!("{}={}:{}", spec.id, spec.hostname, spec.peer_port);
    let peers = specs.iter().map(peer).collect::<Vec<_>>().join(",");
    for spec in &mut specs {
        spec.peers.clone_from(&peers);
    }
    Ok(specs)
}

fn build_node(
    spec: &NodeSpec,
    settings: &RunOptions,
    plan: &FaultPlan,
    network: &NemesisNetwork,
    capabilities: &Capabilities,
) -> Result<NodeProcess> {
    let file = |extension: &str| settings.dir.join(format!("node-{}.{extension}", spec.id));
    let log_retention = if plan.small_logs { LogRetention::Short } else { LogRetention::Full };
    let level_max = plan.start_at_lowest_level.then_some(LEVEL_SERVING_MIN);
    let mut options = StartOptions { level_max, log_retention, ..StartOptions::default() };
    if capabilities.has(Capability::TestClock) {
        let clock = file("clock");
        fs::write(&clock, "0 0\n")?;
        options.clock_file = Some(clock);
    }
    let mut wrapper = LaunchWrapper {
        netns_prefix: network.command_prefix(Host::Node(spec.id)),
        environment: settings.environment.clone(),
        ..LaunchWrapper::default()
    };
    if let Some(library) = capabilities.faketime_library.as_ref().filter(|_| capabilities.has(Capability::TestClock)) {
        let wall = file("wall");
        fs::write(&wall, "+0\n")?;
        wrapper.faketime = Some((library.clone(), wall));
    }
    if capabilities.has(Capability::TimeNamespaces) {
        wrapper.monotonic_offset_s = Some(monotonic_offset_s(settings.seed.rotate_left(u32::try_from(spec.id)? * 13)));
    }
    Ok(NodeProcess::new(spec.clone(), options, wrapper))
}

/// Makes lock histories and the replicated wall clock part of the state that the nodes must agree on.
async fn track_contended_locks(target: &Target, nodes: &[NodeSpec]) -> Result<()> {
    let endpoints = nodes.iter().map(NodeSpec::client_address);
    let options = ClientOptions { dialer: target.dialer(), ..ClientOptions::new(endpoints) };
    let pattern = TrackedPattern { namespace: "default".into(), pattern: "lock-*".into(), ..TrackedPattern::default() };
    change_setting(&options, SettingChange::Set(Setting { kind: Some(SettingKind::Tracked(pattern)) })).await?;
    Ok(())
}
