//! Per-node quotas for each principal, and for all unauthenticated clients combined.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use leasehold_state_machine::Principal;
use tokio::sync::Semaphore;

use super::CallContext;
use crate::auth::QuotaClass;
use crate::options::FrontendOptions;
use crate::quota::{FairShares, RateLimiter, Reservation};

/// Request rate limit for all unauthenticated clients combined.
const UNAUTHENTICATED_REQUESTS_PER_SECOND: usize = 200;
/// Additional requests per second for each anonymously acquired lease, because its holder may still renew it (M92).
const UNAUTHENTICATED_RATE_PER_LEASE: usize = 2;
const UNAUTHENTICATED_BURST: Duration = Duration::from_secs(1);
/// Multiplied by `connections_max`, gives the limit on `Connect` streams and WebSockets that all principals share. A
/// client normally opens one stream.
const STREAMS_PER_CONNECTION: usize = 2;
/// Releases that continue after their unary call was dropped. Further ones are dropped with their call.
const BACKGROUND_RELEASES_MAX: usize = 16_384;

#[derive(Debug)]
pub(crate) struct Quotas {
    pub(crate) background_releases: Arc<Semaphore>,
    pub(crate) stream_shares: FairShares,
    pub(crate) wait_shares: FairShares,
    /// Approximate total size of the large responses that the clients of streams and WebSockets have not read yet.
    pub(crate) unread_response_bytes: AtomicUsize,
    unauthenticated_limiter: Arc<RateLimiter>,
}

impl Quotas {
    pub(super) fn new(options: &FrontendOptions) -> Self {
        let streams_max = options.connections_max.saturating_mul(STREAMS_PER_CONNECTION);
        Self {
            background_releases: Arc::new(Semaphore::new(BACKGROUND_RELEASES_MAX)),
            stream_shares: FairShares::new("principal_streams_max", streams_max),
            wait_shares: FairShares::new("principal_waits_max", options.waits_max),
            unread_response_bytes: AtomicUsize::new(0),
            unauthenticated_limiter: RateLimiter::new(UNAUTHENTICATED_BURST),
        }
    }
}

impl CallContext {
    /// Classifies a client using the local state, which may lag. The result only selects quotas, and must not be used
    /// for authorization.
    pub(crate) fn quota_class(&self, principal: Option<Principal>) -> QuotaClass {
        QuotaClass::from_principal(principal, &self.node.state())
    }

    /// Reserves capacity for `requests` requests in the rate limiter for unauthenticated clients.
    pub(crate) fn reserve_unauthenticated(&self, requests: usize) -> Reservation {
        let leases = self.node.state().anonymous_lease_count();
        let rate = UNAUTHENTICATED_REQUESTS_PER_SECOND + UNAUTHENTICATED_RATE_PER_LEASE * leases;
        self.quotas.unauthenticated_limiter.reserve(Duration::from_secs_f64(requests as f64 / rate as f64))
    }
}
