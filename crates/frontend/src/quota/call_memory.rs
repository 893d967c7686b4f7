//! Divides the node's memory limit between connections and calls in flight.
//!
//! Connections may use half of the limit.
//!
//! Calls may use the other half, and those that wait three quarters of that half. Waiters therefore always leave
//! room for the calls that do not wait. Renewals and releases are counted, but never rejected.
//!
//! Each call counts with a fixed size. The memory of the process would show a burst of calls too late, and would not
//! drop when they end.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::error::{CallError, CallResult};
use crate::metrics::Api;

/// The growth of a node with each waiting gRPC call, including its entry in the queue.
const CALL_BYTES: u64 = 20 << 10;
/// The same for an HTTP/1.1 request, which also has a connection to itself.
const HTTP_WAIT_BYTES: u64 = 48 << 10;
/// The same for a wait on a `Connect` stream or a WebSocket.
const STREAM_WAIT_BYTES: u64 = 8 << 10;
/// The growth of a node with each idle connection, including its TLS session.
const CONNECTION_BYTES: u64 = 32 << 10;
/// What calls may use under any limit. Connections may use as much again.
const BUDGET_BYTES_MIN: u64 = 32 << 20;

/// Returns how many connections a node with this memory limit admits.
pub(crate) fn connections_max(limit_bytes: u64) -> usize {
    usize::try_from(budget_bytes(limit_bytes) / CONNECTION_BYTES).unwrap_or(usize::MAX)
}

fn budget_bytes(limit_bytes: u64) -> u64 {
    BUDGET_BYTES_MIN.max(limit_bytes / 2)
}

#[derive(Debug)]
pub(crate) struct CallMemory {
    limit_mib: u64,
    budget_bytes: u64,
    /// Includes `wait_bytes`.
    total_bytes: Arc<AtomicU64>,
    wait_bytes: Arc<AtomicU64>,
}

/// What happens to a call that gets no memory for its wait.
#[derive(Debug, Clone, Copy)]
pub(crate) enum WaitNeed {
    /// It fails, as a waiter for a busy lock does.
    Required,
    /// It responds at once, as a holder's long poll does. Such waits leave a third of the room to the others.
    Optional,
}

/// Bytes that count until this is dropped.
#[derive(Debug)]
pub(crate) struct CountedBytes {
    counter: Arc<AtomicU64>,
    bytes: u64,
}

impl CallMemory {
    pub(crate) fn new(limit_bytes: u64) -> Self {
        let (total_bytes, wait_bytes) = Default::default();
        Self { limit_mib: limit_bytes >> 20, budget_bytes: budget_bytes(limit_bytes), total_bytes, wait_bytes }
    }

    /// Counts a gRPC or HTTP request.
    pub(crate) fn count_call(&self) -> CountedBytes {
        CountedBytes::add(&self.total_bytes, CALL_BYTES)
    }

    /// Returns an error if a new acquire must not stay in flight. A stream or a Redis connection is limited by not
    /// being read instead.
    pub(crate) fn check_new_acquire(&self, api: Api) -> CallResult<()> {
        if is_counted_as_call(api) && self.total_bytes.load(Ordering::Relaxed) > self.budget_bytes {
            return Err(CallError::TooManyCalls { max_mib: self.limit_mib });
        }
        Ok(())
    }

    pub(crate) fn try_reserve_wait(&self, api: Api, need: WaitNeed) -> CallResult<[CountedBytes; 2]> {
        let bytes = match api {
            Api::Grpc | Api::DaprGrpc => CALL_BYTES,
            Api::Http | Api::DaprHttp => HTTP_WAIT_BYTES,
            Api::Connect | Api::WebSocket | Api::Redis => STREAM_WAIT_BYTES,
        };
        let bytes_max = match need {
            WaitNeed::Required => self.budget_bytes / 4 * 3,
            WaitNeed::Optional => self.budget_bytes / 2,
        };
        let wait = CountedBytes::add(&self.wait_bytes, bytes);
        if self.wait_bytes.load(Ordering::Relaxed) > bytes_max {
            return Err(CallError::NoMemoryToWait { max_mib: self.limit_mib });
        }
        let uncounted = if is_counted_as_call(api) { bytes - CALL_BYTES } else { bytes };
        Ok([wait, CountedBytes::add(&self.total_bytes, uncounted)])
    }
}

fn is_counted_as_call(api: Api) -> bool {
    match api {
        Api::Grpc | Api::DaprGrpc | Api::Http | Api::DaprHttp => true,
        Api::Connect | Api::WebSocket | Api::Redis => false,
    }
}

impl CountedBytes {
    fn add(counter: &Arc<AtomicU64>, bytes: u64) -> Self {
        counter.fetch_add(bytes, Ordering::Relaxed);
        Self { counter: Arc::clone(counter), bytes }
    }
}

impl Drop for CountedBytes {
    fn drop(&mut self) {
        self.counter.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_admitted_connection_has_memory_for_a_long_poll() {
        // The default limits of nodes with 1 GiB and 2 GiB.
        for (limit_mib, expected) in [(614, 9_824), (1_228, 19_648)] {
            assert_eq!(connections_max(limit_mib << 20), expected);
            let memory = CallMemory::new(limit_mib << 20);
            let polls = (0..expected).map(|_| memory.try_reserve_wait(Api::WebSocket, WaitNeed::Optional));
            assert!(polls.collect::<CallResult<Vec<_>>>().is_ok(), "{limit_mib} MiB");
        }
    }

    #[test]
    fn long_polls_of_holders_leave_room_for_waiters_and_those_for_other_calls() {
        let memory = CallMemory::new(640 << 20);
        let fill = |need| {
            let wait = || Some((memory.count_call(), memory.try_reserve_wait(Api::Grpc, need).ok()?));
            std::iter::from_fn(wait).collect::<Vec<_>>()
        };
        let waits = [WaitNeed::Optional, WaitNeed::Required].map(fill);
        let call = || {
            let counted = memory.count_call();
            memory.check_new_acquire(Api::Grpc).is_ok().then_some(counted)
        };
        let others: Vec<_> = std::iter::from_fn(call).collect();
        assert_eq!((waits.each_ref().map(Vec::len), others.len()), ([8_192, 4_096], 4_096));
    }
}
