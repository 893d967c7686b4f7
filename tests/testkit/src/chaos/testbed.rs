//! Everything that a run is made of: the nodes, their disks, the network and the clients. Dropped, all of it is gone.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use rustix::process::Signal;
use tokio::sync::mpsc;

use super::capabilities::Capabilities;
use super::client::{ClientProcess, ClientSettings, PhaseEvent, WorkloadKind};
use super::cpu_contention::{AdaptiveDeadline, ContentionMonitor};
use super::fault::{Capability, ChaosFault};
use super::leadership::LeaderMonitor;
use super::net::{ChaosNetwork, Host, node_hostname};
use super::node::{LaunchWrapper, NodeProcess};
use super::principals::ClientPrincipals;
use super::target::{LogRetention, NodeSpec, StartOptions, Target, agreed_leader_and_term};
use crate::cluster::free_port;
use crate::disk::Disk;

/// Phase words that nobody has looked at yet.
const PHASE_EVENTS_MAX: usize = 64;
/// How long a new one may take to be formed, and to grant: that is not what a run is about.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// Monotonic clocks of nodes are up to a month apart.
const MONOTONIC_OFFSET_S_MAX: u64 = 30 * 86_400;

/// What a run is made with.
#[derive(Debug, Clone)]
pub struct TestbedSettings {
    /// Nodes.
    pub nodes: u64,
    /// Client processes.
    pub clients: u32,
    /// Workers of each.
    pub workers: u32,
    /// Locks that all compete for.
    pub locks: u32,
    /// What random choices follow from.
    pub seed: u64,
    /// Where everything is written.
    pub dir: PathBuf,
    /// Size of a node's disk.
    pub disk_bytes: u64,
    /// The cluster begins at the first format level.
    pub start_at_first_level: bool,
    /// Nodes keep little of their logs: [`Logs::Short`].
    pub small_logs: bool,
    /// More words of the nodes' environment.
    pub environment: Vec<(String, String)>,
    /// What clients do.
    pub workload: WorkloadKind,
}

/// A running cluster with its clients.
#[derive(Debug)]
pub struct Testbed {
    // Dropped in this order: processes before the disks and the network that they use.
    /// The client processes, by number - 1.
    pub clients: Vec<ClientProcess>,
    /// The nodes, by id - 1.
    pub nodes: Vec<NodeProcess>,
    /// Their disks, where disks can be made.
    pub disks: Vec<Disk>,
    /// Who leads.
    pub leader_monitor: LeaderMonitor,
    /// Who has a token, if the cluster needs one.
    pub(super) principals: Option<ClientPrincipals>,
    /// Nodes that were emptied, and are not known to have joined again.
    pub rejoining_nodes: BTreeSet<u64>,
    /// The network.
    pub network: ChaosNetwork,
    /// What is under test.
    pub target: Arc<dyn Target>,
    /// What can be done.
    pub capabilities: Capabilities,
    /// How much of the machine others take.
    pub contention_monitor: ContentionMonitor,
    /// Locks that come into a phase that was aimed at.
    pub phase_events: mpsc::Receiver<PhaseEvent>,
}

impl Testbed {
    /// Starts the nodes, waits for a leader, starts the clients, and waits for their first grants.
    pub async fn start(
        target: Arc<dyn Target>,
        capabilities: Capabilities,
        settings: &TestbedSettings,
    ) -> Result<Self> {
        let hosts: Vec<Host> =
            (1..=settings.nodes).map(Host::Node).chain((1..=settings.clients).map(Host::Client)).collect();
        let mut network = if capabilities.has(Capability::NetworkNamespaces) {
            ChaosNetwork::with_namespaces(&hosts)?
        } else {
            ChaosNetwork::loopback()
        };
        let has_dns = capabilities.supports(ChaosFault::SlowNames);
        if has_dns {
            network.start_dns_servers()?;
        }
        let mut disks = Vec::new();
        if capabilities.has(Capability::PowerCuts) {
            for id in 1..=settings.nodes {
                disks.push(Disk::create(&settings.dir, &format!("n{id}"), settings.disk_bytes)?);
            }
        }
        let places = node_specs(settings, &network, has_dns, &disks)?;
        let mut nodes = Vec::new();
        for spec in &places {
            nodes.push(build_node(spec, settings, &network, &capabilities)?);
        }
        let (phase_sender, phase_events) = mpsc::channel(PHASE_EVENTS_MAX);
        let client_settings = ClientSettings {
            endpoints: places
                .iter()
                .map(|spec| format!("{}:{}", spec.hostname, spec.client_port))
                .collect::<Vec<_>>()
                .join(","),
            workers: settings.workers,
            locks: settings.locks,
            seed: settings.seed,
            dir: settings.dir.clone(),
            subcommand_args: settings.workload.client_subcommand(target.name()),
            send_duplicates: !settings.start_at_first_level,
            uses_access_tokens: settings.workload == WorkloadKind::Tokens,
        };
        let client = |number| {
            ClientProcess::new(
                number,
                network.command_prefix(Host::Client(number)),
                client_settings.clone(),
                phase_sender.clone(),
            )
        };
        let clients = (1..=settings.clients).map(client).collect();
        let leader_monitor = LeaderMonitor::start(&target, &places);
        let contention_monitor = ContentionMonitor::start()?;
        let mut testbed = Self {
            clients,
            nodes,
            disks,
            leader_monitor,
            principals: None,
            rejoining_nodes: BTreeSet::new(),
            network,
            target,
            capabilities,
            contention_monitor,
            phase_events,
        };
        for id in 1..=settings.nodes {
            testbed.start_node(id)?;
        }
        let deadline = testbed.contention_monitor.deadline(STARTUP_TIMEOUT);
        let formed = testbed.wait_for_convergence(&deadline).await;
        anyhow::ensure!(formed, "the cluster does not form within {:?}", deadline.effective_timeout());
        if settings.workload == WorkloadKind::Tokens {
            let (dir, clients) = (&settings.dir, settings.clients);
            testbed.principals = Some(ClientPrincipals::provision(&*testbed.target, &places, dir, clients).await?);
        }
        for client in &mut testbed.clients {
            client.start()?;
        }
        let deadline = testbed.contention_monitor.deadline(STARTUP_TIMEOUT);
        let fewest_grants = testbed.wait_for_fresh_grants(1, &deadline).await;
        anyhow::ensure!(
            fewest_grants > 0,
            "a client process has no first grant within {:?}",
            deadline.effective_timeout()
        );
        Ok(testbed)
    }

    /// One node.
    ///
    /// # Panics
    /// When there is no such node.
    pub fn node(&mut self, id: u64) -> &mut NodeProcess {
        let index = usize::try_from(id).unwrap_or(usize::MAX).wrapping_sub(1);
        self.nodes.get_mut(index).unwrap_or_else(|| panic!("there is no node {id}"))
    }

    /// One client process.
    ///
    /// # Panics
    /// When there is no such client.
    pub fn client(&mut self, number: u32) -> &mut ClientProcess {
        self.clients.get_mut(number as usize - 1).unwrap_or_else(|| panic!("there is no client {number}"))
    }

    /// Starts a node.
    pub fn start_node(&mut self, id: u64) -> Result<()> {
        let target = self.target.clone();
        self.node(id).start(&*target)
    }

    /// Where all nodes live.
    #[must_use]
    pub fn node_specs(&self) -> Vec<NodeSpec> {
        self.nodes.iter().map(|node| node.spec.clone()).collect()
    }

    /// Says how the clock of a node goes from now on.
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

    /// Another monotonic clock for the next start of a node.
    pub fn randomize_monotonic_offset(&mut self, id: u64, seed: u64) {
        let is_supported = self.capabilities.has(Capability::TimeNamespaces);
        self.node(id).wrapper.monotonic_offset_s = is_supported.then(|| monotonic_offset_s(seed));
    }

    /// Waits until all nodes name one leader and have applied the same. False: they did not.
    pub async fn wait_for_convergence(&mut self, deadline: &AdaptiveDeadline) -> bool {
        let specs = self.node_specs();
        while agreed_leader_and_term(&*self.target, &specs, 0).await.is_none() {
            if deadline.has_expired() {
                return false;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        true
    }

    /// Waits until every client process has had so many more grants. Returns how many the one has had that has had the
    /// fewest.
    pub async fn wait_for_fresh_grants(&mut self, grants_min: u64, deadline: &AdaptiveDeadline) -> u64 {
        let before: Vec<u64> = self.clients.iter().map(ClientProcess::grant_count).collect();
        loop {
            let new_grants = self.clients.iter().zip(&before).map(|(client, before)| client.grant_count() - before);
            let fewest_grants = new_grants.min().unwrap_or(0);
            if fewest_grants >= grants_min || deadline.has_expired() {
                return fewest_grants;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Ends all nodes in an orderly way. Those that do not end in time are named, and killed.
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

/// Whoever reads it meanwhile reads the old or the new one.
fn write_atomically(file: &Path, text: &str) -> Result<()> {
    let partial = file.with_extension("partial");
    fs::write(&partial, text)?;
    Ok(fs::rename(partial, file)?)
}

fn node_specs(
    settings: &TestbedSettings,
    network: &ChaosNetwork,
    has_dns: bool,
    disks: &[Disk],
) -> Result<Vec<NodeSpec>> {
    let mut specs = Vec::new();
    for id in 1..=settings.nodes {
        let has_namespace = network.namespace(Host::Node(id)).is_some();
        let address = if has_namespace { Host::Node(id).address() } else { "127.0.0.1".to_owned() };
        let port = |default_port| if has_namespace { Ok(default_port) } else { free_port() };
        let disk = disks.get(usize::try_from(id - 1)?);
        let data_dir = disk.map_or_else(|| settings.dir.join(format!("node-{id}")), |disk| disk.path().join("data"));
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
            run_dir: settings.dir.clone(),
        });
    }
    NodeSpec::assign_peers(&mut specs);
    Ok(specs)
}

fn build_node(
    spec: &NodeSpec,
    settings: &TestbedSettings,
    network: &ChaosNetwork,
    capabilities: &Capabilities,
) -> Result<NodeProcess> {
    let file = |extension: &str| settings.dir.join(format!("node-{}.{extension}", spec.id));
    let log_retention = if settings.small_logs { LogRetention::Short } else { LogRetention::Full };
    let mut options = StartOptions {
        level_max: settings.start_at_first_level.then_some(1),
        log_retention,
        ..StartOptions::default()
    };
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
