//! How many calls may be open on one gRPC connection.
//!
//! HTTP/2 bounds the open calls of a connection, and its client holds the next one back. So calls that last have lower
//! bounds of their own. The renewal of a lock then never stands behind calls that wait for that lock.

use std::net::SocketAddr;
use std::sync::Arc;

use leasehold_platform::net::TlsStatus;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Request;

use super::gate::OpenCallCounter;
use super::slots::ConnectionSlot;
use crate::error::CallError;

/// Queued acquires and watches on one connection, outside `Connect` streams.
const WAITS_MAX: usize = 1_024;
/// `Connect` streams on one connection. Each carries thousands of waits and watches.
const STREAMS_MAX: usize = 1_024;
/// Calls for the status of the cluster that wait for a node to move. Each client has one.
const STATUS_WAITS_MAX: usize = STREAMS_MAX;
/// Short calls that fit beside as many waits and streams as there may be.
const SHORT_CALLS_MIN: usize = 1_024;
/// Open calls of all sorts.
pub(crate) const CALLS_MAX: u32 = (WAITS_MAX + STREAMS_MAX + STATUS_WAITS_MAX + SHORT_CALLS_MIN) as u32;
/// A request of a gRPC client may have so many bytes. Answers may be longer.
pub(crate) const REQUEST_BYTES_MAX: usize = 1 << 20;

/// The connection that a request came on. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct ConnectionInfo {
    address: Option<SocketAddr>,
    pub(super) encrypted: TlsStatus,
    pub(super) slot: Arc<ConnectionSlot>,
    pub(super) open_calls: OpenCallCounter,
    permits: Arc<CallSemaphores>,
}

#[derive(Debug)]
struct CallSemaphores {
    waits: Arc<Semaphore>,
    streams: Arc<Semaphore>,
    status_waits: Arc<Semaphore>,
}

/// What a call that lasts holds until it ends. None: the request did not come over a connection.
pub(crate) type CallPermit = Option<OwnedSemaphorePermit>;

impl ConnectionInfo {
    pub(crate) fn new(address: Option<SocketAddr>, encrypted: TlsStatus, slot: Arc<ConnectionSlot>) -> Self {
        let permits = |max| Arc::new(Semaphore::new(max));
        let permits = CallSemaphores {
            waits: permits(WAITS_MAX),
            streams: permits(STREAMS_MAX),
            status_waits: permits(STATUS_WAITS_MAX),
        };
        Self { address, encrypted, slot, open_calls: OpenCallCounter::default(), permits: Arc::new(permits) }
    }
}

/// Where a request came from.
pub(crate) fn remote_address<T>(request: &Request<T>) -> Option<SocketAddr> {
    request.extensions().get::<ConnectionInfo>()?.address
}

/// The slot of the connection that a request came on.
pub(crate) fn connection_slot<T>(request: &Request<T>) -> Option<Arc<ConnectionSlot>> {
    Some(Arc::clone(&request.extensions().get::<ConnectionInfo>()?.slot))
}

/// Whether the client of a request has proved that it has the secret of the cluster.
pub(crate) fn has_proven_secret<T>(request: &Request<T>) -> bool {
    request.extensions().get::<ConnectionInfo>().is_some_and(|connection| connection.encrypted.has_cluster_secret())
}

/// Lets a call wait or watch.
pub(crate) fn acquire_wait_permit<T>(request: &Request<T>) -> Result<CallPermit, CallError> {
    let limit_error =
        CallError::ConnectionFull { limit: "connection_waits_max", resource: "waits and watches", max: WAITS_MAX };
    acquire_permit(request, |permits| &permits.waits, limit_error)
}

/// Lets a stream of operations be opened.
pub(crate) fn acquire_stream_permit<T>(request: &Request<T>) -> Result<CallPermit, CallError> {
    let limit_error =
        CallError::ConnectionFull { limit: "connection_streams_max", resource: "streams", max: STREAMS_MAX };
    acquire_permit(request, |permits| &permits.streams, limit_error)
}

/// Lets a call for the status of the cluster wait, if there is room. Otherwise it is answered at once.
pub(crate) fn try_acquire_status_wait_permit<T>(request: &Request<T>) -> Option<CallPermit> {
    let Some(connection) = request.extensions().get::<ConnectionInfo>() else { return Some(None) };
    Arc::clone(&connection.permits.status_waits).try_acquire_owned().ok().map(Some)
}

fn acquire_permit<T>(
    request: &Request<T>,
    semaphore_of: fn(&CallSemaphores) -> &Arc<Semaphore>,
    limit_error: CallError,
) -> Result<CallPermit, CallError> {
    let Some(connection) = request.extensions().get::<ConnectionInfo>() else { return Ok(None) };
    Arc::clone(semaphore_of(&connection.permits)).try_acquire_owned().map(Some).map_err(|_| limit_error)
}
