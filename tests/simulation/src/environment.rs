//! The hosts of a simulation and the operations on them.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use anyhow::Result;
use leasehold_client::{CancellationToken, ClientOptions};
use leasehold_consensus::{LEVEL_MAX, Node, Tuning};
use leasehold_state_machine::{LEVEL_ACCESS_VERSIONS, LEVEL_SERVING_MIN};
use leasehold_testkit::checker::FinalNodeState;
use leasehold_testkit::history::Recorder;
use leasehold_testkit::workload::{WireRecorder, WorkloadOptions};
use rand::{RngExt, SeedableRng};
use turmoil::Sim;

use super::access::AccessAdmin;
use super::by_owner::{self, OwnerClients};
use super::clock::{HostClock, SkewedClock};
use super::deferral;
use super::disk::{CrashKind, DiskContents, DiskOptions, SimDisk};
use super::forwarded_grants::ForwardedGrantCounter;
use super::hold_client::{self, HoldClient};
use super::host::{ClientHost, NodeHost, client_name, client_options, data_dir, node_name};
use super::init;
use super::links::{HostPair, LinkFault, LinkFaults};
use super::monitor::Monitor;
use super::mutex::{self, MutexClients};
use super::operator::{self, Operator};
use super::options::SimOptions;
use super::topology::{Topology, initial_node_count, set_initial_node_count};
use super::watches::{self, Watches};
use super::websocket::{self, HoldChecker};
use crate::random::SeededRng;

pub(super) const STEP_DURATION: Duration = Duration::from_millis(1);
/// Buffer capacity of a simulated TCP stream. Large enough that no stream fills up, because turmoil applies no
/// backpressure.
const TCP_CAPACITY: usize = 1 << 20;
/// Upper bound (exclusive) on the message latency without faults, in ms.
const LATENCY_MS_MAX: u64 = 12;
/// Range of the number of locks that clients compete for. With few locks, clients spend most of their time waiting;
/// with many, holding locks.
const LOCK_COUNT_RANGE: RangeInclusive<u32> = 3..=10;

/// The simulation's state for one node.
pub(super) struct SimNode {
    pub(super) disk: SimDisk,
    /// The step at which the node restarts, if it is down.
    pub(super) down_until_step: Option<u64>,
}

/// The simulation's state for one client.
pub(super) struct SimClient {
    /// The worker number and recorder of the running process.
    current_process: Arc<Mutex<(u32, Arc<WireRecorder>)>>,
    process_count: u32,
    pub(super) down_until_step: Option<u64>,
}

/// The simulation and all of its hosts.
pub(super) struct SimEnv<'a> {
    pub(super) sim: Sim<'a>,
    pub(super) monitor: Monitor,
    pub(super) recorder: Recorder,
    /// The current cluster members.
    pub(super) nodes: BTreeMap<u64, SimNode>,
    pub(super) removed_nodes: BTreeMap<u64, SimNode>,
    /// The disk contents that each node lost when it was last wiped.
    wiped_disks: BTreeMap<u64, DiskContents>,
    /// Saved disk contents by node, which the rollback scenario later restores.
    disk_backups: BTreeMap<u64, DiskContents>,
    pub(super) clients: BTreeMap<u32, SimClient>,
    pub(super) wire_recorders: Vec<Arc<WireRecorder>>,
    pub(super) stop: CancellationToken,
    /// Manages client access. `None` if the run does not use access tokens.
    pub(super) access_admin: Option<AccessAdmin>,
    /// `None` if the run has no WebSocket clients.
    pub(super) websocket_checker: Option<HoldChecker>,
    /// The Redis and Dapr clients and the watches. `None` if the run has WebSocket clients instead.
    pub(super) owners_and_watches: Option<(OwnerClients, Watches)>,
    /// `None` if the run has no clients of `Lock`, `Renew` and `Unlock`.
    pub(super) mutex_clients: Option<MutexClients>,
    /// The hosts of the WebSocket, Redis, Dapr, mutex, pool and watch clients, which are subject to link faults.
    pub(super) api_hosts: Vec<&'static str>,
    all_nodes_at_max_level: bool,
    link_faults: LinkFaults,
    pub(super) base_latency: Duration,
    pub(super) topology: Topology,
    pub(super) skewed_clock: Option<SkewedClock>,
    pub(super) options: SimOptions,
    root_dir: PathBuf,
    /// A change takes effect when a node restarts.
    pub(super) tuning: Arc<parking_lot::Mutex<Tuning>>,
}

impl SimEnv<'_> {
    /// Creates the nodes and their clients, with parameters derived from the seed.
    pub(super) fn new(options: &SimOptions, root_dir: &Path, random: &mut SeededRng) -> Self {
        set_initial_node_count(options.voter_count());
        let base_latency = Duration::from_millis(random.random_range(1..LATENCY_MS_MAX));
        let mut builder = turmoil::Builder::new();
        builder
            .rng_seed(options.seed)
            .epoch(SystemTime::UNIX_EPOCH)
            .tick_duration(STEP_DURATION)
            .simulation_duration(Duration::from_secs(3_600))
            .tcp_capacity(TCP_CAPACITY)
            .max_message_latency(base_latency)
            .enable_random_order();
        let mut topology = Topology::from_seed(options.seed, options.round_trip_ms);
        topology.preferred_leader = topology.preferred_leader.filter(|_| !options.fixed_members);
        let mut env = SimEnv {
            sim: builder.build(),
            monitor: Monitor::default(),
            recorder: Recorder::new(),
            nodes: BTreeMap::new(),
            removed_nodes: BTreeMap::new(),
            wiped_disks: BTreeMap::new(),
            disk_backups: BTreeMap::new(),
            clients: BTreeMap::new(),
            wire_recorders: Vec::new(),
            stop: CancellationToken::new(),
            access_admin: None,
            websocket_checker: None,
            owners_and_watches: None,
            mutex_clients: None,
            api_hosts: Vec::new(),
            all_nodes_at_max_level: true,
            link_faults: LinkFaults::default(),
            base_latency,
            topology,
            skewed_clock: SkewedClock::from_seed(options.seed),
            options: options.clone(),
            root_dir: root_dir.to_owned(),
            tuning: Arc::new(
                Tuning { deferral: deferral::thresholds_from_seed(options.seed), ..random_tuning(random) }.into(),
            ),
        };
        // In some seeds one node simulates an older build. The cluster runs at the lowest format level among its nodes.
        let cluster_level =
            if random.random_ratio(1, 4) { random.random_range(LEVEL_SERVING_MIN..=LEVEL_MAX) } else { LEVEL_MAX };
        let cluster_level =
            options.format_level.unwrap_or(if options.forces_anonymous_clients() { LEVEL_MAX } else { cluster_level });
        env.all_nodes_at_max_level = cluster_level == LEVEL_MAX;
        env.monitor.log(format_args!("latency {base_latency:?} level {cluster_level} {:?}", env.tuning.lock()));
        env.monitor.log(format_args!("{:?} {:?}", env.topology, env.skewed_clock));
        env.monitor.record_cases(&format!("seeds by nodes per site/with {}", env.topology.describe()), 1);
        for id in 1..=initial_node_count() {
            let level_max = if id == initial_node_count() { cluster_level } else { LEVEL_MAX };
            env.add_node(id, level_max, random);
        }
        if options.waits_for_init() {
            let init_options = env.client_options(random);
            init::add_hosts(&mut env.sim, init_options, &env.monitor);
        }
        // Use a separate generator, so that the seeds without access tokens are unaffected. At lower levels, a delayed
        // change of access can undo a later one.
        let mut access_random = SeededRng::seed_from_u64(options.seed.reverse_bits());
        if access_random.random() && cluster_level >= LEVEL_ACCESS_VERSIONS && !options.forces_anonymous_clients() {
            let (monitor, stop) = (env.monitor.clone(), env.stop.clone());
            let admin = AccessAdmin::new(access_random, options.clients, root_dir, monitor, stop);
            admin.add_hosts(&mut env.sim);
            env.access_admin = Some(admin);
        }
        // The hold client has no access token.
        if env.access_admin.is_none() {
            env.add_hold_client(SeededRng::seed_from_u64(!options.seed));
        }
        // WebSocket clients have no access tokens either. Odd seeds omit them, because they slow down the run.
        if env.access_admin.is_none() && (options.websocket || options.seed.is_multiple_of(2)) {
            let checker = HoldChecker::new(env.monitor.clone());
            let random = SeededRng::seed_from_u64(options.seed.swap_bytes());
            websocket::add_hosts(&mut env.sim, random, &checker, &env.stop);
            env.websocket_checker = Some(checker);
            env.api_hosts.extend(websocket::HOSTS);
        }
        let mut workload = WorkloadOptions::new(options.seed);
        workload.lock_count = random.random_range(LOCK_COUNT_RANGE);
        workload.lock_prefix = by_owner::LOCK_PREFIX;
        workload.sends_min_holds = options.includes_min_holds();
        workload.try_lock_observer = Some(Arc::new(ForwardedGrantCounter(env.monitor.clone())));
        for number in 0..options.clients {
            env.add_client(number, &workload, random);
        }
        if env.websocket_checker.is_none() {
            env.add_owners_and_watches(workload.lock_count);
        }
        if env.access_admin.is_none() && options.includes_mutex_clients() {
            env.add_mutex_clients(workload.lock_count);
        }
        if options.includes_pool_client() {
            env.add_pool_client();
        }
        env
    }

    /// These clients are anonymous, so most of their calls fail while access tokens are required.
    fn add_owners_and_watches(&mut self, lock_count: u32) {
        let mut random = SeededRng::seed_from_u64(self.options.seed.swap_bytes());
        let owners = OwnerClients::new(self.monitor.clone(), lock_count);
        owners.add_hosts(&mut self.sim, &mut random, &self.stop);
        let watches = Watches::new(self.monitor.clone());
        watches.add_host(&mut self.sim, random.random(), self.stop.clone());
        owners.add_closer(&mut self.sim, &mut random, &self.stop);
        self.api_hosts.extend(by_owner::HOSTS.into_iter().chain([watches::HOST_NAME]));
        self.owners_and_watches = Some((owners, watches));
    }

    fn add_mutex_clients(&mut self, lock_count: u32) {
        let clients = MutexClients::new(self.monitor.clone(), lock_count, self.options.clock_ppm);
        clients.add_hosts(&mut self.sim, SeededRng::seed_from_u64(self.options.seed.rotate_left(29)), &self.stop);
        self.api_hosts.extend(mutex::HOSTS);
        self.mutex_clients = Some(clients);
    }

    fn add_node(&mut self, id: u64, format_level_max: u32, random: &mut SeededRng) {
        let longest = Duration::from_micros(random.random_range(300..8_000));
        let sync_latency = (Duration::from_micros(200), longest);
        let disk = SimDisk::new(DiskOptions { sync_latency, drops_syncs: self.options.lying_disks }, random.random());
        let host = NodeHost {
            id,
            highest_peer_id: id.max(initial_node_count()),
            bootstrap: !self.options.waits_for_init(),
            root_dir: self.root_dir.clone(),
            disk: disk.clone(),
            clock: HostClock {
                starts_synchronized: self.options.includes_rollback() || self.skewed_clock.is_some(),
                wall_skew_s: self.skewed_clock.filter(|skewed| skewed.node == id).map_or(0, |skewed| skewed.skew_s),
                ..random_clock(self.options.clock_ppm, random)
            },
            tuning: Arc::clone(&self.tuning),
            format_level_max,
            topology: self.topology.clone(),
            monitor: self.monitor.clone(),
        };
        self.sim.host(node_name(id), move || host.clone().run());
        self.nodes.insert(id, SimNode { disk, down_until_step: None });
        self.set_latency(self.base_latency);
    }

    /// Sets the maximum message latency within a site. Links between sites add their own latency.
    pub(super) fn set_latency(&self, longest: Duration) {
        self.sim.set_max_message_latency(longest);
        let nodes: Vec<u64> = self.nodes.keys().chain(self.removed_nodes.keys()).copied().collect();
        self.topology.apply_latencies(&self.sim, &nodes, longest);
    }

    /// Starts a node that is new to the cluster.
    pub(super) fn add_extra_node(&mut self, id: u64, random: &mut SeededRng) {
        self.monitor.clear_expected_exit(id);
        match self.removed_nodes.remove(&id) {
            None => self.add_node(id, LEVEL_MAX, random),
            Some(node) => {
                self.nodes.insert(id, node);
                self.wipe_node(id);
                self.sim.bounce(node_name(id));
            }
        }
    }

    /// Marks a removed node as stopped, so that it is not restarted.
    pub(super) fn mark_removed(&mut self, id: u64) {
        if let Some(mut node) = self.nodes.remove(&id) {
            node.down_until_step = None;
            self.removed_nodes.insert(id, node);
        }
    }

    /// Wipes the data of a stopped node.
    pub(super) fn wipe_node(&mut self, id: u64) {
        let wiped = self.nodes[&id].disk.wipe();
        let (current_dir, wiped_dir) = (data_dir(&self.root_dir, id), self.wiped_data_dir(id));
        // A node that was never started has no data directory.
        let _missing = std::fs::remove_dir_all(&wiped_dir);
        let _missing = std::fs::rename(current_dir, &wiped_dir);
        self.wiped_disks.remove(&id);
        if wiped.has_log() && wiped_dir.is_dir() {
            self.wiped_disks.insert(id, wiped);
        }
    }

    fn wiped_data_dir(&self, id: u64) -> PathBuf {
        self.root_dir.join(format!("lost-{id}"))
    }

    /// Returns the size of a node's largest snapshot file.
    pub(super) fn snapshot_bytes(&self, id: u64) -> Result<u64> {
        let mut files = std::fs::read_dir(data_dir(&self.root_dir, id).join("snapshots"))?;
        files.try_fold(0, |largest, file| Ok(file?.metadata()?.len().max(largest)))
    }

    /// Saves a copy of a stopped node's data.
    pub(super) fn back_up_node(&mut self, id: u64) -> Result<()> {
        self.disk_backups.insert(id, self.nodes[&id].disk.contents());
        copy_dir(&data_dir(&self.root_dir, id), &self.root_dir.join(format!("copy-{id}")))
    }

    /// Replaces a stopped node's data with the saved copy.
    pub(super) fn roll_back_node(&mut self, id: u64) -> Result<()> {
        let Some(copy) = self.disk_backups.remove(&id) else { return Ok(()) };
        self.nodes[&id].disk.replace_contents(copy);
        let current_dir = data_dir(&self.root_dir, id);
        std::fs::remove_dir_all(&current_dir)?;
        Ok(std::fs::rename(self.root_dir.join(format!("copy-{id}")), current_dir)?)
    }

    /// Returns whether the rollback scenario can run. Its guarantees require that no access tokens are used, wall
    /// clocks are correct, no node runs an older build, and the cluster has a quorum without one node.
    pub(super) fn can_roll_back(&self) -> bool {
        self.options.includes_rollback()
            && self.access_admin.is_none()
            && self.all_nodes_at_max_level
            && self.nodes.len() >= 3
    }

    /// Returns the options for an additional client.
    pub(super) fn client_options(&self, random: &mut SeededRng) -> ClientOptions {
        client_options(random_clock(self.options.clock_ppm, random))
    }

    /// Returns the members that were wiped earlier and whose old data can be swapped back in.
    pub(super) fn nodes_with_wiped_data(&self) -> Vec<u64> {
        self.wiped_disks.keys().copied().filter(|id| self.nodes.contains_key(id)).collect()
    }

    /// Swaps a stopped node's current data with the data that it lost when it was wiped.
    pub(super) fn swap_with_wiped_data(&mut self, id: u64) {
        let Some(wiped) = self.wiped_disks.remove(&id) else { return };
        self.wiped_disks.insert(id, self.nodes[&id].disk.replace_contents(wiped));
        let (current_dir, wiped_dir, temp_dir) =
            (data_dir(&self.root_dir, id), self.wiped_data_dir(id), self.root_dir.join("between"));
        let swapped = [(&current_dir, &temp_dir), (&wiped_dir, &current_dir), (&temp_dir, &wiped_dir)]
            .into_iter()
            .try_for_each(|(from, to)| std::fs::rename(from, to));
        if let Err(error) = swapped {
            self.monitor.record_violation(format!("cannot swap the directories of node {id}: {error}"));
        }
    }

    pub(super) fn add_operator(&mut self, operator: &Operator, random: &mut SeededRng) {
        let clock = random_clock(self.options.clock_ppm, random);
        let (operator, monitor) = (operator.clone(), self.monitor.clone());
        self.sim.host(operator::HOST_NAME, move || operator.clone().run(clock, monitor.clone()));
    }

    fn add_hold_client(&mut self, mut random: SeededRng) {
        let options = self.client_options(&mut random);
        let (monitor, stop) = (self.monitor.clone(), self.stop.clone());
        self.sim.host(hold_client::HOST_NAME, move || {
            let (hold_client, stop) = (HoldClient::new(&options, random.clone(), monitor.clone()), stop.clone());
            async move {
                stop.run_until_cancelled(Box::pin(hold_client.run())).await;
                Ok(())
            }
        });
    }

    fn add_client(&mut self, number: u32, workload: &WorkloadOptions, random: &mut SeededRng) {
        let host = ClientHost {
            number,
            token_file: self.access_admin.as_ref().and_then(|admin| admin.token_file(number)),
            clock: random_clock(self.options.clock_ppm, random),
            workload: workload.clone(),
            recorder: self.recorder.clone(),
            stop: self.stop.clone(),
            monitor: self.monitor.clone(),
        };
        let wire_recorder = Arc::new(WireRecorder::new(number));
        self.wire_recorders.push(Arc::clone(&wire_recorder));
        let current_process = Arc::new(Mutex::new((number, wire_recorder)));
        let client =
            SimClient { current_process: Arc::clone(&current_process), process_count: 1, down_until_step: None };
        self.sim.host(client_name(number), move || {
            let (worker, wire_recorder) = current_process.lock().unwrap_or_else(PoisonError::into_inner).clone();
            host.clone().run(worker, wire_recorder)
        });
        self.clients.insert(number, client);
    }

    /// Crashes a node and keeps it down until at least step `until`.
    pub(super) fn crash_node(&mut self, id: u64, kind: CrashKind, until: u64) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        node.down_until_step = Some(node.down_until_step.map_or(until, |current| current.max(until)));
        deferral::record_stats(&self.monitor, id, true);
        self.monitor.record_node_stopped(id);
        self.sim.crash(node_name(id));
        node.disk.crash(kind);
    }

    pub(super) fn restart_due_hosts(&mut self, step: u64) {
        for (id, host) in &mut self.nodes {
            if host.down_until_step.take_if(|until| *until <= step).is_some() {
                self.sim.bounce(node_name(*id));
            }
        }
        for (number, host) in &mut self.clients {
            if host.down_until_step.take_if(|until| *until <= step).is_some() {
                self.sim.bounce(client_name(*number));
            }
        }
    }

    /// Kills a client process. A new process with a new worker number starts at step `until`.
    pub(super) fn crash_client(&mut self, number: u32, until: u64) {
        let clients = u32::try_from(self.clients.len()).unwrap_or(u32::MAX);
        let Some(client) = self.clients.get_mut(&number) else { return };
        client.down_until_step = Some(until);
        self.sim.crash(client_name(number));
        let worker = number + clients * client.process_count;
        client.process_count += 1;
        let wire_recorder = Arc::new(WireRecorder::new(worker));
        self.wire_recorders.push(Arc::clone(&wire_recorder));
        *client.current_process.lock().unwrap_or_else(PoisonError::into_inner) = (worker, wire_recorder);
    }

    pub(super) fn unexpectedly_stopped_nodes(&mut self) -> Vec<u64> {
        let up = self.nodes.iter().filter(|(_, node)| node.down_until_step.is_none()).map(|(id, _)| *id);
        let ended = |id: &u64| !self.monitor.has_exited_as_expected(*id) && !self.sim.is_host_running(node_name(*id));
        up.filter(ended).collect()
    }

    /// Calls `action` on a node's disk. A removed node rejoins with the same disk, so its faults must end, too.
    pub(super) fn with_disk(&self, id: u64, action: impl FnOnce(&SimDisk)) {
        if let Some(node) = self.nodes.get(&id).or_else(|| self.removed_nodes.get(&id)) {
            action(&node.disk);
        }
    }

    pub(super) fn all_clients_done(&mut self) -> bool {
        self.clients.keys().all(|number| !self.sim.is_host_running(client_name(*number)))
    }

    pub(super) fn set_link_faults(&mut self, desired: BTreeMap<HostPair, LinkFault>) {
        self.link_faults.apply(&self.sim, desired);
    }

    /// Returns the number of grants that clients have received so far.
    pub(super) fn grant_count(&self) -> u64 {
        self.wire_recorders.iter().map(|wire_recorder| wire_recorder.grant_count()).sum()
    }

    /// Returns the current state of each node. A node that is down reports no leader.
    pub(super) fn current_node_states(&self) -> BTreeMap<u64, FinalNodeState> {
        let state_of = |id| self.monitor.node(id).map(|node| final_node_state(&node)).unwrap_or_default();
        self.nodes.keys().map(|id| (*id, state_of(*id))).collect()
    }
}

/// Copies a directory recursively.
fn copy_dir(from: &Path, to: &Path) -> Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_dir(&entry.path(), &target)?;
        } else {
            std::fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

fn final_node_state(node: &Node) -> FinalNodeState {
    let leader = *node.watch_leader().borrow();
    let state = node.state();
    let applied_index = state.last_applied().map_or(0, |entry| entry.index);
    FinalNodeState { leader, applied_index, state_hash: Some(format!("{:032x}", state.peek_state_hash())) }
}

fn random_clock(ppm: u32, random: &mut SeededRng) -> HostClock {
    let ppm = i32::try_from(ppm).unwrap_or(i32::MAX);
    let offset = Duration::from_millis(random.random_range(0..1_000_000_000));
    HostClock { offset, drift_ppm: random.random_range(-ppm..=ppm), starts_synchronized: false, wall_skew_s: 0 }
}

/// Returns thresholds low enough to make checkpoints, snapshots and purges frequent.
fn random_tuning(random: &mut SeededRng) -> Tuning {
    Tuning {
        snapshot_entries: random.random_range(100..2_000),
        keep_entries: random.random_range(10..300),
        checkpoint_interval: Duration::from_millis(random.random_range(50..400)),
        ..Tuning::default()
    }
}
