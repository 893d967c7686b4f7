//! Request ids for callers that bring none.

use std::collections::BTreeSet;
use std::sync::Arc;

use leasehold_state_machine::RequestId;
use parking_lot::Mutex;

use crate::validate::id_ranges;

/// Generates ids. The node acts as a client instance: it has a random id, a counter, and counters that are unanswered.
#[derive(Debug)]
pub(crate) struct RequestIds {
    client: u64,
    counters: Mutex<Counters>,
}

#[derive(Debug, Default)]
struct Counters {
    last: u64,
    unanswered: BTreeSet<u64>,
}

/// A generated id. It counts as unanswered until this is dropped: after the answer, or after the cancel.
#[derive(Debug)]
pub(crate) struct GeneratedId {
    ids: Arc<RequestIds>,
    counter: u64,
    lowest_unanswered: u64,
}

impl RequestIds {
    /// `random` tells this process of the node from earlier ones.
    pub(crate) fn new(node: u64, random: u32) -> Arc<Self> {
        Arc::new(Self { client: id_ranges::of_node(node, random), counters: Mutex::default() })
    }

    pub(super) fn client(&self) -> u64 {
        self.client
    }

    pub(crate) fn generate(self: &Arc<Self>) -> GeneratedId {
        let mut counters = self.counters.lock();
        counters.last += 1;
        let counter = counters.last;
        counters.unanswered.insert(counter);
        let lowest_unanswered = counters.unanswered.first().copied().unwrap_or(counter);
        GeneratedId { ids: Arc::clone(self), counter, lowest_unanswered }
    }
}

impl GeneratedId {
    pub(crate) fn id(&self) -> RequestId {
        RequestId { client: self.ids.client, counter: self.counter }
    }

    /// As it was when this id was generated. It only grows.
    pub(crate) fn lowest_unanswered(&self) -> u64 {
        self.lowest_unanswered
    }
}

impl Drop for GeneratedId {
    fn drop(&mut self) {
        let known = self.ids.counters.lock().unanswered.remove(&self.counter);
        debug_assert!(known, "an id is dropped once");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::validate::id_ranges::is_of_node;

    #[test]
    fn the_lowest_unanswered_counter_waits_for_the_oldest_request() {
        let ids = RequestIds::new(9, 7);
        assert!(is_of_node(ids.client(), 9) && !is_of_node(ids.client(), 8));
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
