//! Checks that a cluster with persistent faults grants locks, avoids needless elections, and reports the faults.

use std::time::Duration;

use anyhow::Result;
use leasehold_testkit::clock::Moment;

use super::expectations::{Expectations, Scenario, TIMELY_GRANTS_MIN};
use super::plain_raft::ServiceGap;
use super::{PersistentFault, PersistentFaultRun};

/// The minimum duration of the fault at a single site.
const FAULT_MS_MIN: u64 = 4_500;
/// Added if the faulty node has the highest leader priority: a new leader waits this long before it transfers to it.
const PRIORITY_DELAY_MS: u64 = 5_000;
/// An idle cluster gets load after this time, or later once it has reported the fault.
const IDLE_DURATION_MIN: Duration = Duration::from_secs(1);

impl PersistentFaultRun<'_, '_> {
    /// Runs until the cluster has met all expectations, or has missed a time limit.
    pub(super) fn check_during_fault(&mut self, scenario: &Scenario) -> Result<()> {
        let (expected, monitor, topology) =
            (scenario.expectations(), self.run.env.monitor.clone(), &self.run.env.topology);
        let is_idle = !self.idle.is_cancelled();
        let follows_step_down = scenario.voters.iter().filter_map(|id| monitor.node(*id)).any(|it| it.is_backing_off());
        let is_preferred = topology.preferred_leader.is_some_and(|id| !expected.healthy_nodes.contains(&id));
        let duration_min = Duration::from_millis(
            topology.scale_steps(FAULT_MS_MIN) + if is_preferred { PRIORITY_DELAY_MS } else { 0 },
        );
        monitor.log(format_args!("persistent fault: idle {is_idle}, {scenario:?}, {expected:?}"));
        self.probes.values().for_each(|probe| probe.measurements.lock().latencies.clear());
        let began_at = Moment::now();
        let (mut loaded_at, mut leaders, mut successors) = (None, vec![scenario.leader], vec![scenario.leader]);
        let (start_step, mut longest_wait) = (self.run.step, Duration::ZERO);
        let (mut is_replaced, mut has_lease_expired) = (false, false);
        let problem = loop {
            self.apply_plain_raft_option(scenario);
            self.run.step()?;
            match monitor.node(scenario.leader).and_then(|node| node.has_own_lease_expired()) {
                Some(has_expired) if !is_replaced => has_lease_expired = has_expired,
                _ => is_replaced = true,
            }
            let earlier = std::mem::replace(&mut leaders, monitor.leaders());
            successors.extend(leaders.iter().filter(|id| !earlier.contains(id)));
            let is_reported = self.is_fault_reported(&expected, began_at);
            if !self.idle.is_cancelled() && is_reported == Ok(true) && began_at.elapsed() >= IDLE_DURATION_MIN {
                self.idle.cancel();
            }
            let pending =
                expected.healthy_nodes.iter().filter_map(|id| self.probes[id].measurements.lock().pending_since);
            if let Some(oldest) = pending.min() {
                longest_wait = longest_wait.max(oldest.max(began_at).elapsed());
                loaded_at.get_or_insert_with(Moment::now);
                self.start_load();
            }
            match (self.has_service_resumed(&expected, loaded_at), is_reported) {
                (Err(problem), _) | (_, Err(problem)) => break Some(problem),
                (Ok(true), Ok(true)) if began_at.elapsed() >= duration_min => break None,
                _ if began_at.elapsed() > self.run.heal_timeout => break Some("service does not settle".to_owned()),
                _ => {}
            }
        };
        // The terms of applied entries miss a leader that commits nothing, and `successors` misses a reelection.
        successors.dedup();
        let changes = (successors.len() - 1).max(monitor.count_terms_after(scenario.term));
        // The changes of a run with plain Raft are the reference, so all of them count.
        let is_excused = is_replaced && has_lease_expired && !self.run.env.options.is_plain_raft;
        let caused_by_raft = if is_excused { expected.plain_leader_changes_max } else { 0 };
        self.run.service_gap = Some(ServiceGap {
            unexpected_leader_changes: changes.saturating_sub(expected.leader_changes_max + caused_by_raft),
            start_step,
            longest_wait_ms: u64::try_from(longest_wait.as_millis())?,
            has_resumed: problem.is_none(),
            rules_cost_ms_max: scenario.rules_cost_ms_max(),
        });
        if let Some(problem) = problem {
            self.record_violation(&format!("{problem} (idle {is_idle}, {scenario:?})"));
        }
        let allowed = expected.leader_changes_max + expected.plain_leader_changes_max;
        if changes > allowed {
            self.record_violation(&format!("{changes} leader changes exceed {allowed}: {successors:?} ({scenario:?})"));
        }
        for injected in &self.plan.faults {
            monitor.record_cases(&format!("persistent faults/{}", PersistentFault::Only(*injected)), 1);
        }
        for (case, count) in [
            ("all", 1),
            ("two-faults", (scenario.faults.len() == 2).into()),
            ("with-lagging-followers", (!scenario.lagging.is_empty()).into()),
            ("idle", is_idle.into()),
            ("multiple-sites", (!self.run.env.topology.round_trip.is_zero()).into()),
            ("on-preferred-leader", is_preferred.into()),
            ("leader-replaced-soon-after-a-step-down", (follows_step_down && changes > 0).into()),
            ("leader-replaced-after-its-lease-had-expired", (caused_by_raft > 0).into()),
            ("leader-changes", changes as u64),
        ] {
            monitor.record_cases(&format!("persistent fault cases/{case}"), count);
        }
        Ok(())
    }

    /// Returns whether all healthy nodes report the fault as expected, or the violation if one is overdue.
    fn is_fault_reported(&self, expected: &Expectations, began_at: Moment) -> Result<bool, String> {
        let Some(limit) = expected.detection_max else { return Ok(true) };
        match expected.healthy_nodes.iter().find(|id| {
            self.reported_tolerance(**id, began_at).is_none_or(|tolerated| tolerated >= self.failures_tolerated())
        }) {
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
            if pending > expected.latency_max && loaded > expected.outage_max {
                return Err(format!("node {node} has granted nothing for {pending:?}, after {loaded:?} of load"));
            }
            has_resumed &= measurements.timely_grants(expected.latency_max) >= TIMELY_GRANTS_MIN;
        }
        Ok(has_resumed)
    }
}
