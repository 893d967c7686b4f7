//! Runs one seed from setup to verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use leasehold_platform::simulation::Simulation;
use leasehold_testkit::checker::{Recovery, Report, check_progress};
use leasehold_testkit::clock::Moment;
use leasehold_testkit::phase::Phase;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};

use super::access::{AccessAdmin, AccessChangeKind};
use super::disk::CrashKind;
use super::dns::DnsFaults;
use super::environment::SimEnv;
use super::faults::SimFault;
use super::membership::{MembershipChange, MembershipDriver};
use super::options::SimOptions;
use super::persistent::{Plan, ServiceGap};
use super::stream::StreamFault;
use super::websocket::{HoldChecker, WebSocketEvent};
use super::{clock, deferral};
use crate::random::SeededRng;

/// Time limit for recovery after the faults end: clients must receive grants and release their locks, and the nodes
/// must converge.
const HEAL_MS_MAX: u64 = 30_000;
/// Number of grants required to show that the cluster has recovered.
const GRANTS_AFTER_HEAL: u64 = 20;
/// Range of the mean number of steps between faults. Each seed picks its own mean, so that some runs are calm enough
/// for long queues to form.
const FAULT_INTERVAL_STEPS: std::ops::Range<u64> = 300..2_500;
/// Upper bound (exclusive) on the message latency of a slow network, in ms.
const SLOW_NETWORK_LATENCY_MS_MAX: u64 = 200;
/// Multiplier for the sync latency of a slow disk.
const SLOW_DISK_FACTOR: std::ops::Range<u32> = 10..100;
/// The duration of every sync of a very slow disk, in ms.
const VERY_SLOW_SYNC_MS: std::ops::Range<u64> = 2_000..5_000;
/// Number of steps before a crash at which the affected disks become slow, in half of all crashes. With syncs of a few
/// ms, a crash would otherwise rarely find unsynced data.
const SLOW_DISK_BEFORE_CRASH_STEPS: std::ops::Range<u64> = 20..600;

/// The role of a fault's target at the time of injection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TargetRole {
    /// The leader.
    Leader,
    /// A follower or candidate.
    Follower,
    /// All nodes, or the network between them.
    Cluster,
    /// A client.
    Client,
}

/// The kind and target of an injected fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct InjectedFault {
    /// The kind of fault.
    pub fault: SimFault,
    /// The role of the target.
    pub role: TargetRole,
}

impl InjectedFault {
    /// Returns every possible combination of fault and role.
    pub fn all() -> impl Iterator<Item = Self> {
        let with_roles = |fault: SimFault| fault.target_roles().iter().map(move |role| Self { fault, role: *role });
        SimFault::ALL.into_iter().flat_map(with_roles)
    }
}

/// The result of simulating one seed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SimOutcome {
    pub seed: u64,
    /// The invariant violations found.
    pub violations: Vec<String>,
    /// Hash of the trace. Two runs of the same seed must have the same digest.
    pub digest: u64,
    /// The injected faults, in order.
    pub injected_faults: Vec<InjectedFault>,
    /// Number of membership changes, by kind.
    pub membership_changes: BTreeMap<MembershipChange, u64>,
    /// Number of access changes, by kind. Empty if the run did not use access tokens.
    pub access_changes: BTreeMap<AccessChangeKind, u64>,
    /// Number of WebSocket client events, by kind. Empty if the run had no such clients.
    pub websocket_events: BTreeMap<WebSocketEvent, u64>,
    /// How often the run reached each situation that a check depends on. A name can start with a group and a slash.
    pub cases: BTreeMap<String, u64>,
    /// The phases that locks were in when each fault was injected.
    pub coverage_cells: Vec<(InjectedFault, Phase)>,
    /// Total number of steps.
    pub steps: u64,
    /// Number of records in the client history.
    pub calls: usize,
    /// Number of grants that clients received.
    pub grants: u64,
    /// The last log index.
    pub entries: u64,
    /// Total number of syncs on all disks.
    pub syncs: u64,
    /// Number of terms in which a leader wrote entries.
    pub terms: usize,
    /// `None` if the run did not check the service during persistent faults.
    pub service_gap: Option<ServiceGap>,
}

/// A fault that was chosen but not yet injected.
#[derive(Debug, Clone, Copy)]
pub(super) struct ScheduledFault {
    pub(super) start_step: u64,
    pub(super) fault: SimFault,
    pub(super) node: u64,
    pub(super) client: u32,
    pub(super) is_severe: bool,
    pub(super) duration_steps: u64,
}

pub(super) struct ActiveFault {
    pub(super) fault: SimFault,
    pub(super) node: u64,
    pub(super) client: u32,
    /// Selects the stronger variant of a fault: `ClientCut` affects all nodes instead of only `node`, `Bridge` drops
    /// messages instead of delaying them, and `Delay` also affects client traffic.
    pub(super) is_severe: bool,
    pub(super) stream_fault: Option<StreamFault>,
    end_step: u64,
    record_index: usize,
}

pub(super) struct SimRun<'a> {
    pub(super) env: SimEnv<'a>,
    random: SeededRng,
    pub(super) step: u64,
    /// Time limit for recovery. It is longer with distant sites, because a rejoining node needs dozens of round trips.
    pub(super) heal_timeout: Duration,
    mean_fault_interval: u64,
    next_fault_step: u64,
    scheduled_faults: Vec<ScheduledFault>,
    pub(super) active_faults: Vec<ActiveFault>,
    pub(super) membership: Option<MembershipDriver>,
    dns_faults: DnsFaults,
    pub(super) injected_faults: Vec<InjectedFault>,
    pub(super) service_gap: Option<ServiceGap>,
}

/// Simulates one seed. If `trace` is given, writes the full trace to that file.
pub fn run(options: &SimOptions, trace: Option<&Path>) -> Result<SimOutcome> {
    let _simulation = Simulation::start(options.seed);
    clock::set_elapsed(Duration::ZERO);
    let dir = temp_dir()?;
    let mut random = SeededRng::seed_from_u64(options.seed);
    let mut env = SimEnv::new(options, dir.path(), &mut random);
    let mean_fault_interval = env.topology.scale_steps(random.random_range(FAULT_INTERVAL_STEPS));
    let next_fault_step = env.topology.scale_steps(random.random_range(300..1_500));
    // A step costs more with five nodes, so they get fewer steps for about the same run time.
    let steps = env.topology.scale_steps(options.steps) * 3 / options.voter_count().max(3);
    // A single node cannot be wiped, and accepts no other node until it is reconfigured.
    let has_fixed_members = options.fixed_members || options.voter_count() == 1;
    let membership = (!has_fixed_members).then(|| MembershipDriver::new(options.seed, &mut env));
    let mut run = SimRun {
        heal_timeout: Duration::from_millis(env.topology.scale_steps(HEAL_MS_MAX)),
        env,
        random,
        step: 0,
        mean_fault_interval,
        next_fault_step,
        scheduled_faults: Vec::new(),
        active_faults: Vec::new(),
        membership,
        dns_faults: DnsFaults::new(options.seed),
        injected_faults: Vec::new(),
        service_gap: None,
    };
    run.run_fault_phase(steps)?;
    let recovery = run.heal()?;
    run.run_lagging_follower_scenario()?;
    let mut service_plan = Plan::for_service(options, run.env.nodes.len());
    // Replaying a backlog for the checker would take longer than the rest of the run, so such a scenario comes later.
    run.run_persistent_fault_scenario(service_plan.take_if(|plan| !plan.has_backlog()))?;
    let (history, nodes) = run.collect_history_and_logs(dir.path())?;
    let calls = history.records.len();
    let coverage_cells = run.coverage_cells(&history);
    run.check_invariants(history, nodes, &recovery);
    run.check_skewed_clock();
    run.run_rollback_scenario(options.seed)?;
    run.run_persistent_fault_scenario(service_plan)?;
    for plan in [Plan::for_majority, Plan::for_question] {
        if run.env.monitor.violations().is_empty() && !options.is_plain_raft {
            run.run_persistent_fault_scenario(plan(options, run.env.nodes.len()))?;
        }
    }
    run.env.nodes.keys().for_each(|id| deferral::record_stats(&run.env.monitor, *id, false));
    let trace_text = run.env.monitor.trace_text();
    if let Some(path) = trace {
        std::fs::write(path, &trace_text).with_context(|| path.display().to_string())?;
    }
    let mut digest = DefaultHasher::new();
    trace_text.hash(&mut digest);
    let last =
        run.env.nodes.keys().filter_map(|id| run.env.monitor.node(*id)).map(|node| *node.watch_applied().borrow());
    Ok(SimOutcome {
        seed: options.seed,
        violations: run.env.monitor.violations(),
        digest: digest.finish(),
        injected_faults: std::mem::take(&mut run.injected_faults),
        membership_changes: run.membership.as_ref().map(MembershipDriver::change_counts).unwrap_or_default(),
        access_changes: run.env.access_admin.as_ref().map(AccessAdmin::change_counts).unwrap_or_default(),
        websocket_events: run.env.websocket_checker.as_ref().map(HoldChecker::event_counts).unwrap_or_default(),
        cases: run.env.monitor.cases(),
        coverage_cells,
        steps: run.step,
        calls,
        grants: run.env.grant_count(),
        entries: last.max().unwrap_or(0),
        syncs: run.env.nodes.values().map(|host_state| host_state.disk.sync_count()).sum(),
        terms: run.env.monitor.term_count(),
        service_gap: run.service_gap,
    })
}

/// Creates the run's temporary directory, in memory if possible, because syncing a real disk would dominate the run
/// time.
fn temp_dir() -> Result<tempfile::TempDir> {
    let memory = Path::new("/dev/shm");
    let mut builder = tempfile::Builder::new();
    builder.prefix("leasehold-sim-");
    Ok(if memory.is_dir() { builder.tempdir_in(memory).or_else(|_| builder.tempdir())? } else { builder.tempdir()? })
}

impl SimRun<'_> {
    pub(super) fn step(&mut self) -> Result<()> {
        self.env.sim.step().map_err(|error| anyhow::anyhow!("the simulation ended: {error}"))?;
        self.step += 1;
        clock::set_elapsed(self.env.sim.elapsed());
        for id in self.env.unexpectedly_stopped_nodes() {
            // Either the node's disk failed, or it could not run and a violation was already recorded.
            let until = self.step + self.random.random_range(50..1_000);
            self.env.crash_node(id, CrashKind::PowerLoss, until);
        }
        self.env.restart_due_hosts(self.step);
        self.dns_faults.change_if_due(&self.env.monitor, self.step);
        if let Some(membership) = &mut self.membership {
            membership.poll_change(&mut self.env, self.step);
        }
        Ok(())
    }

    fn run_fault_phase(&mut self, steps: u64) -> Result<()> {
        while self.step < steps {
            if self.active_faults.iter().any(|active| active.end_step <= self.step) {
                self.end_faults(|active, step| active.end_step <= step);
            }
            if self.step >= self.next_fault_step {
                self.schedule_fault();
                self.next_fault_step = self.step + self.random.random_range(1..self.mean_fault_interval * 2);
            }
            let due: Vec<_> =
                self.scheduled_faults.extract_if(.., |scheduled| scheduled.start_step <= self.step).collect();
            due.into_iter().for_each(|scheduled| self.inject_unless_excluded(scheduled));
            if let Some(membership) = &mut self.membership {
                membership.begin_change_if_due(&mut self.env, self.step);
            }
            self.step()?;
        }
        Ok(())
    }

    pub(super) fn member_nodes(&self) -> Vec<u64> {
        self.env.nodes.keys().copied().collect()
    }

    /// Picks the leader half of the time, if there is one, and otherwise a random node.
    fn pick_node(&mut self) -> u64 {
        let leader = self.env.monitor.leaders().first().copied();
        leader.filter(|_| self.random.random()).unwrap_or_else(|| {
            let nodes = self.member_nodes();
            nodes[self.random.random_range(1..=nodes.len() as u64) as usize - 1]
        })
    }

    /// Chooses a fault and schedules it, either immediately or after a period of slow disks.
    fn schedule_fault(&mut self) {
        let drawn = SimFault::random_weighted(&mut self.random);
        let fault = self.env.options.only_fault.unwrap_or(drawn);
        let node = self.pick_node();
        let duration_steps = fault.random_duration_steps(&mut self.random);
        let client = self.env.clients.keys().copied().choose(&mut self.random).unwrap_or(0);
        let is_severe = self.random.random();
        let mut drawn = ScheduledFault { start_step: self.step, fault, node, client, is_severe, duration_steps };
        if fault.is_crash() && self.random.random() {
            drawn.start_step += self.random.random_range(SLOW_DISK_BEFORE_CRASH_STEPS);
            let (start_step, duration_steps) = (self.step, drawn.start_step - self.step);
            let slow_disk = ScheduledFault { start_step, fault: SimFault::SlowDisk, duration_steps, ..drawn };
            for node in if fault.target_roles() == [TargetRole::Cluster] { self.member_nodes() } else { vec![node] } {
                self.inject_unless_excluded(ScheduledFault { node, ..slow_disk });
            }
        }
        self.scheduled_faults.push(drawn);
    }

    fn inject_unless_excluded(&mut self, scheduled: ScheduledFault) {
        if self.env.options.excluded_faults.contains(&scheduled.fault) {
            self.env.monitor.log(format_args!("{} of node {} is left out", scheduled.fault, scheduled.node));
        } else {
            self.inject_fault(scheduled);
        }
    }

    pub(super) fn inject_fault(
        &mut self,
        ScheduledFault { fault, node, client, is_severe, duration_steps, .. }: ScheduledFault,
    ) {
        let end_step = self.step + duration_steps;
        let role =
            if self.env.monitor.leaders().first() == Some(&node) { TargetRole::Leader } else { TargetRole::Follower };
        let role = if fault.target_roles().contains(&role) { role } else { fault.target_roles()[0] };
        let SimEnv { monitor, recorder, .. } = &self.env;
        monitor.log(format_args!("{fault} begins: node {node}, client {client}, wide {is_severe}, until {end_step}"));
        let record_index = recorder.begin_fault(&fault.to_string(), (role != TargetRole::Cluster).then_some(node));
        let stream_fault = StreamFault::draw(fault, &mut self.random);
        self.active_faults.push(ActiveFault { fault, node, client, is_severe, stream_fault, end_step, record_index });
        self.injected_faults.push(InjectedFault { fault, role });
        let all = self.member_nodes();
        match fault {
            SimFault::Kill => self.env.crash_node(node, CrashKind::ProcessKill, end_step),
            SimFault::PowerCut => {
                self.apply_link_faults();
                self.env.crash_node(node, CrashKind::PowerLoss, end_step);
            }
            SimFault::KillAll => {
                all.into_iter().for_each(|id| self.env.crash_node(id, CrashKind::ProcessKill, end_step))
            }
            SimFault::PowerCutAll => {
                self.apply_link_faults();
                for id in all {
                    // Stagger the restarts.
                    let end_step = end_step + self.random.random_range(0..300);
                    self.env.crash_node(id, CrashKind::PowerLoss, end_step);
                }
            }
            SimFault::Loss => self.env.sim.set_fail_rate(self.random.random_range(0.001..0.03)),
            SimFault::Slow => {
                let longest = Duration::from_millis(self.random.random_range(20..SLOW_NETWORK_LATENCY_MS_MAX));
                self.env.set_latency(longest);
            }
            SimFault::SlowDisk => {
                let factor = self.random.random_range(SLOW_DISK_FACTOR);
                self.env.with_disk(node, |disk| disk.set_slowdown(factor));
            }
            SimFault::DiskPause => self.env.with_disk(node, |disk| disk.set_paused(true)),
            SimFault::FailingDisk => self.env.with_disk(node, |disk| disk.set_failing(true)),
            SimFault::FullDisk => self.env.with_disk(node, |disk| disk.set_full(true)),
            SimFault::VerySlowDisk => {
                let latency = Duration::from_millis(self.random.random_range(VERY_SLOW_SYNC_MS));
                self.env.with_disk(node, |disk| disk.set_extra_latency(latency));
            }
            SimFault::ClientKill => self.env.crash_client(client, end_step),
            SimFault::Isolate
            | SimFault::ClosedPorts
            | SimFault::MtuBlackHole
            | SimFault::Delay
            | SimFault::Deaf
            | SimFault::Mute
            | SimFault::Bridge
            | SimFault::LinkCut
            | SimFault::ClientCut => self.apply_link_faults(),
        }
    }

    pub(super) fn end_faults(&mut self, is_over: impl Fn(&ActiveFault, u64) -> bool) {
        let ended: Vec<ActiveFault> = self.active_faults.extract_if(.., |active| is_over(active, self.step)).collect();
        let still_active: BTreeSet<SimFault> = self.active_faults.iter().map(|active| active.fault).collect();
        for active in ended {
            self.env.monitor.log(format_args!("{} ends: node {}", active.fault, active.node));
            self.env.recorder.end_fault(active.record_index);
            match active.fault {
                SimFault::Loss if !still_active.contains(&SimFault::Loss) => self.env.sim.set_fail_rate(0.0),
                SimFault::Slow if !still_active.contains(&SimFault::Slow) => {
                    self.env.set_latency(self.env.base_latency)
                }
                SimFault::SlowDisk => self.env.with_disk(active.node, |disk| disk.set_slowdown(1)),
                SimFault::DiskPause => self.env.with_disk(active.node, |disk| disk.set_paused(false)),
                SimFault::FailingDisk => self.env.with_disk(active.node, |disk| disk.set_failing(false)),
                SimFault::FullDisk => self.env.with_disk(active.node, |disk| disk.set_full(false)),
                SimFault::VerySlowDisk => {
                    self.env.with_disk(active.node, |disk| disk.set_extra_latency(Duration::ZERO))
                }
                _ => {}
            }
        }
        self.apply_link_faults();
    }

    /// Ends all faults, then runs until clients receive grants again and release their locks and the nodes converge, or
    /// until `heal_timeout` passes (C13).
    fn heal(&mut self) -> Result<Recovery> {
        self.env.monitor.log(format_args!("the faults end"));
        self.end_faults(|_, _| true);
        self.dns_faults.set_final_behavior(&self.env.monitor);
        for scheduled in std::mem::take(&mut self.scheduled_faults) {
            self.env.monitor.log(format_args!("{} comes too late", scheduled.fault));
        }
        let nodes = self.env.nodes.values_mut().map(|node| &mut node.down_until_step);
        let clients = self.env.clients.values_mut().map(|client| &mut client.down_until_step);
        nodes.chain(clients).flatten().for_each(|until| *until = (*until).min(self.step + 1));
        let (healed_at, granted) = (Moment::now(), self.env.grant_count());
        let time_limit = self.heal_timeout;
        let goal = granted + GRANTS_AFTER_HEAL;
        self.step_until(healed_at, "clients get grants again", |env| env.grant_count() >= goal)?;
        if !self.step_while(healed_at, |run| run.membership.as_ref().is_some_and(|membership| !membership.is_idle()))? {
            let problem = format!("the members did not settle within {time_limit:?} of the faults' end");
            self.env.monitor.record_violation(problem);
        }
        let recovery = |env: &SimEnv<'_>| Recovery {
            healed_at,
            converged_at: Moment::now(),
            time_limit,
            new_grants: env.grant_count() - granted,
            nodes: env.current_node_states(),
        };
        self.env.stop.cancel();
        self.step_until(healed_at, "clients let go", |env| env.all_clients_done())?;
        self.step_until(healed_at, "one leads and all agree", |env| {
            let mut report = Report::default();
            check_progress(&recovery(env), &mut report);
            report.violations().is_empty()
        })?;
        Ok(recovery(&self.env))
    }

    /// Steps the simulation until all nodes have applied the same entries, and records a violation on timeout.
    pub(super) fn check_convergence(&mut self, after: &str) -> Result<()> {
        let has_converged = self.step_while(Moment::now(), |run| {
            let states = run.env.current_node_states();
            states.values().map(|state| state.applied_index).collect::<BTreeSet<_>>().len() > 1
        })?;
        if !has_converged {
            self.env.monitor.record_violation(format!("C13: the nodes do not converge after {after}"));
        }
        Ok(())
    }

    /// Steps the simulation until `done` returns true or `heal_timeout` is exceeded. On timeout it stops just past the
    /// limit, so that the progress check fails.
    fn step_until(&mut self, healed: Moment, goal: &str, done: impl Fn(&mut SimEnv<'_>) -> bool) -> Result<()> {
        if !self.step_while(healed, |run| !done(&mut run.env))? {
            self.env.monitor.log(format_args!("not within {:?} of the faults' end: {goal}", self.heal_timeout));
        }
        Ok(())
    }

    /// Steps the simulation while `is_pending` returns true. Returns false once `heal_timeout` has passed.
    pub(super) fn step_while(&mut self, since: Moment, is_pending: impl Fn(&mut Self) -> bool) -> Result<bool> {
        while is_pending(self) {
            if since.elapsed() > self.heal_timeout {
                return Ok(false);
            }
            self.step()?;
        }
        Ok(true)
    }
}
