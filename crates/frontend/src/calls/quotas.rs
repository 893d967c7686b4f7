//! What each principal, and all unauthenticated clients together, may consume of a node.

use std::sync::Arc;
use std::time::Duration;

use leasehold_state_machine::Principal;

use super::Calls;
use crate::auth::Standing;
use crate::options::FrontendOptions;
use crate::quota::{Pace, Reservation, Shares};
use crate::watch::Throttles;

/// Requests per second of all unauthenticated clients together.
const UNAUTHENTICATED_PER_SECOND: usize = 200;
/// The rate grows by so much for each lease that was acquired anonymously, because its holder may still renew it (M92).
const UNAUTHENTICATED_PER_SECOND_AND_LEASE: usize = 2;
const UNAUTHENTICATED_BURST: Duration = Duration::from_secs(1);
/// Principals share so many `Connect` streams and WebSockets for each connection that a listener accepts. A client opens one.
const STREAMS_PER_CONNECTION: usize = 2;

#[derive(Debug)]
pub(crate) struct Quotas {
    pub(crate) streams: Shares,
    pub(crate) waits: Shares,
    pub(super) watches: Shares,
    pub(super) events: Throttles,
    unauthenticated: Arc<Pace>,
}

impl Quotas {
    pub(super) fn new(options: &FrontendOptions) -> Self {
        Self {
            streams: Shares::new(
                "principal_streams_max",
                options.connections_max.saturating_mul(STREAMS_PER_CONNECTION),
            ),
            waits: Shares::new("principal_waits_max", options.waits_max),
            watches: Shares::new("principal_watches_max", options.watches_max),
            events: Throttles::new(options.watch_events_per_second),
            unauthenticated: Pace::new(UNAUTHENTICATED_BURST),
        }
    }
}

impl Calls {
    /// Classifies a client by the state of this node, which may lag. So this selects quotas, and authorizes nothing.
    pub(crate) fn standing(&self, principal: Option<Principal>) -> Standing {
        Standing::of(principal, &self.node.state())
    }

    /// Queues so many requests of an unauthenticated client.
    pub(crate) fn queue_unauthenticated(&self, requests: usize) -> Reservation {
        let leases = self.node.state().leases_of_nobody();
        let rate = UNAUTHENTICATED_PER_SECOND + UNAUTHENTICATED_PER_SECOND_AND_LEASE * leases;
        self.quotas.unauthenticated.reserve(Duration::from_secs_f64(requests as f64 / rate as f64))
    }
}
