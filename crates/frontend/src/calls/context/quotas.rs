//! Per-node quotas for each principal, and for all unauthenticated clients combined.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use leasehold_state_machine::Principal;
use tokio::sync::Semaphore;

use super::CallContext;
use crate::auth::{ClientContext, QuotaClass};
use crate::error::CallResult;
use crate::options::FrontendOptions;
use crate::quota::{CallMemory, CountedBytes, FairShares, RateLimiter, Reservation, SharePermit, WaitNeed};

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
    wait_shares: FairShares,
    pub(crate) call_memory: CallMemory,
    /// Approximate total size of the large responses that the clients of streams and WebSockets have not read yet.
    pub(crate) unread_response_bytes: AtomicUsize,
    unauthenticated_limiter: Arc<RateLimiter>,
}

/// What a call uses while it waits: a part of its principal's share of the waits, and of the memory.
#[derive(Debug)]
pub(crate) struct WaitPermit {
    _share: SharePermit,
    _memory: [CountedBytes; 2],
}

impl Quotas {
    pub(super) fn new(options: &FrontendOptions) -> Self {
        let streams_max = options.connections_max.saturating_mul(STREAMS_PER_CONNECTION);
        Self {
            background_releases: Arc::new(Semaphore::new(BACKGROUND_RELEASES_MAX)),
            stream_shares: FairShares::new("principal_streams_max", streams_max),
            wait_shares: FairShares::new("principal_waits_max", options.waits_max),
            call_memory: CallMemory::new(options.memory_limit_bytes()),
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

    /// The caller must not hold the state.
    pub(in crate::calls) fn try_reserve_wait(&self, client: &ClientContext, need: WaitNeed) -> CallResult<WaitPermit> {
        Ok(WaitPermit {
            _share: self.quotas.wait_shares.try_acquire(self.quota_class(client.principal))?,
            _memory: self.quotas.call_memory.try_reserve_wait(client.api, need)?,
        })
    }

    /// Reserves capacity for `requests` requests in the rate limiter for unauthenticated clients.
    pub(crate) fn reserve_unauthenticated(&self, requests: usize) -> Reservation {
        let leases = self.node.state().anonymous_lease_count();
        let rate = UNAUTHENTICATED_REQUESTS_PER_SECOND + UNAUTHENTICATED_RATE_PER_LEASE * leases;
        self.quotas.unauthenticated_limiter.reserve(Duration::from_secs_f64(requests as f64 / rate as f64))
    }
}
