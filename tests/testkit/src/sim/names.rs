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

use super::stage::Stage;

/// Steps between two changes.
const CHANGE_STEPS: Range<u64> = 300..4_000;
/// How long a look-up takes while the servers are slow: from a little more than a heartbeat to longer than most leases.
const SLOW_MS: Range<u64> = 150..6_000;
/// The same after the faults: longer than a node waits for a connection, so that nobody gets one who waits for a name.
const SLOW_TO_THE_END: Duration = Duration::from_millis(700);
const PROMPT: Duration = Duration::from_millis(1);
/// The C library gives up after such a time.
const GIVEN_UP: Duration = Duration::from_secs(10);

thread_local! {
    /// All hosts of a simulation run on one thread.
    static SERVICE: Cell<Service> = const { Cell::new(Service { takes: PROMPT, answers: true }) };
}

#[derive(Debug, Clone, Copy)]
struct Service {
    takes: Duration,
    answers: bool,
}

/// Resolves the names of simulated hosts.
pub(super) struct SimResolver;

impl Resolve for SimResolver {
    fn resolve(&self, host: String) -> BoxFuture<'static, Result<Vec<IpAddr>, ResolveError>> {
        let Service { takes, answers } = SERVICE.get();
        async move {
            tokio::time::sleep(takes).await;
            if answers { Ok(vec![turmoil::lookup(host)]) } else { Err(ResolveError::Unanswered) }
        }
        .boxed()
    }
}

/// Changes how the name servers are. It is drawn apart from the other faults.
pub(super) struct NameServers {
    random: StdRng,
    next: u64,
}

impl NameServers {
    pub(super) fn new(seed: u64) -> Self {
        SERVICE.set(Service { takes: PROMPT, answers: true });
        let mut random = StdRng::seed_from_u64(seed.rotate_left(32));
        let next = random.random_range(CHANGE_STEPS);
        Self { random, next }
    }

    /// Changes them when the time has come.
    pub(super) fn follow(&mut self, stage: &Stage, step: u64) {
        if step < self.next {
            return;
        }
        self.next = step + self.random.random_range(CHANGE_STEPS);
        let slow = Duration::from_millis(self.random.random_range(SLOW_MS));
        let (takes, answers) =
            [(PROMPT, true), (slow, true), (PROMPT, false), (GIVEN_UP, false)][self.random.random_range(0..4)];
        Self::set(stage, Service { takes, answers });
    }

    /// Leaves them as they are until the end of the run.
    pub(super) fn settle(&mut self, stage: &Stage) {
        self.next = u64::MAX;
        let takes = if self.random.random() { SLOW_TO_THE_END } else { PROMPT };
        Self::set(stage, Service { takes, answers: true });
    }

    fn set(stage: &Stage, service: Service) {
        stage.note(format_args!("name servers: {service:?}"));
        SERVICE.set(service);
    }
}
