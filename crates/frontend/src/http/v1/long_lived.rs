//! Limits long-lived requests: waiting `mutex/lock` and `hold` calls, `await-loss`, and event streams.
//!
//! Each one occupies a whole connection, because HTTP/1.1 handles requests sequentially. They may therefore use only
//! part of the node's connection limit, which leaves room for renewals and releases.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::auth::QuotaClass;
use crate::error::CallError;
use crate::quota::{FairShares, SharePermit};

pub(super) struct LongRequestLimiter {
    permits: Arc<Semaphore>,
    capacity: usize,
    shares: FairShares,
}

impl LongRequestLimiter {
    /// Allows long-lived requests to use three quarters of the connections.
    pub(super) fn new(connections_max: usize) -> Self {
        let capacity = (connections_max - connections_max / 4).min(Semaphore::MAX_PERMITS);
        Self {
            permits: Arc::new(Semaphore::new(capacity)),
            capacity,
            shares: FairShares::new("principal_http_waits_max", capacity),
        }
    }

    /// Admits a long-lived request, which counts against the limits until the result is dropped.
    pub(super) fn try_acquire(&self, class: QuotaClass) -> Result<(OwnedSemaphorePermit, SharePermit), CallError> {
        let limit_error = CallError::LimitReached { limit: "http_waits_max", max: self.capacity };
        let permit = Arc::clone(&self.permits).try_acquire_owned().map_err(|_| limit_error)?;
        Ok((permit, self.shares.try_acquire(class)?))
    }
}
