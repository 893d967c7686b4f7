//! Bounds the requests that last.
//!
//! Each takes a connection for itself, because HTTP/1.1 answers one request after another. So they may have only a part
//! of the connections that the port takes. Renewals and releases find room in the rest.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::auth::Standing;
use crate::error::CallError;
use crate::quota::{Share, Shares};

pub(super) struct Lasting {
    permits: Arc<Semaphore>,
    max: usize,
    shares: Shares,
}

impl Lasting {
    /// Allows them three quarters of the connections.
    pub(super) fn new(connections_max: usize) -> Self {
        let max = (connections_max - connections_max / 4).min(Semaphore::MAX_PERMITS);
        Self { permits: Arc::new(Semaphore::new(max)), max, shares: Shares::new("principal_http_waits_max", max) }
    }

    /// Lets a request last until this is dropped.
    pub(super) fn permit(&self, standing: Standing) -> Result<(OwnedSemaphorePermit, Share), CallError> {
        let full = CallError::LimitReached { limit: "http_waits_max", max: self.max };
        Ok((Arc::clone(&self.permits).try_acquire_owned().map_err(|_| full)?, self.shares.take(standing)?))
    }
}
