//! Request ids: a random client id and a counter, plus the set of requests that are awaiting a response.

use std::collections::BTreeSet;

use leasehold_platform::random;
use leasehold_proto::v1;
use parking_lot::Mutex;
use rand::RngExt;

use crate::error::Error;

/// The maximum number of acquires that one client can have in flight.
pub const ACQUIRES_MAX: usize = 65_536;

/// Allocates request ids, and tracks which are still awaiting a response.
#[derive(Debug)]
pub(crate) struct RequestIdAllocator {
    client_id: u64,
    counters: Mutex<Counters>,
}

#[derive(Debug, Default)]
struct Counters {
    last_allocated: u64,
    pending: BTreeSet<u64>,
}

impl RequestIdAllocator {
    pub(crate) fn new() -> Self {
        // Zero would mean "no client id".
        Self { client_id: random::rng().random_range(1..=u64::MAX), counters: Mutex::default() }
    }

    /// Allocates the counter of a new request id. It counts as unanswered until [`RequestIdAllocator::mark_completed`]
    /// is called.
    pub(crate) fn allocate(&self) -> Result<u64, Error> {
        let mut counters = self.counters.lock();
        if counters.pending.len() >= ACQUIRES_MAX {
            return Err(Error::TooMany { limit: ACQUIRES_MAX });
        }
        counters.last_allocated += 1;
        let counter = counters.last_allocated;
        counters.pending.insert(counter);
        Ok(counter)
    }

    /// Records that the request will not be sent again: it has completed, or was cancelled or abandoned.
    pub(crate) fn mark_completed(&self, counter: u64) {
        self.counters.lock().pending.remove(&counter);
    }

    /// Returns the lowest unanswered counter, or 0 (which the cluster ignores) if there is none.
    pub(crate) fn lowest_unanswered(&self) -> u64 {
        self.counters.lock().pending.first().copied().unwrap_or(0)
    }

    pub(crate) fn request_id(&self, counter: u64) -> v1::RequestId {
        v1::RequestId { client: self.client_id, counter }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowest_unanswered_advances_only_past_answered_ids() {
        let request_ids = RequestIdAllocator::new();
        let [one, two, three] = [(); 3].map(|()| request_ids.allocate().unwrap());
        assert_eq!(request_ids.lowest_unanswered(), one);
        request_ids.mark_completed(two);
        assert_eq!(request_ids.lowest_unanswered(), one);
        request_ids.mark_completed(one);
        assert_eq!(request_ids.lowest_unanswered(), three);
        request_ids.mark_completed(three);
        assert_eq!(request_ids.lowest_unanswered(), 0);
        assert!(request_ids.allocate().unwrap() > three);
    }

    #[test]
    fn unanswered_requests_are_bounded() {
        let request_ids = RequestIdAllocator::new();
        for _ in 0..ACQUIRES_MAX {
            request_ids.allocate().unwrap();
        }
        assert_eq!(request_ids.allocate(), Err(Error::TooMany { limit: ACQUIRES_MAX }));
    }
}
