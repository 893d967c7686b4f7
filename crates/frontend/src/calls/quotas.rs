//! What each principal, and all unauthenticated clients together, may consume of a node.

use std::sync::Arc;
use std::time::Duration;

use leasehold_state_machine::Principal;

use super::CallHandler;
use crate::auth::QuotaClass;
use crate::options::FrontendOptions;
use crate::quota::{FairShares, RateLimiter, Reservation};
use crate::watch::WatchThrottles;

/// Requests per second of all unauthenticated clients together.
const UNAUTHENTICATED_PER_SECOND: usize = 200;
/// The rate grows by so much for each lease that was acquired anonymously, because its holder may still renew it (M92).
const UNAUTHENTICATED_RATE_PER_LEASE: usize = 2;
const UNAUTHENTICATED_BURST: Duration = Duration::from_secs(1);
/// Principals share so many `Connect` streams and WebSockets for each connection that a listener accepts. A client opens one.
const STREAMS_PER_CONNECTION: usize = 2;

#[derive(Debug)]
pub(crate) struct Quotas {
    pub(crate) streams: FairShares,
    pub(crate) waits: FairShares,
    pub(super) watches: FairShares,
    pub(super) events: WatchThrottles,
    unauthenticated: Arc<RateLimiter>,
}

impl Quotas {
    pub(super) fn new(options: &FrontendOptions) -> Self {
        Self {
            streams: FairShares::new(
                "principal_streams_max",
                options.connections_max.saturating_mul(STREAMS_PER_CONNECTION),
            ),
            waits: FairShares::new("principal_waits_max", options.waits_max),
            watches: FairShares::new("principal_watches_max", options.watches_max),
            events: WatchThrottles::new(options.watch_events_per_second),
            unauthenticated: RateLimiter::new(UNAUTHENTICATED_BURST),
        }
    }
}

impl CallHandler {
    /// Classifies a client by the state of this node, which may lag. So this selects quotas, and authorizes nothing.
    pub(crate) fn quota_class(&self, principal: Option<Principal>) -> QuotaClass {
        QuotaClass::from_principal(principal, &self.node.state())
    }

    /// Queues so many requests of an unauthenticated client.
    pub(crate) fn reserve_unauthenticated(&self, requests: usize) -> Reservation {
        let leases = self.node.state().anonymous_lease_count();
        let rate = UNAUTHENTICATED_PER_SECOND + UNAUTHENTICATED_RATE_PER_LEASE * leases;
        self.quotas.unauthenticated.reserve(Duration::from_secs_f64(requests as f64 / rate as f64))
    }
}
