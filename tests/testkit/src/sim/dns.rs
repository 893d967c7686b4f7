//! The name servers of the simulated network: slow, failing or silent at times, and in half of the seeds slow to the end.

use std::cell::Cell;
use std::net::IpAddr;
use std::ops::Range;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use leasehold_platform::names::{Resolve, ResolveError};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::monitor::Monitor;

/// Steps between two changes.
const CHANGE_INTERVAL_STEPS: Range<u64> = 300..4_000;
/// How long a look-up takes while the servers are slow: from a little more than a heartbeat to longer than most leases.
const SLOW_LOOKUP_MS: Range<u64> = 150..6_000;
/// The same after the faults: longer than a node waits for a connection, so that nobody gets one who waits for a name.
const FINAL_SLOW_LOOKUP: Duration = Duration::from_millis(700);
const FAST_LOOKUP: Duration = Duration::from_millis(1);
/// The C library gives up after such a time.
const RESOLVER_TIMEOUT: Duration = Duration::from_secs(10);

thread_local! {
    /// All hosts of a simulation run on one thread.
    static DNS_BEHAVIOR: Cell<SimDnsBehavior> = const { Cell::new(SimDnsBehavior { latency: FAST_LOOKUP, resolves: true }) };
}

#[derive(Debug, Clone, Copy)]
struct SimDnsBehavior {
    latency: Duration,
    resolves: bool,
}

/// Resolves the names of simulated hosts.
pub(super) struct SimResolver;

impl Resolve for SimResolver {
    fn resolve(&self, host: String) -> BoxFuture<'static, Result<Vec<IpAddr>, ResolveError>> {
        let SimDnsBehavior { latency, resolves } = DNS_BEHAVIOR.get();
        async move {
            tokio::time::sleep(latency).await;
            if resolves { Ok(vec![turmoil::lookup(host)]) } else { Err(ResolveError::Unanswered) }
        }
        .boxed()
    }
}

/// Changes how the name servers are. It is drawn apart from the other faults.
pub(super) struct DnsFaults {
    random: StdRng,
    next_change_step: u64,
}

impl DnsFaults {
    pub(super) fn new(seed: u64) -> Self {
        DNS_BEHAVIOR.set(SimDnsBehavior { latency: FAST_LOOKUP, resolves: true });
        let mut random = StdRng::seed_from_u64(seed.rotate_left(32));
        let next_change_step = random.random_range(CHANGE_INTERVAL_STEPS);
        Self { random, next_change_step }
    }

    /// Changes them when the time has come.
    pub(super) fn change_if_due(&mut self, monitor: &Monitor, step: u64) {
        if step < self.next_change_step {
            return;
        }
        self.next_change_step = step + self.random.random_range(CHANGE_INTERVAL_STEPS);
        let slow = Duration::from_millis(self.random.random_range(SLOW_LOOKUP_MS));
        let (latency, resolves) = [(FAST_LOOKUP, true), (slow, true), (FAST_LOOKUP, false), (RESOLVER_TIMEOUT, false)]
            [self.random.random_range(0..4)];
        Self::set_behavior(monitor, SimDnsBehavior { latency, resolves });
    }

    /// Leaves them as they are until the end of the run.
    pub(super) fn stop_changing(&mut self, monitor: &Monitor) {
        self.next_change_step = u64::MAX;
        let latency = if self.random.random() { FINAL_SLOW_LOOKUP } else { FAST_LOOKUP };
        Self::set_behavior(monitor, SimDnsBehavior { latency, resolves: true });
    }

    fn set_behavior(monitor: &Monitor, behavior: SimDnsBehavior) {
        monitor.log(format_args!("name servers: {behavior:?}"));
        DNS_BEHAVIOR.set(behavior);
    }
}
