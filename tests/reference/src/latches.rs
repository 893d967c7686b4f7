//! Latches (M110, M111).

use std::collections::BTreeMap;

use leasehold_state_machine::{DeleteLatch, LatchView, Outcome, SetLatch};

use crate::Model;
use crate::rows::LockKey;
use crate::tokens::validate_lock_name;

const TTL_MS_MAX: u64 = 5 * 60_000;

#[derive(Debug, Clone, Default)]
pub(crate) struct Latches {
    by_name: BTreeMap<LockKey, Latch>,
    creation_order: BTreeMap<u64, LockKey>,
}

#[derive(Debug, Clone)]
struct Latch {
    /// The key in `creation_order`.
    sequence: u64,
    /// `None` if the latch was deleted.
    result: Option<i64>,
    /// Inclusive.
    deadline: u64,
}

impl Latches {
    pub(crate) fn remove_expired(&mut self, now: u64, budget: usize) {
        let oldest = self.creation_order.values().take(budget);
        for _ in 0..oldest.take_while(|key| self.by_name[*key].deadline < now).count() {
            self.remove_oldest();
        }
    }

    fn remove_oldest(&mut self) {
        let (_, key) = self.creation_order.pop_first().expect("a latch exists");
        self.by_name.remove(&key);
    }
}

impl Model {
    /// Returns a latch that has neither expired nor been deleted.
    #[must_use]
    pub fn latch_view(&self, namespace: &str, name: &str) -> Option<LatchView> {
        let latch = self.unexpired_latch(namespace, name)?;
        Some(LatchView { result: latch.result?, left_ms: latch.deadline - self.now })
    }

    pub(crate) fn is_latch_name_in_use(&self, namespace: &str, name: &str) -> bool {
        self.unexpired_latch(namespace, name).is_some()
    }

    fn unexpired_latch(&self, namespace: &str, name: &str) -> Option<&Latch> {
        self.latches.by_name.get(&(namespace.to_owned(), name.to_owned())).filter(|latch| latch.deadline >= self.now)
    }

    pub(crate) fn store_latch(&mut self, namespace: &str, set: &SetLatch) {
        let latches = &mut self.latches;
        let key = (namespace.to_owned(), set.name.clone());
        let sequence = latches.creation_order.last_key_value().map_or(0, |(last, _)| last + 1);
        let latch = Latch { sequence, result: Some(set.result), deadline: self.now + set.ttl_ms.min(TTL_MS_MAX) };
        latches.creation_order.insert(sequence, key.clone());
        if let Some(expired) = latches.by_name.insert(key, latch) {
            latches.creation_order.remove(&expired.sequence);
        }
        if latches.by_name.len() > self.bounds.latches_max {
            latches.remove_oldest();
        }
    }

    pub(crate) fn delete_latch(&mut self, delete: &DeleteLatch) -> Outcome {
        if let Some(rejection) = self.reject_invalid_fields(&validate_lock_name(&delete.namespace, &delete.name)) {
            return rejection;
        }
        if let Some(latch) = self.latches.by_name.get_mut(&(delete.namespace.clone(), delete.name.clone())) {
            latch.result = None;
        }
        Outcome::Done
    }
}
