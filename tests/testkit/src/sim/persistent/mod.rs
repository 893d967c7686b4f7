//! After recovery, leaves one fault in place on an otherwise healthy cluster.
//!
//! Random faults end after a few seconds, so a cluster that merely waits for their end passes. Here it must grant locks
//! during the fault, avoid needless elections, and report that it tolerates fewer failures (C13).

mod choice;
mod expectations;
mod probe;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures_util::future::join_all;
use leasehold_client::{CancellationToken, ClientOptions, transfer_leader};
use leasehold_consensus::{Node, RaftId};
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{Rng, SeedableRng};

pub use self::choice::PersistentFault;
use self::expectations::{Expectations, Scenario};
use self::probe::NodeProbe;
use super::dns::with_fast_lookups;
use super::faults::SimFault;
use super::host::grpc_endpoint;
use super::revocation_probe;
use super::run::{InjectedFault, ScheduledFault, SimRun, TargetRole};
use crate::clock::Moment;
use crate::workload::WireRecorder;

/// This host has the cluster secret, so it is served whether or not access tokens are required.
pub(super) const HOST_NAME: &str = "probe";
/// Mixed into the seed so that the scenario is independent of the run's other random choices.
const SEED_SALT: u64 = 0x7065_7273_6973_7473;
/// Above the worker numbers of all other clients.
const FIRST_WORKER: u32 = 1_000_000;
const TRANSFER_RETRY_DELAY: Duration = Duration::from_millis(200);
/// Steps before the fault, which vary its offset from requests and heartbeats.
const WARM_UP_STEPS: Range<u64> = 0..500;
/// Range of the longest sync of a slow disk: up to 100 times that of the slowest healthy disk.
const SLOW_SYNC_MS: Range<u64> = 100..800;
/// The minimum duration of the fault at a single site.
const FAULT_MS_MIN: u64 = 4_500;
/// Added if the faulty node has the highest leader priority: a new leader waits this long before it transfers to it.
const PRIORITY_DELAY_MS: u64 = 5_000;
/// An idle cluster gets load after this time, or later once it has reported the fault.
const IDLE_DURATION_MIN: Duration = Duration::from_secs(1);
/// Consecutive timely grants through each healthy node that show that service has resumed.
const TIMELY_GRANTS_MIN: usize = 4;

impl SimRun<'_> {
    pub(super) fn run_persistent_fault_scenario(&mut self) -> Result<()> {
        let mut random = StdRng::seed_from_u64(self.env.options.seed ^ SEED_SALT);
        let Some(injected) = choice::choose(&self.env.options, &mut random) else { return Ok(()) };
        if self.env.access_admin.is_some() {
            // If the admin was stopped during a revocation, this host still reads from all nodes continuously.
            self.env.sim.crash(revocation_probe::HOST_NAME);
        }
        let (probes, idle) = (BTreeMap::new(), CancellationToken::new());
        with_fast_lookups(|| PersistentFaultRun { run: self, injected, random, probes, idle }.execute())
    }
}

struct PersistentFaultRun<'a, 'sim> {
    run: &'a mut SimRun<'sim>,
    injected: InjectedFault,
    random: StdRng,
    probes: BTreeMap<u64, NodeProbe>,
    /// Canceled to start the load.
    idle: CancellationToken,
}

impl PersistentFaultRun<'_, '_> {
    fn execute(mut self) -> Result<()> {
        if self.random.random_ratio(2, 3) {
            self.idle.cancel();
        }
        let started_at = Moment::now();
        self.start_probes();
        (0..self.random.random_range(WARM_UP_STEPS)).try_for_each(|_| self.run.step())?;
        if let Some(leader) = self.wait_until_healthy(started_at, self.run.env.topology.preferred_leader, "before")? {
            let scenario = self.inject(leader);
            self.check_during_fault(&scenario)?;
            self.run.end_faults(|_, _| true);
            self.wait_until_healthy(Moment::now(), None, "after")?;
        }
        self.run.env.sim.crash(HOST_NAME);
        self.run.check_convergence("the persistent fault")
    }

    /// Also makes the preferred node the leader, so that no transfer is due while leader changes are counted.
    fn start_probes(&mut self) {
        let env = &mut self.run.env;
        let options = env.client_options(&mut self.random);
        for (worker, &node) in (FIRST_WORKER..).zip(env.nodes.keys()) {
            let recorder = Arc::new(WireRecorder::new(worker));
            env.wire_recorders.push(Arc::clone(&recorder));
            let (endpoints, owner) = (vec![grpc_endpoint(node)], format!("worker-{worker}"));
            let options = ClientOptions { endpoints, owner, observer: Some(recorder), ..options.clone() };
            let (options, monitor) = (options.without_leader_preference(), env.monitor.clone());
            self.probes.insert(node, NodeProbe { node, options, monitor, measurements: Arc::default() });
        }
        let preferred = env.topology.preferred_leader;
        let captured = (self.probes.clone(), self.idle.clone(), env.monitor.clone(), options);
        env.sim.host(HOST_NAME, move || {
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
        env.api_hosts.push(HOST_NAME);
    }

    /// Waits until all nodes are ready and report full health, and returns the leader. Records a violation and returns
    /// `None` on timeout.
    fn wait_until_healthy(&mut self, since: Moment, required_leader: Option<u64>, when: &str) -> Result<Option<u64>> {
        let monitor = self.run.env.monitor.clone();
        while since.elapsed() <= self.run.heal_timeout {
            if self.probes.keys().all(|id| self.reports_full_health(*id, since) == Some(true) && monitor.is_ready(*id))
                && let [leader] = monitor.leaders()[..]
                // Otherwise the first entry of a leader that was just elected would count as a leader change.
                && monitor.node(leader).is_some_and(|node| has_applied_own_entry(&node))
                && required_leader.is_none_or(|required| required == leader)
            {
                return Ok(Some(leader));
            }
            self.run.step()?;
        }
        self.record_violation(&format!("the cluster does not become healthy {when} the fault"));
        Ok(None)
    }

    /// Returns `None` unless the node reported a quorum in response to a request that was sent after `since`.
    fn reports_full_health(&self, node: u64, since: Moment) -> Option<bool> {
        let measurements = self.probes[&node].measurements.lock();
        let tolerated = measurements.failures_tolerated.filter(|_| measurements.status_sent_at >= since)?;
        Some(tolerated as usize >= (self.probes.len() - 1) / 2)
    }

    fn inject(&mut self, leader: u64) -> Scenario {
        let (InjectedFault { fault, role }, run) = (self.injected, &mut *self.run);
        let voters = run.member_nodes();
        let follower = voters.iter().copied().filter(|id| *id != leader).choose(&mut self.random);
        let node = follower.filter(|_| role == TargetRole::Follower).unwrap_or(leader);
        let slow_sync_ms = if fault == SimFault::SlowDisk { self.random.random_range(SLOW_SYNC_MS) } else { 0 };
        let (start_step, duration_steps) = (run.step, u64::MAX - run.step);
        for &node in voters.iter().filter(|id| **id == node || role == TargetRole::Cluster) {
            run.inject_fault(ScheduledFault { start_step, fault, node, client: 0, is_severe: true, duration_steps });
            if fault == SimFault::SlowDisk {
                run.env.with_disk(node, |disk| disk.slow_down_to(Duration::from_millis(slow_sync_ms)));
            }
        }
        let stream_fault = run.active_faults.last().and_then(|active| active.stream_fault);
        let round_trip_ms = run.env.topology.round_trip_max_ms() + 2 * u64::from(run.env.base_latency.subsec_millis());
        Scenario { injected: self.injected, stream_fault, node, leader, voters, round_trip_ms, slow_sync_ms }
    }

    /// Runs until the cluster has met all expectations, or has missed a time limit.
    fn check_during_fault(&mut self, scenario: &Scenario) -> Result<()> {
        let (expected, monitor, topology) =
            (scenario.expectations(), self.run.env.monitor.clone(), &self.run.env.topology);
        let is_idle = !self.idle.is_cancelled();
        let is_preferred = topology.preferred_leader.is_some_and(|id| !expected.healthy_nodes.contains(&id));
        let duration_min = Duration::from_millis(
            topology.scale_steps(FAULT_MS_MIN) + if is_preferred { PRIORITY_DELAY_MS } else { 0 },
        );
        monitor.log(format_args!("persistent fault: idle {is_idle}, {scenario:?}, {expected:?}"));
        self.probes.values().for_each(|probe| probe.measurements.lock().latencies.clear());
        let (began_at, later_terms) = (Moment::now(), monitor.count_later_terms(scenario.leader));
        let (mut loaded_at, mut leaders, mut successors) = (None, vec![scenario.leader], vec![scenario.leader]);
        let problem = loop {
            self.run.step()?;
            let earlier = std::mem::replace(&mut leaders, monitor.leaders());
            successors.extend(leaders.iter().filter(|id| !earlier.contains(id)));
            let is_reported = self.is_fault_reported(&expected, began_at);
            if !self.idle.is_cancelled() && is_reported == Ok(true) && began_at.elapsed() >= IDLE_DURATION_MIN {
                self.idle.cancel();
            }
            if expected.healthy_nodes.iter().any(|id| self.probes[id].measurements.lock().pending_since.is_some()) {
                loaded_at.get_or_insert_with(Moment::now);
            }
            match (self.has_service_resumed(&expected, loaded_at), is_reported) {
                (Err(problem), _) | (_, Err(problem)) => break Some(problem),
                (Ok(true), Ok(true)) if began_at.elapsed() >= duration_min => break None,
                _ if began_at.elapsed() > self.run.heal_timeout => break Some("service does not settle".to_owned()),
                _ => {}
            }
        };
        if let Some(problem) = problem {
            self.record_violation(&format!("{problem} (idle {is_idle}, {scenario:?})"));
        }
        // The terms of applied entries miss a leader that commits nothing, and `successors` misses a reelection.
        successors.dedup();
        let (changes, allowed) = ((successors.len() - 1).max(later_terms()), expected.leader_changes_max);
        if changes > allowed {
            self.record_violation(&format!("{changes} leader changes exceed {allowed}: {successors:?} ({scenario:?})"));
        }
        monitor.record_cases(&format!("persistent faults/{}", PersistentFault::Only(self.injected)), 1);
        for (case, count) in [
            ("idle", is_idle.into()),
            ("multiple-sites", (!self.run.env.topology.round_trip.is_zero()).into()),
            ("on-preferred-leader", is_preferred.into()),
            ("leader-changes", changes as u64),
        ] {
            monitor.record_cases(&format!("persistent fault cases/{case}"), count);
        }
        Ok(())
    }

    /// Returns whether all healthy nodes report the fault as expected, or the violation if one is overdue.
    fn is_fault_reported(&self, expected: &Expectations, began_at: Moment) -> Result<bool, String> {
        let Some(limit) = expected.detection_max else { return Ok(true) };
        match expected.healthy_nodes.iter().find(|id| self.reports_full_health(**id, began_at) != Some(false)) {
            Some(node) if began_at.elapsed() > limit => {
                let tolerated = self.probes[node].measurements.lock().failures_tolerated;
                Err(format!("node {node} reports {tolerated:?} failures tolerated after {:?}", began_at.elapsed()))
            }
            unaware => Ok(unaware.is_none()),
        }
    }

    /// Returns whether all healthy nodes grant locks steadily, or the violation if an acquire is overdue.
    fn has_service_resumed(&self, expected: &Expectations, loaded_at: Option<Moment>) -> Result<bool, String> {
        let Some(loaded_at) = loaded_at else { return Ok(false) };
        let mut has_resumed = true;
        for node in &expected.healthy_nodes {
            let measurements = self.probes[node].measurements.lock();
            let (pending, loaded) =
                (measurements.pending_since.map_or(Duration::ZERO, Moment::elapsed), loaded_at.elapsed());
            let is_stalled = pending > expected.latency_max;
            if is_stalled && loaded > expected.outage_max {
                return Err(format!("node {node} has granted nothing for {pending:?}, after {loaded:?} of load"));
            }
            let timely = measurements.latencies.iter().rev().take_while(|latency| **latency <= expected.latency_max);
            has_resumed &= !is_stalled && timely.count() >= TIMELY_GRANTS_MIN;
        }
        Ok(has_resumed)
    }

    fn record_violation(&self, problem: &str) {
        let fault = PersistentFault::Only(self.injected);
        self.run.env.monitor.record_violation(format!("C13 (persistent fault {fault}): {problem}"));
    }
}

fn has_applied_own_entry(node: &Node) -> bool {
    node.state().last_applied().is_some_and(|entry| RaftId(entry.leader.node).number() == node.id())
}
