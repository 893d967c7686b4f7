//! This client instance as the cluster knows it: a random id, a counter, and the requests without an answer.

use std::collections::BTreeSet;

use leasehold_platform::random;
use leasehold_proto::v1;
use parking_lot::Mutex;
use rand::Rng;

use crate::error::Error;

/// The maximum number of acquires that one client can have in flight.
pub const ACQUIRES_MAX: usize = 65_536;

/// Makes request ids, and remembers which have no answer yet.
#[derive(Debug)]
pub(crate) struct RequestIdAllocator {
    client_id: u64,
    counters: Mutex<Counters>,
}

#[derive(Debug, Default)]
struct Counters {
    last: u64,
    unanswered: BTreeSet<u64>,
}

impl RequestIdAllocator {
    pub(crate) fn new() -> Self {
        // Zero would mean that there is no instance.
        Self { client_id: random::rng().random_range(1..=u64::MAX), counters: Mutex::default() }
    }

    /// Returns a new request id. It counts as unanswered until [`RequestIdAllocator::answered`].
    pub(crate) fn allocate(&self) -> Result<u64, Error> {
        let mut counters = self.counters.lock();
        if counters.unanswered.len() >= ACQUIRES_MAX {
            return Err(Error::TooMany { limit: ACQUIRES_MAX });
        }
        counters.last += 1;
        let counter = counters.last;
        counters.unanswered.insert(counter);
        Ok(counter)
    }

    /// Notes that the request will not be sent again: its effect is known, cancelled or given up.
    pub(crate) fn mark_answered(&self, counter: u64) {
        self.counters.lock().unanswered.remove(&counter);
    }

    /// Returns the lowest counter without an answer. If there is none, it returns 0, which has no effect.
    pub(crate) fn lowest_unanswered(&self) -> u64 {
        self.counters.lock().unanswered.first().copied().unwrap_or(0)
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
        request_ids.mark_answered(two);
        assert_eq!(request_ids.lowest_unanswered(), one);
        request_ids.mark_answered(one);
        assert_eq!(request_ids.lowest_unanswered(), three);
        request_ids.mark_answered(three);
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
