//! The options that `sim` sets from its command line.

use std::collections::BTreeSet;

use super::faults::SimFault;
use super::persistent::{Backlog, PersistentFault, Question};

/// The parameters of a simulation.
#[derive(Debug, Clone)]
pub struct SimOptions {
    /// The seed for all random choices.
    pub seed: u64,
    /// Number of 1 ms steps with faults. Recovery follows these steps.
    pub steps: u64,
    /// Number of concurrent clients.
    pub clients: u32,
    /// Maximum drift of a clock from true time, in parts per million. Two clocks can differ by twice this. A value
    /// above half of the server's drift limit violates C4, which shows that the check can fail.
    pub clock_ppm: u32,
    /// Whether disks acknowledge syncs without performing them. This loses acknowledged writes, which shows that such
    /// losses are detected.
    pub lying_disks: bool,
    /// Faults that are skipped when they are chosen. The run is otherwise identical up to that point, so comparing runs
    /// shows which bugs only that fault finds.
    pub excluded_faults: BTreeSet<SimFault>,
    /// If set, replaces every chosen fault.
    pub only_fault: Option<SimFault>,
    /// The fault that is left in place after recovery. If `None`, the seed determines whether there is one.
    pub persistent_fault: Option<PersistentFault>,
    /// Disables membership changes. Otherwise nodes lose their data and rejoin, an extra node joins and is removed, and
    /// leadership is transferred. These changes are chosen independently of the faults.
    pub fixed_members: bool,
    /// The format level of the cluster. If `None`, the seed determines it.
    pub format_level: Option<u32>,
    /// The round-trip time between sites. If `None`, the seed determines it.
    pub round_trip_ms: Option<u64>,
    /// Forces WebSocket clients, which rules out access tokens. If false, the seed determines whether they run.
    pub websocket: bool,
    /// Whether clients of `Lock`, `Renew` and `Unlock` run. `Some(true)` rules out access tokens. If `None`, the seed
    /// determines it.
    pub mutex: Option<bool>,
    /// Whether a client changes stored limits, sets priorities and cancels waits. If `None`, the seed determines it.
    pub pools: Option<bool>,
    /// Number of nodes that bootstrap the cluster. If `None`, the seed determines it.
    pub voters: Option<u64>,
    /// What followers lack when the persistent faults begin. If `None`, the seed determines it.
    pub backlog: Option<Backlog>,
    /// How many rounds of faults a healthy majority must serve through. If `None`, the seed determines it.
    pub rounds: Option<u64>,
    /// What an operator asks at the end of the run. If `None`, the seed determines it.
    pub question: Option<Question>,
    /// Makes the nodes plain Raft nodes from when the persistent faults begin. The run is identical up to that point.
    pub is_plain_raft: bool,
}

impl SimOptions {
    /// Returns the number of nodes that bootstrap the cluster. Of any 13 consecutive seeds, five have five nodes and one
    /// has a single node. The modulus is coprime to those of the other choices.
    pub(super) fn voter_count(&self) -> u64 {
        self.voters.unwrap_or(match self.seed % 13 {
            4 => 1,
            2 | 3 | 6 | 8 | 11 => 5,
            _ => 3,
        })
    }

    /// Returns whether the nodes wait for `cluster init`. In the other seeds they form the cluster by themselves, which
    /// keeps the schedules that the tests and the seeded bugs name by seed.
    pub(super) fn waits_for_init(&self) -> bool {
        self.seed % 17 == 11
    }

    /// Returns whether the run ends with a data directory rollback.
    pub(super) fn includes_rollback(&self) -> bool {
        self.seed.is_multiple_of(3)
    }

    /// Returns whether clients request minimum holds. The other seeds concentrate their load on the remaining locks.
    pub(super) fn includes_min_holds(&self) -> bool {
        self.seed % 5 >= 2
    }

    /// Returns whether clients of `Lock`, `Renew` and `Unlock` run, provided that the run uses no access tokens.
    pub(super) fn includes_mutex_clients(&self) -> bool {
        self.mutex.unwrap_or(self.seed % 7 >= 4)
    }

    /// Returns whether the pool client runs. The seeded bugs name none of these seeds.
    pub(super) fn includes_pool_client(&self) -> bool {
        self.pools.unwrap_or(matches!(self.seed % 11, 2..=4 | 6))
    }

    /// Returns whether the options demand clients that need a recent format level and have no access token.
    pub(super) fn forces_anonymous_clients(&self) -> bool {
        self.websocket || self.mutex == Some(true)
    }

    /// Default for `clock_ppm`: half of the server's `drift-max`, so that no two clocks drift apart faster than that
    /// limit.
    pub const CLOCK_PPM_DEFAULT: u32 = 500;

    /// Creates options with the default clients, clocks and disks.
    #[must_use]
    pub fn new(seed: u64, steps: u64) -> Self {
        Self {
            seed,
            steps,
            clients: 6,
            clock_ppm: Self::CLOCK_PPM_DEFAULT,
            lying_disks: false,
            excluded_faults: BTreeSet::new(),
            only_fault: None,
            persistent_fault: None,
            fixed_members: false,
            format_level: None,
            round_trip_ms: None,
            websocket: false,
            mutex: None,
            pools: None,
            voters: None,
            backlog: None,
            rounds: None,
            question: None,
            is_plain_raft: false,
        }
    }
}
