//! After recovery, makes one follower lag while Redis and Dapr clients lock and unlock in quick succession.
//!
//! That follower forwards unlocks of earlier grants, loses its leader, and resends them once it has caught up. Random
//! faults overlap too often to leave the rest of the cluster healthy meanwhile: they reach this in about 1 seed of 12.

use std::collections::BTreeMap;

use anyhow::Result;

use super::by_owner::HOSTS;
use super::dns::with_fast_lookups;
use super::faults::SimFault;
use super::host::node_name;
use super::links::{LinkFault, normalize_pair};
use super::run::SimRun;
use super::topology::initial_node_count;

/// Time for the clients to acquire their locks before the lag, and to receive their responses after it.
const HEALTHY_STEPS: u64 = 250;
/// Longer than a follower takes to detect the loss of its leader.
const LAG_STEPS: u64 = 1_100;

impl SimRun<'_> {
    /// Skips runs with distant sites, where the scenario would take several times as long.
    pub(super) fn run_lagging_follower_scenario(&mut self) -> Result<()> {
        let (options, leaders) = (&self.env.options, self.env.monitor.leaders());
        let is_enabled = self.env.owners_and_watches.is_some()
            && self.env.topology.round_trip_max_ms() == 0
            && options.only_fault.is_none()
            && !options.excluded_faults.contains(&SimFault::Delay);
        let follower = (1..=initial_node_count()).find(|id| !leaders.contains(id));
        let Some(follower) = follower.filter(|_| is_enabled) else { return Ok(()) };
        HOSTS.into_iter().for_each(|host| self.env.sim.bounce(host));
        let peers = self.env.nodes.keys().filter(|id| **id != follower);
        let delayed =
            peers.map(|id| normalize_pair(&node_name(follower), &node_name(*id), LinkFault::Delayed)).collect();
        for (faults, steps) in
            [(BTreeMap::new(), HEALTHY_STEPS), (delayed, LAG_STEPS), (BTreeMap::new(), HEALTHY_STEPS)]
        {
            self.env.monitor.log(format_args!("lagging follower: {faults:?}"));
            self.env.set_link_faults(faults);
            // The restarted clients have no cached addresses.
            with_fast_lookups(|| (0..steps).try_for_each(|_| self.step()))?;
        }
        HOSTS.into_iter().for_each(|host| self.env.sim.crash(host));
        self.check_convergence(&format!("node {follower} lagged"))
    }
}
