//! The number of simulated nodes, the latencies between them, and the settings that depend on those.

use std::cell::Cell;
use std::ops::Range;
use std::time::Duration;

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use turmoil::Sim;

use super::host::node_name;
use crate::random::SeededRng;

/// The longest round trip that default settings support.
const ROUND_TRIP_MS_MAX: u64 = 300;
/// Range of the maximum jitter, in percent of a message's base delay. A typical message gets a fifth of the maximum.
const JITTER_PERCENT: Range<u32> = 0..50;
/// Mixed into the seed so that the topology is independent of the run's other random choices.
const SEED_SALT: u64 = 0x5173_5173_5173_5173;

thread_local! {
    /// Thread-local because all hosts of a simulation run on one thread.
    static INITIAL_NODE_COUNT: Cell<u64> = const { Cell::new(0) };
}

/// Returns the number of nodes that bootstrap the cluster. They are numbered from 1.
pub(super) fn initial_node_count() -> u64 {
    INITIAL_NODE_COUNT.get()
}

/// Must be called before anything else is derived from the seed.
pub(super) fn set_initial_node_count(count: u64) {
    INITIAL_NODE_COUNT.set(count);
}

/// The placement of nodes at sites. Clients are close to every node.
#[derive(Debug, Clone)]
pub(super) struct Topology {
    /// Round-trip time between nodes at different sites. Zero if there is only one site.
    pub(super) round_trip: Duration,
    jitter_percent: u32,
    /// The site of each initial node. Further nodes repeat the pattern.
    node_sites: &'static [u8],
    /// The node with a raised leader priority, if any.
    pub(super) preferred_leader: Option<u64>,
}

impl Topology {
    /// Chooses a topology. Unless a round-trip time is given, a third of the seeds use multiple sites.
    pub(super) fn from_seed(seed: u64, round_trip_ms: Option<u64>) -> Self {
        let mut random = SeededRng::seed_from_u64(seed ^ SEED_SALT);
        let drawn = *[random.random_range(10..ROUND_TRIP_MS_MAX), ROUND_TRIP_MS_MAX].choose(&mut random).unwrap_or(&0);
        let drawn = if random.random_ratio(1, 3) { drawn } else { 0 };
        Self {
            round_trip: Duration::from_millis(round_trip_ms.unwrap_or(drawn)),
            jitter_percent: random.random_range(JITTER_PERCENT),
            node_sites: match (initial_node_count(), random.random_ratio(1, 3)) {
                (5, true) => &[0, 0, 0, 1, 1],
                (5, false) => &[0, 0, 1, 1, 2],
                (_, true) => &[0, 0, 1],
                (_, false) => &[0, 1, 2],
            },
            preferred_leader: random.random_ratio(1, 4).then(|| random.random_range(1..=initial_node_count())),
        }
    }

    /// Returns the number of initial nodes at each site, such as `2+2+1`.
    pub(super) fn describe(&self) -> String {
        if self.round_trip.is_zero() {
            return initial_node_count().to_string();
        }
        let sites = self.node_sites[..initial_node_count() as usize].chunk_by(|a, b| a == b);
        sites.map(|site| site.len().to_string()).collect::<Vec<_>>().join("+")
    }

    /// Returns the longest round-trip time between sites, including jitter.
    pub(super) fn round_trip_max_ms(&self) -> u64 {
        u64::try_from(self.round_trip.as_millis()).unwrap_or(u64::MAX) * u64::from(100 + self.jitter_percent) / 100
    }

    /// Scales a number of steps by a factor that grows with the round-trip time, up to 2. Otherwise most faults would
    /// hit a multi-site cluster before it has bootstrapped or recovered.
    pub(super) fn scale_steps(&self, steps: u64) -> u64 {
        steps + steps * u64::try_from(self.round_trip.as_millis()).unwrap_or(0) / ROUND_TRIP_MS_MAX
    }

    /// Returns the round-trip time between two nodes, excluding jitter.
    pub(super) fn round_trip_between(&self, a: u64, b: u64) -> Duration {
        let site = |id: u64| self.node_sites[(id - 1) as usize % self.node_sites.len()];
        if site(a) == site(b) { Duration::ZERO } else { self.round_trip }
    }

    /// Sets the delay of all links between sites. `local_max` is the longest delay within a site.
    pub(super) fn apply_latencies(&self, sim: &Sim<'_>, nodes: &[u64], local_max: Duration) {
        for (at, a) in nodes.iter().enumerate() {
            for b in nodes[at + 1..].iter().filter(|b| !self.round_trip_between(*a, **b).is_zero()) {
                let delay = self.round_trip / 2;
                sim.set_link_latency(node_name(*a), node_name(*b), delay);
                let longest = delay + delay * self.jitter_percent / 100 + local_max;
                sim.set_link_max_message_latency(node_name(*a), node_name(*b), longest);
            }
        }
    }
}
