//! Limits on the number of open calls per gRPC connection.
//!
//! HTTP/2 caps the concurrent calls of a connection, and the client queues any further ones. Long-lived calls have
//! lower limits of their own, so that a lock's renewal is never stuck behind calls that are waiting for that lock.

use std::net::SocketAddr;
use std::sync::Arc;

use leasehold_platform::net::TlsStatus;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Request;

use super::rejections::Shortage;
use super::request_throttle::OpenCallCounter;
use super::slots::ConnectionSlot;
use crate::error::CallError;

/// Maximum number of queued acquires and watches per connection, excluding those on `Connect` streams.
const WAITS_MAX: usize = 1_024;
/// Maximum number of `Connect` streams per connection. Each stream can carry thousands of waits and watches.
const STREAMS_MAX: usize = 1_024;
/// Maximum number of status calls per connection that wait for a node's address to change. Each client keeps one such
/// call open.
const STATUS_WAITS_MAX: usize = STREAMS_MAX;
/// Capacity that remains for short calls when all the limits on long-lived calls are reached.
const RESERVED_SHORT_CALLS: usize = 1_024;
/// Maximum number of open calls of all kinds per connection.
pub(crate) const CALLS_MAX: u32 = (WAITS_MAX + STREAMS_MAX + STATUS_WAITS_MAX + RESERVED_SHORT_CALLS) as u32;
/// Maximum size of a gRPC request. Responses may be larger.
pub(crate) const REQUEST_BYTES_MAX: usize = 1 << 20;

/// The connection on which a request arrived. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct ConnectionInfo {
    address: SocketAddr,
    pub(super) tls_status: TlsStatus,
    pub(super) slot: Arc<ConnectionSlot>,
    pub(super) open_calls: OpenCallCounter,
    semaphores: Arc<CallSemaphores>,
}

#[derive(Debug)]
struct CallSemaphores {
    waits: Arc<Semaphore>,
    streams: Arc<Semaphore>,
    status_waits: Arc<Semaphore>,
}

/// A permit that a long-lived call holds until it ends. `None` if the request did not arrive over a connection.
pub(crate) type CallPermit = Option<OwnedSemaphorePermit>;

impl ConnectionInfo {
    pub(crate) fn new(address: SocketAddr, tls_status: TlsStatus, slot: Arc<ConnectionSlot>) -> Self {
        let semaphore = |max| Arc::new(Semaphore::new(max));
        let [waits, streams, status_waits] = [WAITS_MAX, STREAMS_MAX, STATUS_WAITS_MAX].map(semaphore);
        let semaphores = Arc::new(CallSemaphores { waits, streams, status_waits });
        Self { address, tls_status, slot, open_calls: OpenCallCounter::default(), semaphores }
    }

    /// Returns why this is an overflow connection, or `None` if it was admitted.
    pub(crate) fn shortage(&self) -> Option<Shortage> {
        self.slot.shortage
    }

    pub(super) fn has_long_lived_calls(&self) -> bool {
        let CallSemaphores { waits, streams, status_waits } = &*self.semaphores;
        let free = waits.available_permits() + streams.available_permits() + status_waits.available_permits();
        free < WAITS_MAX + STREAMS_MAX + STATUS_WAITS_MAX
    }
}

pub(crate) fn remote_address<T>(request: &Request<T>) -> Option<SocketAddr> {
    Some(request.extensions().get::<ConnectionInfo>()?.address)
}

pub(crate) fn connection_slot<T>(request: &Request<T>) -> Option<Arc<ConnectionSlot>> {
    Some(Arc::clone(&request.extensions().get::<ConnectionInfo>()?.slot))
}

/// Returns whether the client has proven that it has the cluster secret.
pub(crate) fn has_cluster_secret<T>(request: &Request<T>) -> bool {
    request.extensions().get::<ConnectionInfo>().is_some_and(|connection| connection.tls_status.has_cluster_secret())
}

/// Acquires a permit for a queued acquire or a watch.
pub(crate) fn acquire_wait_permit<T>(request: &Request<T>) -> Result<CallPermit, CallError> {
    let limit_error =
        CallError::ConnectionFull { limit: "connection_waits_max", resource: "waits and watches", max: WAITS_MAX };
    acquire_permit(request, |permits| &permits.waits, limit_error)
}

/// Acquires a permit for a `Connect` stream.
pub(crate) fn acquire_stream_permit<T>(request: &Request<T>) -> Result<CallPermit, CallError> {
    let limit_error =
        CallError::ConnectionFull { limit: "connection_streams_max", resource: "streams", max: STREAMS_MAX };
    acquire_permit(request, |permits| &permits.streams, limit_error)
}

/// Acquires a permit for a waiting status call. Returns `None` if the limit is reached, in which case the call must
/// respond immediately.
pub(crate) fn try_acquire_status_wait_permit<T>(request: &Request<T>) -> Option<CallPermit> {
    let Some(connection) = request.extensions().get::<ConnectionInfo>() else { return Some(None) };
    Arc::clone(&connection.semaphores.status_waits).try_acquire_owned().ok().map(Some)
}

fn acquire_permit<T>(
    request: &Request<T>,
    semaphore_of: fn(&CallSemaphores) -> &Arc<Semaphore>,
    limit_error: CallError,
) -> Result<CallPermit, CallError> {
    let Some(connection) = request.extensions().get::<ConnectionInfo>() else { return Ok(None) };
    Arc::clone(semaphore_of(&connection.semaphores)).try_acquire_owned().map(Some).map_err(|_| limit_error)
}
