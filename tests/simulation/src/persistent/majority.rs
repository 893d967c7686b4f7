//! Checks that a healthy, connected majority grants locks within one bound, whatever is wrong with the other nodes.
//!
//! Nothing here refers to the rules of failover. The faults come in rounds, each of which heals before the next, and
//! the bound is the same in every round. Only the data that lagging followers lack adds to it.

use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use leasehold_testkit::clock::Moment;
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};

use super::PersistentFaultRun;
use super::expectations::TIMELY_GRANTS_MIN;
use crate::SimFault;

/// The longest time without a grant through a node of the majority, in ms and round trips.
const GAP_MS_MAX: u64 = 8_000;
const GAP_ROUND_TRIPS_MAX: u64 = 30;
const FAULTS_PER_NODE_MAX: usize = 3;
/// Lets the cluster settle on one fault before the next begins, in half of the cases.
const STEPS_BETWEEN_FAULTS: Range<u64> = 0..3_000;
/// The faults of the last round stay this long after service has resumed, because a sick node may lead again.
const LAST_ROUND_MS: u64 = 6_000;
/// Faults that keep a node running are the most frequent, because its heartbeats then hide them.
const FAULTS: [(SimFault, u32); 13] = [
    (SimFault::LinkCut, 8),
    (SimFault::DiskPause, 6),
    (SimFault::ClosedPorts, 5),
    (SimFault::MtuBlackHole, 5),
    (SimFault::VerySlowDisk, 3),
    (SimFault::SlowDisk, 1),
    (SimFault::FullDisk, 1),
    (SimFault::Deaf, 1),
    (SimFault::Mute, 1),
    (SimFault::Isolate, 1),
    (SimFault::Delay, 1),
    (SimFault::Kill, 1),
    (SimFault::PowerCut, 1),
];

impl PersistentFaultRun<'_, '_> {
    /// `transfer_ms` is how long the link of the lagging followers needs for what they lack in the first round.
    pub(super) fn check_majority(&mut self, mut leader: u64, rounds: u64, mut transfer_ms: u64) -> Result<()> {
        // Half of the series repeat the same faults, as a faulty rollout does.
        let (is_rollout, mut faults) = (self.random.random::<bool>(), self.draw_faults()?);
        for round in 1..=rounds {
            let mut majority = self.run.member_nodes();
            majority.shuffle(&mut self.random);
            if is_rollout || self.random.random_ratio(3, 4) {
                majority.sort_by_key(|id| *id != leader);
            }
            let sick: Vec<_> = majority.drain(..faults.len()).zip(faults.clone()).collect();
            self.inject_in_turn(&sick)?;
            let description = format!("round {round}, leader {leader}, faults {sick:?}, lagging {:?}", self.lagging);
            self.run.env.monitor.log(format_args!("majority: {description}"));
            // A snapshot starts again under each new leader, and every sick node may have led.
            let transfers_ms = std::mem::take(&mut transfer_ms) * (1 + sick.len() as u64);
            if let Some(problem) = self.watch_grants(&majority, transfers_ms, round == rounds)? {
                self.run
                    .env
                    .monitor
                    .record_violation(format!("C13 (a healthy majority grants): {problem}: {description}"));
                return Ok(());
            }
            let has_several = |node| sick.iter().any(|(id, faults)| *id == node && faults.len() > 1);
            for (case, applies) in [
                ("rounds", true),
                ("fifth or later rounds", round >= 5),
                ("rounds with two sick nodes", sick.len() > 1),
                ("rounds with a lagging follower in the majority", majority.iter().any(|id| self.lagging.contains(id))),
                ("rounds with several faults on the leader", has_several(leader)),
            ] {
                self.run.env.monitor.record_cases(&format!("healthy majority/{case}"), applies.into());
            }
            if round < rounds {
                let Some(next) = self.heal()? else { return Ok(()) };
                leader = next;
            }
            if !is_rollout {
                faults = self.draw_faults()?;
            }
        }
        Ok(())
    }

    /// Returns the faults of each sick node.
    fn draw_faults(&mut self) -> Result<Vec<Vec<SimFault>>> {
        let node_count = self.random.random_range(1..=self.failures_tolerated());
        let mut draw = || {
            let count = self.random.random_range(1..=FAULTS_PER_NODE_MAX);
            let drawn = FAULTS.sample_weighted(&mut self.random, count, |(_, weight)| *weight)?;
            let mut faults: Vec<SimFault> = drawn.map(|(fault, _)| *fault).collect();
            faults.retain(|fault| !self.run.env.options.excluded_faults.contains(fault));
            faults.shuffle(&mut self.random);
            // Nothing more can happen to a node that is down.
            faults.truncate(faults.iter().position(|fault| fault.is_crash()).map_or(usize::MAX, |at| at + 1));
            Ok(faults)
        };
        (0..node_count).map(|_| draw()).collect()
    }

    fn inject_in_turn(&mut self, sick: &[(u64, Vec<SimFault>)]) -> Result<()> {
        let faults = sick.iter().flat_map(|(node, faults)| faults.iter().map(move |fault| (*fault, *node)));
        for (number, (fault, node)) in faults.enumerate() {
            if number > 0 && self.random.random() {
                let steps = self.random.random_range(STEPS_BETWEEN_FAULTS);
                self.run_steps(steps)?;
            }
            self.inject_fault(fault, node);
        }
        self.start_load();
        Ok(())
    }

    /// Runs until a node of the majority has granted several locks. Returns the violation if there is too long a gap.
    fn watch_grants(&mut self, majority: &[u64], transfers_ms: u64, is_last_round: bool) -> Result<Option<String>> {
        let gap_max = Duration::from_millis(GAP_MS_MAX + GAP_ROUND_TRIPS_MAX * self.round_trip_ms() + transfers_ms);
        let stay = Duration::from_millis(if is_last_round { LAST_ROUND_MS } else { 0 });
        self.probes.values().for_each(|probe| probe.measurements.lock().latencies.clear());
        let (mut total, mut granted_at, mut resumed_at, mut longest_gap) = (0, Moment::now(), None, Duration::ZERO);
        loop {
            self.run.step()?;
            let counts = majority.iter().map(|id| self.probes[id].measurements.lock().latencies.len());
            longest_gap = longest_gap.max(granted_at.elapsed());
            if longest_gap > gap_max {
                return Ok(Some(format!("nodes {majority:?} have granted nothing for {gap_max:?}")));
            }
            if counts.clone().sum::<usize>() == total {
                continue;
            }
            (total, granted_at) = (counts.clone().sum(), Moment::now());
            if counts.max() >= Some(TIMELY_GRANTS_MIN) && resumed_at.get_or_insert(granted_at).elapsed() >= stay {
                let quarter = (longest_gap.div_duration_f64(gap_max) * 4.0).ceil();
                self.run.env.monitor.record_cases(&format!("healthy majority/gaps up to {quarter}/4 of the bound"), 1);
                return Ok(None);
            }
        }
    }
}
