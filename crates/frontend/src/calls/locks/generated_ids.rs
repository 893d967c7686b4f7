//! Generates request ids for clients that do not supply one.

use std::collections::BTreeSet;
use std::sync::Arc;

use leasehold_state_machine::RequestId;
use parking_lot::Mutex;

use crate::validate::id_ranges;

/// Generates request ids the way a client instance does: from a random client id and a counter. It also tracks which
/// counter values are still outstanding.
#[derive(Debug)]
pub(crate) struct RequestIdGenerator {
    client_id: u64,
    counters: Mutex<CounterState>,
}

#[derive(Debug, Default)]
struct CounterState {
    last_issued: u64,
    in_flight: BTreeSet<u64>,
}

/// A generated request id. It is outstanding until dropped, which happens after the response or the cancel.
#[derive(Debug)]
pub(crate) struct GeneratedId {
    generator: Arc<RequestIdGenerator>,
    counter: u64,
    lowest_unanswered: u64,
}

impl RequestIdGenerator {
    /// `random` distinguishes this process from earlier processes of the same node.
    pub(crate) fn new(node: u64, random: u32) -> Arc<Self> {
        Arc::new(Self { client_id: id_ranges::node_client_id(node, random), counters: Mutex::default() })
    }

    pub(super) fn client_id(&self) -> u64 {
        self.client_id
    }

    pub(crate) fn generate(self: &Arc<Self>) -> GeneratedId {
        let mut counters = self.counters.lock();
        counters.last_issued += 1;
        let counter = counters.last_issued;
        counters.in_flight.insert(counter);
        let lowest_unanswered = counters.in_flight.first().copied().unwrap_or(counter);
        GeneratedId { generator: Arc::clone(self), counter, lowest_unanswered }
    }
}

impl GeneratedId {
    pub(crate) fn id(&self) -> RequestId {
        RequestId { client: self.generator.client_id, counter: self.counter }
    }

    /// Returns the low-water mark: the lowest counter that was outstanding when this id was generated. The mark never
    /// decreases.
    pub(crate) fn lowest_unanswered(&self) -> u64 {
        self.lowest_unanswered
    }
}

impl Drop for GeneratedId {
    fn drop(&mut self) {
        let removed = self.generator.counters.lock().in_flight.remove(&self.counter);
        debug_assert!(removed, "an id is dropped once");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::validate::id_ranges::is_generated_by_node;

    #[test]
    fn low_water_mark_stays_at_oldest_outstanding_request() {
        let ids = RequestIdGenerator::new(9, 7);
        assert!(is_generated_by_node(ids.client_id(), 9) && !is_generated_by_node(ids.client_id(), 8));
        let first = ids.generate();
        let second = ids.generate();
        assert_eq!((first.id().counter, second.id().counter), (1, 2));
        assert_eq!(second.lowest_unanswered(), 1);
        drop(second);
        assert_eq!(ids.generate().lowest_unanswered(), 1);
        drop(first);
        let last = ids.generate();
        assert_eq!(last.lowest_unanswered(), last.id().counter);
    }
}
