//! One seed from start to verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use leasehold_platform::simulation::Simulation;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{Rng, SeedableRng};
use serde::{Deserialize, Serialize};

use super::callers::{Admin, CallerChange};
use super::clock;
use super::disk::Loss;
use super::faults::SimFault;
use super::host::{client_name, node_name};
use super::links::{Link, Pair, ordered};
use super::members::{MemberChange, Members};
use super::names::NameServers;
use super::websocket::{self, HoldChecker, WebSocketEvent};
use super::world::World;
use crate::chaos::phase::Phase;
use crate::checker::{Ending, Report, check_progress};
use crate::clock::Moment;

/// After the faults everything has to work again within so long: clients get grants, let go of what they hold, and the
/// nodes agree.
const HEAL_MS_MAX: u64 = 30_000;
/// Grants that show that it does.
const GRANTS_AFTER_HEAL: u64 = 20;
/// Steps between two faults, on average: drawn for each seed, so that some are calm enough for long queues and others
/// are not.
const FAULT_EVERY_STEPS: std::ops::Range<u64> = 300..2_500;
/// Longest way of a message while the network is slow, in ms: drawn below this.
const SLOW_MS_MAX: u64 = 200;
/// How many times as long a sync of a slow disk takes.
const SLOW_DISK_TIMES: std::ops::Range<u32> = 10..100;
/// So long before half of all crashes the same disks become slow: a crash between syncs of a few ms finds hardly
/// anything unsynced.
const SLOW_BEFORE_CRASH_STEPS: std::ops::Range<u64> = 20..600;

/// What is simulated.
#[derive(Debug, Clone)]
pub struct SimOptions {
    /// What everything follows from.
    pub seed: u64,
    /// Steps of one millisecond with faults; healing comes after them.
    pub steps: u64,
    /// Concurrent clients.
    pub clients: u32,
    /// How far clocks may be from true time, in parts per million. Twice as much lies between two of them: above half
    /// of the product's bound C4 breaks, which shows that the check can fail.
    pub clock_ppm: u32,
    /// Disks report syncs that they did not do: what was acknowledged is lost, which shows that that is noticed.
    pub lying_disks: bool,
    /// Faults that do not come about where they are drawn: until then all is as with them. What is found with a fault
    /// and not without it is what the fault is there for.
    pub without: BTreeSet<SimFault>,
    /// Each fault that is drawn is this one.
    pub only: Option<SimFault>,
    /// The members stay as they are. Otherwise nodes lose their data and join again, a fourth one joins and is removed,
    /// and the leadership is transferred. These changes are drawn apart from the faults.
    pub fixed_members: bool,
    /// The format level of the cluster. None: drawn from the seed.
    pub level: Option<u32>,
    /// The round trip between sites. None: drawn from the seed.
    pub round_trip_ms: Option<u64>,
    /// Always run WebSocket clients, and therefore no access tokens. False: depends on the seed.
    pub websocket: bool,
}

impl SimOptions {
    /// Whether older copies of data folders are put back at the end.
    pub(super) fn puts_back(&self) -> bool {
        self.seed.is_multiple_of(3)
    }

    /// Half of the product's `drift_max`, so that two clocks are never further apart than that.
    pub const CLOCK_PPM: u32 = 500;

    /// The usual clients, clocks and disks.
    #[must_use]
    pub fn new(seed: u64, steps: u64) -> Self {
        Self {
            seed,
            steps,
            clients: 6,
            clock_ppm: Self::CLOCK_PPM,
            lying_disks: false,
            without: BTreeSet::new(),
            only: None,
            fixed_members: false,
            level: None,
            round_trip_ms: None,
            websocket: false,
        }
    }
}

/// What a node was when it was hit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// It led.
    Leader,
    /// It followed, or stood for election.
    Follower,
    /// All nodes, or the network between them.
    Cluster,
    /// A client.
    Client,
}

/// One fault that was brought about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Hit {
    /// What.
    pub fault: SimFault,
    /// Whom it hit.
    pub role: Role,
}

impl Hit {
    /// All that can be.
    pub fn all() -> impl Iterator<Item = Self> {
        SimFault::ALL.into_iter().flat_map(|fault| fault.roles().iter().map(move |role| Self { fault, role: *role }))
    }
}

/// What came of a seed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SimOutcome {
    /// The seed.
    pub seed: u64,
    /// What did not hold.
    pub violations: Vec<String>,
    /// Digest of everything that happened: equal for two runs of one seed.
    pub digest: u64,
    /// Faults that were brought about.
    pub hits: Vec<Hit>,
    /// Changes of the members that were made.
    pub member_changes: BTreeMap<MemberChange, u64>,
    /// Changes of who may use the cluster. None where it takes all.
    pub caller_changes: BTreeMap<CallerChange, u64>,
    /// What happened to WebSocket clients. Empty if the run had none.
    pub websocket_events: BTreeMap<WebSocketEvent, u64>,
    /// What locks were in the middle of when the faults were brought about.
    pub cells: Vec<(Hit, Phase)>,
    /// Steps in all.
    pub steps: u64,
    /// Calls that clients made.
    pub calls: usize,
    /// Grants that they were told of.
    pub grants: u64,
    /// The last log index.
    pub entries: u64,
    /// Syncs of all disks.
    pub syncs: u64,
    /// Terms in which a leader wrote entries.
    pub terms: usize,
}

/// A fault that was drawn and has yet to come about.
#[derive(Debug, Clone, Copy)]
struct Drawn {
    at: u64,
    fault: SimFault,
    node: u64,
    client: u32,
    wide: bool,
    steps: u64,
}

/// A fault in force.
struct Active {
    fault: SimFault,
    node: u64,
    client: u32,
    /// For a client: all nodes, not only `node`. For links: whether messages are lost, not held.
    wide: bool,
    until: u64,
    record: usize,
}

pub(super) struct Run<'a> {
    pub(super) world: World<'a>,
    without: BTreeSet<SimFault>,
    only: Option<SimFault>,
    random: StdRng,
    pub(super) step: u64,
    /// Longer between distant sites, where a node that rejoins needs dozens of round trips.
    pub(super) heal_max: Duration,
    fault_every: u64,
    next_fault: u64,
    drawn: Vec<Drawn>,
    active: Vec<Active>,
    pub(super) members: Option<Members>,
    names: NameServers,
    pub(super) hits: Vec<Hit>,
}

/// Simulates one seed. Everything that happened is written to `trace`, where one is given.
pub fn run(options: &SimOptions, trace: Option<&Path>) -> Result<SimOutcome> {
    let _simulation = Simulation::begin(options.seed);
    clock::set(Duration::ZERO);
    let folder = temporary_folder()?;
    let mut random = StdRng::seed_from_u64(options.seed);
    let mut world = World::new(options, folder.path(), &mut random);
    let fault_every = world.sites.stretch(random.random_range(FAULT_EVERY_STEPS));
    let next_fault = world.sites.stretch(random.random_range(300..1_500));
    let steps = world.sites.stretch(options.steps);
    let members = (!options.fixed_members).then(|| Members::new(options.seed, &mut world));
    let mut run = Run {
        heal_max: Duration::from_millis(world.sites.stretch(HEAL_MS_MAX)),
        world,
        without: options.without.clone(),
        only: options.only,
        random,
        step: 0,
        fault_every,
        next_fault,
        drawn: Vec::new(),
        active: Vec::new(),
        members,
        names: NameServers::new(options.seed),
        hits: Vec::new(),
    };
    run.faults(steps)?;
    let ending = run.heal()?;
    let (history, nodes) = run.finish(folder.path())?;
    let calls = history.records.len();
    let cells = run.cells(&history);
    run.judge(history, nodes, &ending);
    run.check_wrong_clock();
    run.put_back(options.seed)?;
    let all = run.world.stage.trace();
    if let Some(path) = trace {
        std::fs::write(path, &all).with_context(|| path.display().to_string())?;
    }
    let mut digest = DefaultHasher::new();
    all.hash(&mut digest);
    let last = run.world.nodes.keys().filter_map(|id| run.world.stage.node(*id)).map(|node| *node.applied().borrow());
    Ok(SimOutcome {
        seed: options.seed,
        violations: run.world.stage.violations(),
        digest: digest.finish(),
        hits: std::mem::take(&mut run.hits),
        member_changes: run.members.as_ref().map(Members::made).unwrap_or_default(),
        caller_changes: run.world.admin.as_ref().map(Admin::made).unwrap_or_default(),
        websocket_events: run.world.websocket.as_ref().map(HoldChecker::events).unwrap_or_default(),
        cells,
        steps: run.step,
        calls,
        grants: run.world.granted(),
        entries: last.max().unwrap_or(0),
        syncs: run.world.nodes.values().map(|place| place.disk.syncs()).sum(),
        terms: run.world.stage.terms(),
    })
}

/// In memory where the machine has such a folder: a sync of a real disk would be the slowest thing in a simulation.
fn temporary_folder() -> Result<tempfile::TempDir> {
    let memory = Path::new("/dev/shm");
    let mut builder = tempfile::Builder::new();
    builder.prefix("leasehold-sim-");
    Ok(if memory.is_dir() { builder.tempdir_in(memory).or_else(|_| builder.tempdir())? } else { builder.tempdir()? })
}

impl Run<'_> {
    pub(super) fn step(&mut self) -> Result<()> {
        self.world.sim.step().map_err(|error| anyhow::anyhow!("the simulation ended: {error}"))?;
        self.step += 1;
        clock::set(self.world.sim.elapsed());
        for id in self.world.ended_nodes() {
            // Its disk failed, or (and then that was told already) it could not run.
            let until = self.step + self.random.random_range(50..1_000);
            self.world.crash_node(id, Loss::Power, until);
        }
        self.world.revive(self.step);
        self.names.follow(&self.world.stage, self.step);
        if let Some(members) = &mut self.members {
            members.follow(&mut self.world, self.step);
        }
        Ok(())
    }

    fn faults(&mut self, steps: u64) -> Result<()> {
        while self.step < steps {
            if self.active.iter().any(|active| active.until <= self.step) {
                self.end_faults(|active, step| active.until <= step);
            }
            if self.step >= self.next_fault {
                self.draw_fault();
                self.next_fault = self.step + self.random.random_range(1..self.fault_every * 2);
            }
            let drawn = std::mem::take(&mut self.drawn);
            let (due, later): (Vec<_>, Vec<_>) = drawn.into_iter().partition(|drawn| drawn.at <= self.step);
            self.drawn = later;
            due.into_iter().for_each(|drawn| self.bring_about(drawn));
            if let Some(members) = &mut self.members {
                members.begin(&mut self.world, self.step);
            }
            self.step()?;
        }
        Ok(())
    }

    /// Those that belong to the cluster now.
    fn nodes(&self) -> Vec<u64> {
        self.world.nodes.keys().copied().collect()
    }

    /// A leader half of the time, where there is one.
    fn pick_node(&mut self) -> u64 {
        let leader = self.world.stage.leaders().first().copied();
        match leader.filter(|_| self.random.random()) {
            Some(leader) => leader,
            None => {
                let nodes = self.nodes();
                let at = self.random.random_range(1..=nodes.len() as u64);
                nodes[at as usize - 1]
            }
        }
    }

    /// Draws a fault. It comes about at once, or after a time in which disks are slow.
    fn draw_fault(&mut self) {
        let drawn = SimFault::draw(&mut self.random);
        let fault = self.only.unwrap_or(drawn);
        let node = self.pick_node();
        let steps = fault.steps(&mut self.random);
        let client = self.world.clients.keys().copied().choose(&mut self.random).unwrap_or(0);
        let wide = self.random.random();
        let mut drawn = Drawn { at: self.step, fault, node, client, wide, steps };
        if fault.is_crash() && self.random.random() {
            drawn.at += self.random.random_range(SLOW_BEFORE_CRASH_STEPS);
            let steps = drawn.at - self.step;
            for node in if fault.roles() == [Role::Cluster] { self.nodes() } else { vec![node] } {
                self.bring_about(Drawn { at: self.step, fault: SimFault::SlowDisk, node, steps, ..drawn });
            }
        }
        self.drawn.push(drawn);
    }

    fn bring_about(&mut self, drawn: Drawn) {
        if self.without.contains(&drawn.fault) {
            self.world.stage.note(format_args!("{} of node {} is left out", drawn.fault, drawn.node));
        } else {
            self.begin_fault(drawn);
        }
    }

    fn begin_fault(&mut self, Drawn { fault, node, client, wide, steps, .. }: Drawn) {
        let until = self.step + steps;
        let role = if self.world.stage.leaders().first() == Some(&node) { Role::Leader } else { Role::Follower };
        let role = if fault.roles().contains(&role) { role } else { fault.roles()[0] };
        self.world.stage.note(format_args!("{fault} begins: node {node}, client {client}, wide {wide}, until {until}"));
        let record = self.world.recorder.fault_begins(&fault.to_string(), (role != Role::Cluster).then_some(node));
        self.active.push(Active { fault, node, client, wide, until, record });
        self.hits.push(Hit { fault, role });
        let all = self.nodes();
        match fault {
            SimFault::Kill => self.world.crash_node(node, Loss::Process, until),
            SimFault::PowerCut => {
                self.apply_links();
                self.world.crash_node(node, Loss::Power, until);
            }
            SimFault::KillAll => all.into_iter().for_each(|id| self.world.crash_node(id, Loss::Process, until)),
            SimFault::PowerCutAll => {
                self.apply_links();
                for id in all {
                    // They come back one after the other.
                    let until = until + self.random.random_range(0..300);
                    self.world.crash_node(id, Loss::Power, until);
                }
            }
            SimFault::Loss => self.world.sim.set_fail_rate(self.random.random_range(0.001..0.03)),
            SimFault::Slow => {
                let longest = Duration::from_millis(self.random.random_range(20..SLOW_MS_MAX));
                self.world.set_latency(longest);
            }
            SimFault::SlowDisk => {
                let times = self.random.random_range(SLOW_DISK_TIMES);
                self.world.on_disk(node, |disk| disk.slow_down(times));
            }
            SimFault::DiskPause => self.world.on_disk(node, |disk| disk.pause(true)),
            SimFault::FailingDisk => self.world.on_disk(node, |disk| disk.fail(true)),
            SimFault::ClientKill => self.world.crash_client(client, until),
            SimFault::Isolate
            | SimFault::Delay
            | SimFault::Deaf
            | SimFault::Mute
            | SimFault::Bridge
            | SimFault::ClientCut => self.apply_links(),
        }
    }

    fn end_faults(&mut self, over: impl Fn(&Active, u64) -> bool) {
        let step = self.step;
        let (ended, active): (Vec<Active>, Vec<Active>) =
            std::mem::take(&mut self.active).into_iter().partition(|active| over(active, step));
        self.active = active;
        let goes_on: BTreeSet<SimFault> = self.active.iter().map(|active| active.fault).collect();
        for active in ended {
            self.world.stage.note(format_args!("{} ends: node {}", active.fault, active.node));
            self.world.recorder.fault_ends(active.record);
            match active.fault {
                SimFault::Loss if !goes_on.contains(&SimFault::Loss) => self.world.sim.set_fail_rate(0.0),
                SimFault::Slow if !goes_on.contains(&SimFault::Slow) => {
                    self.world.set_latency(self.world.latency);
                }
                SimFault::SlowDisk => self.world.on_disk(active.node, |disk| disk.slow_down(1)),
                SimFault::DiskPause => self.world.on_disk(active.node, |disk| disk.pause(false)),
                SimFault::FailingDisk => self.world.on_disk(active.node, |disk| disk.fail(false)),
                _ => {}
            }
        }
        self.apply_links();
    }

    /// Makes the links what the faults in force say; the worst counts.
    fn apply_links(&mut self) {
        let mut wanted: BTreeMap<Pair, Link> = BTreeMap::new();
        let nodes = self.nodes();
        let websocket_hosts: &[&str] = if self.world.websocket.is_some() { &websocket::HOSTS } else { &[] };
        let mut clients: Vec<String> = self.world.clients.keys().map(|number| client_name(*number)).collect();
        clients.extend(websocket_hosts.iter().map(|host| (*host).to_owned()));
        let mut want = |a: &str, b: &str, link: Link| {
            let (pair, link) = ordered(a, b, link);
            let known = wanted.entry(pair).or_insert(link);
            *known = match (*known, link) {
                (Link::OneWay, Link::OtherWay) | (Link::OtherWay, Link::OneWay) => Link::Cut,
                (known, link) => known.max(link),
            };
        };
        for active in &self.active {
            let node = node_name(active.node);
            let others: Vec<String> = nodes.iter().copied().filter(|id| *id != active.node).map(node_name).collect();
            match active.fault {
                // Its peers do not hear that it is gone.
                SimFault::PowerCut => others.iter().chain(&clients).for_each(|other| want(&node, other, Link::Cut)),
                SimFault::PowerCutAll => {
                    for (at, id) in nodes.iter().enumerate() {
                        let others = nodes[at + 1..].iter().copied().map(node_name);
                        others
                            .chain(clients.iter().cloned())
                            .for_each(|other| want(&node_name(*id), &other, Link::Cut));
                    }
                }
                SimFault::Isolate => others.iter().for_each(|other| want(&node, other, Link::Cut)),
                SimFault::Delay => {
                    // As if it stood still: the clients, too, wait for it, in half of the cases.
                    let clients = clients.iter().filter(|_| active.wide);
                    others.iter().chain(clients).for_each(|other| want(&node, other, Link::Held));
                }
                SimFault::Deaf => others.iter().for_each(|other| want(other, &node, Link::OneWay)),
                SimFault::Mute => others.iter().for_each(|other| want(&node, other, Link::OneWay)),
                SimFault::Bridge => {
                    if let [a, b, ..] = &others[..] {
                        want(a, b, if active.wide { Link::Cut } else { Link::Held });
                    }
                }
                SimFault::ClientCut => {
                    let client = client_name(active.client);
                    for id in nodes.iter().filter(|id| active.wide || **id == active.node) {
                        want(&client, &node_name(*id), Link::Held);
                        if let Some(host) = websocket_hosts.get(active.client as usize % websocket::HOSTS.len()) {
                            want(host, &node_name(*id), Link::Held);
                        }
                    }
                }
                _ => {}
            }
        }
        self.world.set_links(wanted);
    }

    /// Ends all faults; then clients get grants again, let go, and the nodes agree, or `heal_max` is over (C13).
    fn heal(&mut self) -> Result<Ending> {
        self.world.stage.note(format_args!("the faults end"));
        self.end_faults(|_, _| true);
        self.names.settle(&self.world.stage);
        for drawn in std::mem::take(&mut self.drawn) {
            self.world.stage.note(format_args!("{} comes too late", drawn.fault));
        }
        for place in self.world.nodes.values_mut() {
            place.down_until = place.down_until.map(|until| until.min(self.step + 1));
        }
        for place in self.world.clients.values_mut() {
            place.down_until = place.down_until.map(|until| until.min(self.step + 1));
        }
        let (healed, granted) = (Moment::now(), self.world.granted());
        self.until(healed, "clients get grants again", |world| world.granted() >= granted + GRANTS_AFTER_HEAL)?;
        self.until_settled(healed)?;
        let within = self.heal_max;
        let ending = |world: &World<'_>| Ending {
            healed,
            settled: Moment::now(),
            within,
            fresh_grants: world.granted() - granted,
            nodes: world.node_ends(),
        };
        self.world.stop.cancel();
        self.until(healed, "clients let go", |world| world.clients_done())?;
        self.until(healed, "one leads and all agree", |world| {
            let mut report = Report::default();
            check_progress(&ending(world), &mut report);
            report.violations().is_empty()
        })?;
        Ok(ending(&self.world))
    }

    /// Goes on until the last change of the members is done.
    fn until_settled(&mut self, healed: Moment) -> Result<()> {
        while self.members.as_ref().is_some_and(|members| !members.are_settled()) {
            if healed.elapsed() > self.heal_max {
                self.world
                    .stage
                    .violation(format!("the members did not settle within {:?} of the faults' end", self.heal_max));
                return Ok(());
            }
            self.step()?;
        }
        Ok(())
    }

    /// Goes on until this is done; when the time for healing is over, a little longer than it, so that this is seen.
    fn until(&mut self, healed: Moment, what: &str, mut done: impl FnMut(&mut World<'_>) -> bool) -> Result<()> {
        while !done(&mut self.world) {
            if healed.elapsed() > self.heal_max {
                self.world.stage.note(format_args!("not within {:?} of the faults' end: {what}", self.heal_max));
                return Ok(());
            }
            self.step()?;
        }
        Ok(())
    }
}
