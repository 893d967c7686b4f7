//! Simulated DNS, which is at times slow, failing or unresponsive. In half of the seeds it stays slow after the faults
//! end.

use std::cell::Cell;
use std::net::IpAddr;
use std::ops::Range;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use leasehold_platform::names::{Resolve, ResolveError};
use rand::{RngExt, SeedableRng};

use super::monitor::Monitor;
use crate::random::SeededRng;

const CHANGE_INTERVAL_STEPS: Range<u64> = 300..4_000;
/// Lookup latency while DNS is slow: from slightly more than a heartbeat interval to longer than most leases.
const SLOW_LATENCY_MS: Range<u64> = 150..6_000;
/// Lookup latency if DNS stays slow after the faults. It exceeds a node's connect timeout, so any connection attempt
/// that waits for a lookup fails.
const FINAL_SLOW_LATENCY: Duration = Duration::from_millis(700);
const FAST_LATENCY: Duration = Duration::from_millis(1);
/// Roughly the timeout of the C library's resolver.
const RESOLVER_TIMEOUT: Duration = Duration::from_secs(10);

thread_local! {
    /// Thread-local because all hosts of a simulation run on one thread.
    static DNS_BEHAVIOR: Cell<SimDnsBehavior> = const { Cell::new(SimDnsBehavior { latency: FAST_LATENCY, resolves: true }) };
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

/// Varies the behavior of DNS, independently of the other faults.
pub(super) struct DnsFaults {
    random: SeededRng,
    next_change_step: u64,
}

impl DnsFaults {
    pub(super) fn new(seed: u64) -> Self {
        DNS_BEHAVIOR.set(SimDnsBehavior { latency: FAST_LATENCY, resolves: true });
        let mut random = SeededRng::seed_from_u64(seed.rotate_left(32));
        let next_change_step = random.random_range(CHANGE_INTERVAL_STEPS);
        Self { random, next_change_step }
    }

    pub(super) fn change_if_due(&mut self, monitor: &Monitor, step: u64) {
        if step < self.next_change_step {
            return;
        }
        self.next_change_step = step + self.random.random_range(CHANGE_INTERVAL_STEPS);
        let slow = Duration::from_millis(self.random.random_range(SLOW_LATENCY_MS));
        let (latency, resolves) =
            [(FAST_LATENCY, true), (slow, true), (FAST_LATENCY, false), (RESOLVER_TIMEOUT, false)]
                [self.random.random_range(0..4)];
        Self::set_behavior(monitor, SimDnsBehavior { latency, resolves });
    }

    /// Sets the behavior for the rest of the run.
    pub(super) fn set_final_behavior(&mut self, monitor: &Monitor) {
        self.next_change_step = u64::MAX;
        let latency = if self.random.random() { FINAL_SLOW_LATENCY } else { FAST_LATENCY };
        Self::set_behavior(monitor, SimDnsBehavior { latency, resolves: true });
    }

    fn set_behavior(monitor: &Monitor, behavior: SimDnsBehavior) {
        monitor.log(format_args!("name servers: {behavior:?}"));
        DNS_BEHAVIOR.set(behavior);
    }
}

/// Runs `action` while lookups are fast and succeed.
pub(super) fn with_fast_lookups<T>(action: impl FnOnce() -> T) -> T {
    let before = DNS_BEHAVIOR.replace(SimDnsBehavior { latency: FAST_LATENCY, resolves: true });
    let result = action();
    DNS_BEHAVIOR.set(before);
    result
}
