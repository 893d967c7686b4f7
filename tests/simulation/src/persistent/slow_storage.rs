//! Checks that slow storage under all nodes causes no election, and no longer outage than in plain Raft.
//!
//! No majority is healthy here, so the usual limits do not apply. A new leader would have the same slow disk as the old
//! one, and its election takes many syncs. Leaving the leader alone, as plain Raft does, is therefore the best
//! possible.
//!
//! The outage is the longest time without a commit. A client's calls can time out on such disks although they commit,
//! so its grants would show an outage in plain Raft too, and the comparison would prove nothing.

use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use anyhow::Result;
use leasehold_testkit::clock::Moment;
use rand::RngExt;

use super::PersistentFaultRun;
use super::expectations::Scenario;
use super::plain_raft::ServiceGap;
use crate::SimFault;

/// The usual sync of all disks.
const SYNC_MS: Range<u64> = 300..2_500;
/// On faster disks, an election may be over so soon that only the limit for the outage applies.
const COSTLY_SYNC: Duration = Duration::from_secs(1);
/// A spike is a single sync that outlasts every limit for a stall, except the one for an exit.
const SPIKE_MS: Range<u64> = 5_500..9_000;
const SPIKES: RangeInclusive<u64> = 1..=3;
/// Shorter than a spike, so that they often overlap.
const STEPS_BEFORE_SPIKE: Range<u64> = 1_000..5_000;
/// Twice the time that all spikes need, one after another on the same disk.
const SPIKE_STEPS_MAX: u64 = 60_000;
/// The number of commits after the last spike that show that the cluster has recovered.
const COMMITS_AFTERWARD: usize = 2;
/// Long enough for several elections on these disks.
const GAP_MAX: Duration = Duration::from_secs(60);

impl PersistentFaultRun<'_, '_> {
    /// Runs until the cluster has committed entries after the last spike.
    pub(super) fn check_slow_storage(&mut self, scenario: &Scenario) -> Result<()> {
        let (monitor, start_step) = (self.run.env.monitor.clone(), self.run.step);
        let sync = Duration::from_millis(self.random.random_range(SYNC_MS));
        for &node in &scenario.voters {
            self.inject_fault(SimFault::VerySlowDisk, node);
            self.run.env.with_disk(node, |disk| disk.set_extra_latency(sync));
        }
        self.start_load();
        let spikes = self.draw_spikes(scenario);
        monitor.log(format_args!("slow storage: {sync:?} per sync, spikes {spikes:?}, {scenario:?}"));

        let (mut index, mut commits_afterward) = (self.applied_index(scenario), 0);
        let (mut committed_at, mut longest_gap, mut has_lost_leader) = (Moment::now(), Duration::ZERO, false);
        while commits_afterward < COMMITS_AFTERWARD && longest_gap <= GAP_MAX {
            self.apply_plain_raft_option(scenario);
            for (_, node, spike) in spikes.iter().filter(|(step, ..)| *step == self.run.step) {
                let is_queued = self.run.env.nodes[node].disk.has_spike();
                monitor.record_cases("slow storage/spikes behind another", is_queued.into());
                self.run.env.with_disk(*node, |disk| disk.delay_next_sync(*spike - sync));
            }
            self.run.step()?;
            longest_gap = longest_gap.max(committed_at.elapsed());
            has_lost_leader |= monitor.leaders() != [scenario.leader];
            if std::mem::replace(&mut index, self.applied_index(scenario)) != index {
                committed_at = Moment::now();
                // The end of a spike cannot be computed: it begins with the next sync, which may wait for an earlier
                // spike. If it outlasted the scenario, the checker would not count the rest of it as an outage.
                let (now, nodes) = (self.run.step, &self.run.env.nodes);
                match spikes.iter().find(|(step, node, _)| *step >= now || nodes[node].disk.has_spike()) {
                    None => commits_afterward += 1,
                    Some((step, node, _)) if now > step + SPIKE_STEPS_MAX => {
                        self.record_violation(&format!("node {node} has stopped syncing on slow storage"));
                        return Ok(());
                    }
                    Some(_) => {}
                }
            }
        }
        if longest_gap > GAP_MAX {
            self.record_violation(&format!("nothing is committed for {GAP_MAX:?} on slow storage"));
        }
        let leader_changes = monitor.count_terms_after(scenario.term).max(has_lost_leader.into());
        monitor.record_cases("slow storage/leader changes", leader_changes as u64);
        self.run.service_gap = Some(ServiceGap {
            start_step,
            longest_wait_ms: u64::try_from(longest_gap.as_millis())?,
            has_resumed: longest_gap <= GAP_MAX,
            unexpected_leader_changes: if sync >= COSTLY_SYNC { leader_changes } else { 0 },
            rules_cost_ms_max: scenario.rules_cost_ms_max(),
        });
        monitor.record_cases("slow storage/scenarios", 1);
        let on_leader = spikes.iter().filter(|(_, node, _)| *node == scenario.leader).count();
        monitor.record_cases("slow storage/spikes on the leader", on_leader as u64);
        monitor.record_cases("slow storage/spikes on a follower", (spikes.len() - on_leader) as u64);
        Ok(())
    }

    /// Returns the step, the node and the duration of each spike. At least half of them are on the leader.
    fn draw_spikes(&mut self, scenario: &Scenario) -> Vec<(u64, u64, Duration)> {
        let (count, mut step) = (self.random.random_range(SPIKES), self.run.step);
        let draw = |_| {
            step += self.random.random_range(STEPS_BEFORE_SPIKE);
            let any = scenario.voters[self.random.random_range(0..scenario.voters.len())];
            let node = if self.random.random() { scenario.leader } else { any };
            (step, node, Duration::from_millis(self.random.random_range(SPIKE_MS)))
        };
        (0..count).map(draw).collect()
    }

    fn applied_index(&self, scenario: &Scenario) -> Option<u64> {
        let nodes = scenario.voters.iter().filter_map(|id| self.run.env.monitor.node(*id));
        nodes.map(|node| *node.watch_applied().borrow()).max()
    }
}
