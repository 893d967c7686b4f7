//! The hosts of one simulation, and what can be done to them.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use anyhow::Result;
use leasehold_client::{CancellationToken, ClientOptions};
use leasehold_consensus::{LEVEL_MAX, Node, Tuning};
use leasehold_state_machine::{LEVEL_ACCESS, LEVEL_FIRST, LEVEL_HOLD_ORDER, LEVEL_HOLDS, LEVEL_REPEATS};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use turmoil::Sim;

use super::callers::Admin;
use super::clock::{HostClock, WrongClock};
use super::disk::{Contents, DiskOptions, Loss, SimDisk};
use super::holder::{self, Holder};
use super::host::{ClientHost, NodeHost, client_name, data_dir, endpoint, node_name};
use super::links::{Link, Links, Pair};
use super::net;
use super::operator::{self, Operator};
use super::run::SimOptions;
use super::sites::Sites;
use super::stage::Stage;
use super::websocket::{self, HoldChecker};
use crate::checker::NodeEnd;
use crate::history::Recorder;
use crate::workload::{Wire, WorkloadOptions};

/// The nodes that found the cluster.
pub(super) const NODES: u64 = 3;
const TICK: Duration = Duration::from_millis(1);
/// No stream fills up: turmoil does not slow a sender down.
const TCP_CAPACITY: usize = 1 << 20;
/// Longest way of a message, in ms, while nothing is wrong: drawn below this.
const LATENCY_MS_MAX: u64 = 12;
/// How many locks clients compete for: in some seeds they mostly wait, in others they mostly hold.
const LOCKS: RangeInclusive<u32> = 3..=10;

/// One node as its world sees it.
pub(super) struct NodePlace {
    pub(super) disk: SimDisk,
    /// Down until this step.
    pub(super) down_until: Option<u64>,
}

/// One client as its world sees it.
pub(super) struct ClientPlace {
    /// Worker number and record of the process that runs now.
    now: Arc<Mutex<(u32, Arc<Wire>)>>,
    lives: u32,
    pub(super) down_until: Option<u64>,
}

/// The simulation and everything in it.
pub(super) struct World<'a> {
    pub(super) sim: Sim<'a>,
    pub(super) stage: Stage,
    pub(super) recorder: Recorder,
    /// Those that belong to the cluster.
    pub(super) nodes: BTreeMap<u64, NodePlace>,
    /// Those that were removed.
    pub(super) away: BTreeMap<u64, NodePlace>,
    /// The data that nodes have lost last.
    lost: BTreeMap<u64, Contents>,
    /// Older copies of data.
    copies: BTreeMap<u64, Contents>,
    pub(super) clients: BTreeMap<u32, ClientPlace>,
    pub(super) wires: Vec<Arc<Wire>>,
    pub(super) stop: CancellationToken,
    /// Who says which clients may use the cluster. None: it takes all.
    pub(super) admin: Option<Admin>,
    /// None if the run has no WebSocket clients.
    pub(super) websocket: Option<HoldChecker>,
    /// All nodes are of this build.
    is_new: bool,
    links: Links,
    pub(super) latency: Duration,
    pub(super) sites: Sites,
    pub(super) wrong_clock: Option<WrongClock>,
    options: SimOptions,
    folder: PathBuf,
    tuning: Tuning,
}

impl World<'_> {
    /// Three nodes and their clients, all drawn from the seed.
    pub(super) fn new(options: &SimOptions, folder: &Path, random: &mut StdRng) -> Self {
        let latency = Duration::from_millis(random.random_range(1..LATENCY_MS_MAX));
        let mut builder = turmoil::Builder::new();
        builder
            .rng_seed(options.seed)
            .epoch(SystemTime::UNIX_EPOCH)
            .tick_duration(TICK)
            .simulation_duration(Duration::from_secs(3_600))
            .tcp_capacity(TCP_CAPACITY)
            .max_message_latency(latency)
            .enable_random_order();
        let mut sites = Sites::draw(options.seed, options.round_trip_ms);
        sites.preferred = sites.preferred.filter(|_| !options.fixed_members);
        let mut world = World {
            sim: builder.build(),
            stage: Stage::default(),
            recorder: Recorder::new(),
            nodes: BTreeMap::new(),
            away: BTreeMap::new(),
            lost: BTreeMap::new(),
            copies: BTreeMap::new(),
            clients: BTreeMap::new(),
            wires: Vec::new(),
            stop: CancellationToken::new(),
            admin: None,
            websocket: None,
            is_new: true,
            links: Links::default(),
            latency,
            sites,
            wrong_clock: WrongClock::draw(options.seed),
            options: options.clone(),
            folder: folder.to_owned(),
            tuning: tuning(random),
        };
        // In some seeds one node is of an older build: the level of the cluster is that of the oldest.
        let oldest = if random.random_ratio(1, 4) { random.random_range(LEVEL_FIRST..=LEVEL_MAX) } else { LEVEL_MAX };
        let oldest = options.level.unwrap_or(if options.websocket { LEVEL_MAX } else { oldest });
        world.is_new = oldest == LEVEL_MAX;
        world.stage.note(format_args!("latency {latency:?} level {oldest} {:?}", world.tuning));
        world.stage.note(format_args!("{:?} {:?}", world.sites, world.wrong_clock));
        for id in 1..=NODES {
            let level_max = if id == NODES { oldest } else { LEVEL_MAX };
            world.add_node(id, level_max, random);
        }
        // Drawn apart, so that the other half of the seeds does not depend on it.
        let mut of_callers = StdRng::seed_from_u64(options.seed.reverse_bits());
        if of_callers.random() && oldest >= LEVEL_ACCESS && !options.websocket {
            let (stage, stop) = (world.stage.clone(), world.stop.clone());
            let admin = Admin::new(of_callers, options.clients, folder, stage, stop);
            admin.move_in(&mut world.sim);
            world.admin = Some(admin);
        }
        // It has no token, and lower levels do not keep all promises of `Hold`.
        if world.admin.is_none() && options.level.map_or(oldest >= LEVEL_HOLD_ORDER, |level| level >= LEVEL_HOLDS) {
            world.add_holder(StdRng::seed_from_u64(!options.seed));
        }
        // These have no tokens either. Odd seeds go without them, because they slow a run down.
        if world.admin.is_none() && oldest >= LEVEL_HOLD_ORDER && (options.websocket || options.seed.is_multiple_of(2))
        {
            let checker = HoldChecker::new(world.stage.clone());
            let random = StdRng::seed_from_u64(options.seed.swap_bytes());
            websocket::add_hosts(&mut world.sim, random, &checker, &world.stop);
            world.websocket = Some(checker);
        }
        let mut workload = WorkloadOptions::new(options.seed);
        workload.locks = random.random_range(LOCKS);
        workload.copies = oldest >= LEVEL_REPEATS;
        for number in 0..options.clients {
            world.add_client(number, options, &workload, random);
        }
        world
    }

    fn add_node(&mut self, id: u64, level_max: u32, random: &mut StdRng) {
        let longest = Duration::from_micros(random.random_range(300..8_000));
        let disk = SimDisk::new(
            DiskOptions { sync: (Duration::from_micros(200), longest), lies: self.options.lying_disks },
            random.random(),
        );
        let host = NodeHost {
            id,
            nodes: id.max(NODES),
            folder: self.folder.clone(),
            disk: disk.clone(),
            clock: HostClock {
                is_right: self.options.puts_back() || self.wrong_clock.is_some(),
                wall_error_s: self.wrong_clock.filter(|wrong| wrong.node == id).map_or(0, |wrong| wrong.error_s),
                ..clock(self.options.clock_ppm, random)
            },
            tuning: self.tuning.clone(),
            level_max,
            sites: self.sites.clone(),
            stage: self.stage.clone(),
        };
        self.sim.host(node_name(id), move || host.clone().run());
        self.nodes.insert(id, NodePlace { disk, down_until: None });
        self.set_latency(self.latency);
    }

    /// Sets the longest delay of a message within a site. Between sites, the distance is added.
    pub(super) fn set_latency(&self, longest: Duration) {
        self.sim.set_max_message_latency(longest);
        let nodes: Vec<u64> = self.nodes.keys().chain(self.away.keys()).copied().collect();
        self.sites.apply(&self.sim, &nodes, longest);
    }

    /// Starts a node that is new to the cluster.
    pub(super) fn add_guest(&mut self, id: u64, random: &mut StdRng) {
        self.stage.forget(id);
        match self.away.remove(&id) {
            None => self.add_node(id, LEVEL_MAX, random),
            Some(place) => {
                self.nodes.insert(id, place);
                self.empty(id);
                self.sim.bounce(node_name(id));
            }
        }
    }

    /// A node that was removed has ended, and does not come back.
    pub(super) fn take_away(&mut self, id: u64) {
        if let Some(mut place) = self.nodes.remove(&id) {
            place.down_until = None;
            self.away.insert(id, place);
        }
    }

    /// A node that is down loses its data.
    pub(super) fn empty(&mut self, id: u64) {
        let lost = self.nodes[&id].disk.empty();
        let (data, aside) = (data_dir(&self.folder, id), self.aside(id));
        // A node that was never started has none.
        let _missing = std::fs::remove_dir_all(&aside);
        let _missing = std::fs::rename(data, &aside);
        self.lost.remove(&id);
        if lost.has_log() && aside.is_dir() {
            self.lost.insert(id, lost);
        }
    }

    fn aside(&self, id: u64) -> PathBuf {
        self.folder.join(format!("lost-{id}"))
    }

    /// Keeps a copy of what a node has that is down.
    pub(super) fn keep_copy(&mut self, id: u64) -> Result<()> {
        self.copies.insert(id, self.nodes[&id].disk.contents());
        copy_folder(&data_dir(&self.folder, id), &self.folder.join(format!("copy-{id}")))
    }

    /// A node that is down gets the older copy in the place of what it has.
    pub(super) fn put_back(&mut self, id: u64) -> Result<()> {
        let Some(copy) = self.copies.remove(&id) else { return Ok(()) };
        self.nodes[&id].disk.exchange(copy);
        let data = data_dir(&self.folder, id);
        std::fs::remove_dir_all(&data)?;
        Ok(std::fs::rename(self.folder.join(format!("copy-{id}")), data)?)
    }

    /// Whether older copies can be put back, with anything to be expected then: everybody may take locks, wall clocks are
    /// right, and no node is of an older build.
    pub(super) fn can_go_back(&self) -> bool {
        self.options.puts_back() && self.admin.is_none() && self.is_new
    }

    /// What another client needs.
    pub(super) fn options_of_client(
        &self,
        random: &mut StdRng,
        endpoints: impl IntoIterator<Item = String>,
    ) -> ClientOptions {
        let mut options = ClientOptions::new(endpoints).without_discovery();
        options.clock = clock(self.options.clock_ppm, random).of_client();
        options.dialer = net::dialer();
        options.connect_timeout = Duration::from_secs(1);
        options.call_timeout = Duration::from_secs(5);
        options
    }

    /// Members whose lost data could turn up again.
    pub(super) fn have_lost(&self) -> Vec<u64> {
        self.lost.keys().copied().filter(|id| self.nodes.contains_key(id)).collect()
    }

    /// A node that is down gets the data back that it has lost, and loses those that it has.
    pub(super) fn swap(&mut self, id: u64) {
        let Some(lost) = self.lost.remove(&id) else { return };
        self.lost.insert(id, self.nodes[&id].disk.exchange(lost));
        let (data, aside, between) = (data_dir(&self.folder, id), self.aside(id), self.folder.join("between"));
        let swapped = [(&data, &between), (&aside, &data), (&between, &aside)]
            .into_iter()
            .try_for_each(|(from, to)| std::fs::rename(from, to));
        if let Err(error) = swapped {
            self.stage.violation(format!("the folders of node {id} cannot be swapped: {error}"));
        }
    }

    pub(super) fn add_operator(&mut self, operator: &Operator, random: &mut StdRng) {
        let (operator, clock, stage) = (operator.clone(), clock(self.options.clock_ppm, random), self.stage.clone());
        self.sim.host(operator::NAME, move || operator.clone().run(clock, stage.clone()));
    }

    fn add_holder(&mut self, mut random: StdRng) {
        let options = self.options_of_client(&mut random, (1..=NODES).map(endpoint));
        let (stage, stop) = (self.stage.clone(), self.stop.clone());
        self.sim.host(holder::NAME, move || {
            let (holder, stop) = (Holder::new(&options, random.clone(), stage.clone()), stop.clone());
            async move {
                stop.run_until_cancelled(Box::pin(holder.run())).await;
                Ok(())
            }
        });
    }

    fn add_client(&mut self, number: u32, options: &SimOptions, workload: &WorkloadOptions, random: &mut StdRng) {
        let host = ClientHost {
            number,
            endpoints: (1..=NODES).map(endpoint).collect(),
            token: self.admin.as_ref().and_then(|admin| admin.token_file(number)),
            clock: clock(options.clock_ppm, random),
            workload: workload.clone(),
            recorder: self.recorder.clone(),
            stop: self.stop.clone(),
            stage: self.stage.clone(),
        };
        let wire = Arc::new(Wire::new(number));
        self.wires.push(Arc::clone(&wire));
        let now = Arc::new(Mutex::new((number, wire)));
        let place = ClientPlace { now: Arc::clone(&now), lives: 1, down_until: None };
        self.sim.host(client_name(number), move || {
            let (worker, wire) = now.lock().unwrap_or_else(PoisonError::into_inner).clone();
            host.clone().run(worker, wire)
        });
        self.clients.insert(number, place);
    }

    /// A node's process ends, as the kind of loss says.
    pub(super) fn crash_node(&mut self, id: u64, loss: Loss, until: u64) {
        let Some(place) = self.nodes.get_mut(&id) else { return };
        place.down_until = Some(place.down_until.map_or(until, |known| known.max(until)));
        self.stage.ended(id);
        self.sim.crash(node_name(id));
        place.disk.crash(loss);
    }

    /// Nodes and clients whose time has come are started again.
    pub(super) fn revive(&mut self, step: u64) {
        for (id, place) in &mut self.nodes {
            if place.down_until.is_some_and(|until| until <= step) {
                place.down_until = None;
                self.sim.bounce(node_name(*id));
            }
        }
        for (number, place) in &mut self.clients {
            if place.down_until.is_some_and(|until| until <= step) {
                place.down_until = None;
                self.sim.bounce(client_name(*number));
            }
        }
    }

    /// A client's process ends; another one takes its place.
    pub(super) fn crash_client(&mut self, number: u32, until: u64) {
        let clients = u32::try_from(self.clients.len()).unwrap_or(u32::MAX);
        let Some(place) = self.clients.get_mut(&number) else { return };
        place.down_until = Some(until);
        self.sim.crash(client_name(number));
        let worker = number + clients * place.lives;
        place.lives += 1;
        let wire = Arc::new(Wire::new(worker));
        self.wires.push(Arc::clone(&wire));
        *place.now.lock().unwrap_or_else(PoisonError::into_inner) = (worker, wire);
    }

    /// Nodes that are not down on purpose and have ended all the same.
    pub(super) fn ended_nodes(&mut self) -> Vec<u64> {
        let up: Vec<u64> =
            self.nodes.iter().filter(|(_, place)| place.down_until.is_none()).map(|(id, _)| *id).collect();
        let ended = |id: &u64| !self.stage.has_left(*id) && !self.sim.is_host_running(node_name(*id));
        up.into_iter().filter(ended).collect()
    }

    /// Does something to the disk of a node, if that still belongs to the cluster.
    pub(super) fn on_disk(&self, id: u64, what: impl FnOnce(&SimDisk)) {
        if let Some(place) = self.nodes.get(&id) {
            what(&place.disk);
        }
    }

    pub(super) fn clients_done(&mut self) -> bool {
        let numbers: Vec<u32> = self.clients.keys().copied().collect();
        numbers.into_iter().all(|number| !self.sim.is_host_running(client_name(number)))
    }

    pub(super) fn set_links(&mut self, wanted: BTreeMap<Pair, Link>) {
        self.links.set(&self.sim, wanted);
    }

    /// Grants that clients were told of so far.
    pub(super) fn granted(&self) -> u64 {
        self.wires.iter().map(|wire| wire.granted()).sum()
    }

    /// What every node says of itself now; one that is down knows no leader.
    pub(super) fn node_ends(&self) -> BTreeMap<u64, NodeEnd> {
        self.nodes
            .keys()
            .map(|id| (*id, self.stage.node(*id).map(|node| node_end(&node)).unwrap_or_default()))
            .collect()
    }
}

/// With everything in it.
fn copy_folder(from: &Path, to: &Path) -> Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_folder(&entry.path(), &target)?;
        } else {
            std::fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

fn node_end(node: &Node) -> NodeEnd {
    let leader = *node.leader().borrow();
    let state = node.state();
    NodeEnd {
        leader,
        applied: state.applied().map_or(0, |entry| entry.index),
        hash: Some(format!("{:032x}", state.look_at_hash())),
    }
}

fn clock(ppm: u32, random: &mut StdRng) -> HostClock {
    let ppm = i32::try_from(ppm).unwrap_or(i32::MAX);
    let offset = Duration::from_millis(random.random_range(0..1_000_000_000));
    HostClock { offset, fast_ppm: random.random_range(-ppm..=ppm), is_right: false, wall_error_s: 0 }
}

/// Small enough that checkpoints, snapshots and purges come often.
fn tuning(random: &mut StdRng) -> Tuning {
    Tuning {
        snapshot_entries: random.random_range(100..2_000),
        keep_entries: random.random_range(10..300),
        checkpoint_interval: Duration::from_millis(random.random_range(50..400)),
        ..Tuning::default()
    }
}
