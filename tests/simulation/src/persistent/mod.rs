//! After recovery, leaves faults in place on an otherwise healthy cluster.
//!
//! Random faults end after a few seconds, so a cluster that merely waits for their end passes. Here it must serve
//! during the faults ([`service`], [`slow_storage`], [`majority`]), and an operator's checks must be true
//! ([`questions`]). All are part of C13.

mod backlog;
mod choice;
mod expectations;
mod majority;
mod plain_raft;
mod probe;
mod questions;
mod service;
mod slow_storage;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures_util::future::join_all;
use leasehold_client::{CancellationToken, ClientOptions, transfer_leader};
use leasehold_testkit::clock::Moment;
use leasehold_testkit::workload::WireRecorder;
use rand::RngExt;
use rand::seq::IteratorRandom;

pub use self::backlog::Backlog;
use self::choice::Check;
pub use self::choice::PersistentFault;
pub(super) use self::choice::Plan;
use self::expectations::{PlacedFault, Scenario};
pub use self::plain_raft::ServiceGap;
use self::probe::NodeProbe;
pub use self::questions::Question;
use super::dns::with_fast_lookups;
use super::faults::SimFault;
use super::host::grpc_endpoint;
use super::run::{InjectedFault, ScheduledFault, SimRun, TargetRole};
use super::{bandwidth, revocation_probe};
use crate::random::SeededRng;

/// Hosts whose names start with this have the cluster secret, so they are served even if access tokens are required.
pub(super) const HOST_NAME: &str = "probe";
const MAJORITY_HOST_NAME: &str = "probe-of-majority";
const QUESTION_HOST_NAME: &str = "probe-after-question";
/// Above the worker numbers of all other clients.
const FIRST_WORKER: u32 = 1_000_000;
const TRANSFER_RETRY_DELAY: Duration = Duration::from_millis(200);
/// Steps before the fault, which vary its offset from requests and heartbeats.
const WARM_UP_STEPS: Range<u64> = 0..500;
/// Range of the longest sync of a slow disk: up to 100 times that of the slowest healthy disk.
const SLOW_SYNC_MS: Range<u64> = 100..800;

impl SimRun<'_> {
    pub(super) fn run_persistent_fault_scenario(&mut self, plan: Option<Plan>) -> Result<()> {
        let Some(plan) = plan else { return Ok(()) };
        if self.env.access_admin.is_some() {
            // If the admin was stopped during a revocation, this host still reads from all nodes continuously.
            self.env.sim.crash(revocation_probe::HOST_NAME);
        }
        let host = match plan.check {
            Check::Service | Check::SlowStorage => HOST_NAME,
            Check::Majority { .. } => MAJORITY_HOST_NAME,
            Check::Answer(_) => QUESTION_HOST_NAME,
        };
        let (random, probes, idle, lagging) = (plan.random.clone(), BTreeMap::new(), CancellationToken::new(), vec![]);
        with_fast_lookups(|| PersistentFaultRun { run: self, plan, random, host, probes, idle, lagging }.execute())
    }
}

struct PersistentFaultRun<'a, 'sim> {
    run: &'a mut SimRun<'sim>,
    plan: Plan,
    random: SeededRng,
    /// The host of the probes.
    host: &'static str,
    probes: BTreeMap<u64, NodeProbe>,
    /// Canceled to start the load.
    idle: CancellationToken,
    /// The followers that were stopped to leave them behind.
    lagging: Vec<u64>,
}

impl PersistentFaultRun<'_, '_> {
    fn execute(mut self) -> Result<()> {
        if let Some(leader) = self.prepare()? {
            if self.plan.lacks_memory {
                self.exhaust_memory()?;
            }
            let scenario = self.inject(leader)?;
            match self.plan.check {
                Check::Service => self.check_during_fault(&scenario)?,
                Check::SlowStorage => self.check_slow_storage(&scenario)?,
                Check::Majority { rounds } => self.check_majority(leader, rounds, scenario.transfer_ms)?,
                Check::Answer(question) => {
                    let is_idle = !self.idle.is_cancelled();
                    self.run.env.monitor.log(format_args!("question: idle {is_idle}, {scenario:?}"));
                    return self.ask_and_check(question, &scenario);
                }
            }
            self.heal()?;
        }
        self.end_lag_and_start_nodes();
        self.run.env.sim.crash(self.host);
        self.run.check_convergence("the persistent faults")
    }

    /// Returns the leader once the faults can begin, or `None` after a violation.
    fn prepare(&mut self) -> Result<Option<u64>> {
        let (is_loaded, has_backlog) = (self.random.random_ratio(2, 3), self.plan.backlog != Backlog::None);
        if is_loaded && !has_backlog {
            self.idle.cancel();
        }
        let started_at = Moment::now();
        self.start_probes();
        let warm_up = self.random.random_range(WARM_UP_STEPS);
        self.run_steps(warm_up)?;
        let leader =
            self.wait_until_healthy(started_at, self.run.env.topology.preferred_leader, "before the faults")?;
        let leader = match leader {
            Some(leader) if has_backlog => self.build_backlog(leader)?,
            other => other,
        };
        if is_loaded {
            self.idle.cancel();
        }
        Ok(leader)
    }

    /// Ends all faults. Returns the leader once the cluster is healthy, or `None` after a violation.
    fn heal(&mut self) -> Result<Option<u64>> {
        self.run.end_faults(|_, _| true);
        self.end_lag_and_start_nodes();
        self.wait_until_healthy(Moment::now(), None, "after the faults")
    }

    fn end_lag_and_start_nodes(&mut self) {
        self.lagging.clear();
        bandwidth::limit(Vec::new(), 0);
        let stopped = self.run.env.nodes.iter().filter(|(_, node)| node.down_until_step.is_some());
        self.run.start_nodes(&stopped.map(|(id, _)| *id).collect::<Vec<_>>());
    }

    /// Also makes the preferred node the leader, so that no transfer is due while leader changes are counted.
    fn start_probes(&mut self) {
        let env = &mut self.run.env;
        let first_lock = match self.host {
            HOST_NAME => 0,
            QUESTION_HOST_NAME => u64::from(u32::MAX),
            _ => u64::MAX / 2,
        };
        let options = env.client_options(&mut self.random);
        for (worker, &node) in (FIRST_WORKER..).zip(env.nodes.keys()) {
            let recorder = Arc::new(WireRecorder::new(worker));
            env.wire_recorders.push(Arc::clone(&recorder));
            let (endpoints, owner) = (vec![grpc_endpoint(node)], format!("worker-{worker}"));
            let options = ClientOptions { endpoints, owner, observer: Some(recorder), ..options.clone() };
            let (options, monitor) = (options.without_leader_preference(), env.monitor.clone());
            self.probes.insert(node, NodeProbe { node, first_lock, options, monitor, measurements: Arc::default() });
        }
        let preferred = env.topology.preferred_leader;
        let captured = (self.probes.clone(), self.idle.clone(), env.monitor.clone(), options);
        env.sim.host(self.host, move || {
            let (probes, idle, monitor, options) = captured.clone();
            async move {
                while preferred.is_some_and(|preferred| monitor.leaders() != [preferred]) {
                    let transferred = Box::pin(transfer_leader(&options, preferred)).await;
                    monitor.log(format_args!("probe: transfer to {preferred:?}: {transferred:?}"));
                    tokio::time::sleep(TRANSFER_RETRY_DELAY).await;
                }
                join_all(probes.values().map(|probe| probe.run(&idle))).await;
                Ok(())
            }
        });
        env.api_hosts.push(self.host);
    }

    /// Also uses up the space that full disks had preallocated, which would take thousands of entries.
    fn start_load(&self) {
        self.idle.cancel();
        self.run.env.nodes.values().for_each(|node| node.disk.use_up_preallocated_space());
    }

    /// Call this before each step, because a node that restarts has its own rules again.
    fn apply_plain_raft_option(&self, scenario: &Scenario) {
        if self.run.env.options.is_plain_raft {
            let nodes = scenario.voters.iter().filter_map(|id| self.run.env.monitor.node(*id));
            nodes.for_each(|node| node.use_plain_raft());
        }
    }

    fn run_steps(&mut self, count: u64) -> Result<()> {
        (0..count).try_for_each(|_| self.run.step())
    }

    /// Runs `task` on a new host, like a command in a new process. Returns `None` on timeout.
    fn call<T: 'static>(&mut self, task: impl Future<Output = T> + 'static) -> Result<Option<T>> {
        let (result, task) = (Rc::new(Cell::new(None)), Box::pin(task));
        let writer = Rc::clone(&result);
        self.run.env.sim.client(format!("{HOST_NAME}-{}", self.run.step), async move {
            writer.set(Some(task.await));
            Ok(())
        });
        self.run.step_while(Moment::now(), |_| Rc::strong_count(&result) > 1)?;
        Ok(result.take())
    }

    /// Waits until all nodes but the lagging ones are ready and report as much health as is possible, and returns the
    /// leader. Records a violation and returns `None` on timeout.
    fn wait_until_healthy(&mut self, since: Moment, required_leader: Option<u64>, when: &str) -> Result<Option<u64>> {
        let (monitor, tolerated) = (self.run.env.monitor.clone(), self.failures_tolerated() - self.lagging.len());
        while since.elapsed() <= self.run.heal_timeout {
            let mut nodes = self.probes.keys().filter(|id| !self.lagging.contains(id));
            if nodes.all(|id| self.reported_tolerance(*id, since) >= Some(tolerated) && monitor.is_ready(*id))
                && let [leader] = monitor.leaders()[..]
                // Otherwise the first entry of a leader that was just elected would count as a leader change.
                && monitor.node(leader).is_some_and(|node| node.has_applied_current_term())
                && required_leader.is_none_or(|required| required == leader)
            {
                return Ok(Some(leader));
            }
            self.run.step()?;
        }
        self.record_violation(&format!("the cluster does not become healthy {when}"));
        Ok(None)
    }

    /// Returns how many failures the cluster tolerates when all nodes are healthy.
    fn failures_tolerated(&self) -> usize {
        (self.probes.len() - 1) / 2
    }

    /// Returns `None` unless the node reported a quorum in response to a request that was sent after `since`.
    fn reported_tolerance(&self, node: u64, since: Moment) -> Option<usize> {
        let measurements = self.probes[&node].measurements.lock();
        Some(measurements.failures_tolerated.filter(|_| measurements.status_sent_at >= since)? as usize)
    }

    /// Places each fault on another node, and none on a lagging one, so that the cluster often needs those.
    fn inject(&mut self, leader: u64) -> Result<Scenario> {
        let (voters, transfer_ms) = (self.run.member_nodes(), self.start_lagging_nodes(leader)?);
        let term = self.run.env.monitor.applied_term(leader);
        let (mut faults, mut slow_sync_ms) = (Vec::<PlacedFault>::new(), 0);
        for injected @ InjectedFault { fault, role } in self.plan.faults.clone() {
            let is_free = |id: &u64| !self.lagging.contains(id) && faults.iter().all(|placed| placed.node != *id);
            let follower = voters.iter().copied().filter(|id| *id != leader && is_free(id)).choose(&mut self.random);
            let node = follower.filter(|_| role == TargetRole::Follower).unwrap_or(leader);
            if fault == SimFault::SlowDisk {
                slow_sync_ms = slow_sync_ms.max(self.random.random_range(SLOW_SYNC_MS));
            }
            for &node in voters.iter().filter(|id| **id == node || role == TargetRole::Cluster) {
                self.inject_fault(fault, node);
                if fault == SimFault::SlowDisk {
                    self.run.env.with_disk(node, |disk| disk.slow_down_to(Duration::from_millis(slow_sync_ms)));
                }
            }
            let stream_fault = self.run.active_faults.last().and_then(|active| active.stream_fault);
            faults.push(PlacedFault { injected, stream_fault, node });
        }
        Ok(Scenario {
            faults,
            leader,
            term,
            voters,
            lagging: self.lagging.clone(),
            transfer_ms,
            round_trip_ms: self.round_trip_ms(),
            slow_sync_ms,
        })
    }

    fn round_trip_ms(&self) -> u64 {
        self.run.env.topology.round_trip_max_ms() + 2 * u64::from(self.run.env.base_latency.subsec_millis())
    }

    /// Injects a fault that does not end by itself.
    fn inject_fault(&mut self, fault: SimFault, node: u64) {
        let (start_step, duration_steps) = (self.run.step, u64::MAX - self.run.step);
        let (client, is_severe) = if fault == SimFault::LinkCut { self.random.random() } else { (0, true) };
        self.run.inject_fault(ScheduledFault { start_step, fault, node, client, is_severe, duration_steps });
    }

    fn record_violation(&self, problem: &str) {
        let faults: Vec<_> = self.plan.faults.iter().map(|fault| PersistentFault::Only(*fault).to_string()).collect();
        let (faults, backlog) = (faults.join(","), self.plan.backlog);
        self.run
            .env
            .monitor
            .record_violation(format!("C13 (persistent faults {faults}, backlog {backlog}): {problem}"));
    }
}
