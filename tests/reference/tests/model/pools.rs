//! Generates stored limits, requests with priorities, and cancellations of waits.

use leasehold_reference::Model;
use leasehold_state_machine::{CancelWaits, ChangeSetting, Operation, RequestId, Setting, StoredLimit};
use proptest::prelude::*;
use proptest::sample::Index;

use crate::steps::{AcquireSpec, LOCK_NAMES, ModeSpec, NAMESPACES, Step};
use crate::strategies::acquire_strategy;

#[derive(Debug, Clone)]
pub struct CancelWaitsSpec {
    name: usize,
    /// The lock in whose queue each request is chosen, and the choice.
    waiters: Vec<(usize, Index)>,
}

impl CancelWaitsSpec {
    pub fn resolve(&self, model: &Model) -> Operation {
        let request = |(name, index): &(usize, Index)| {
            let queue = model.lock_view(NAMESPACES[0], LOCK_NAMES[*name]).unwrap_or_default().waiters;
            // Without a waiter, the request is granted, has ended or is unknown.
            let other = RequestId { client: 0, counter: index.index(8) as u64 };
            if queue.is_empty() { other } else { index.get(&queue).request }
        };
        let (namespace, name) = (NAMESPACES[0].into(), LOCK_NAMES[self.name].into());
        Operation::CancelWaits(CancelWaits { namespace, name, requests: self.waiters.iter().map(request).collect() })
    }
}

pub fn cancel_waits_step() -> impl Strategy<Value = Step> {
    let waiters = prop::collection::vec((prop::option::weighted(0.1, 0..LOCK_NAMES.len()), any::<Index>()), 0..3);
    (0..LOCK_NAMES.len(), waiters).prop_map(|(name, waiters)| {
        let waiters = waiters.into_iter().map(|(other, index)| (other.unwrap_or(name), index)).collect();
        Step::CancelWaits(CancelWaitsSpec { name, waiters })
    })
}

/// Sets or removes the limit of one of the first two locks.
pub fn stored_limit_step() -> impl Strategy<Value = Step> {
    let excluded = prop_oneof![3 => Just([].into()), 2 => prop::collection::btree_set(0..3u32, 1..3)];
    (0..2usize, 0..6u32, excluded, prop::bool::weighted(0.8)).prop_map(|(name, slot_count, excluded, is_set)| {
        let (namespace, name) = (NAMESPACES[0].into(), LOCK_NAMES[name].into());
        let setting = Setting::Semaphore { namespace, name, limit: StoredLimit { slot_count, excluded } };
        Step::ChangeSetting(if is_set { ChangeSetting::Set(setting) } else { ChangeSetting::Remove(setting) })
    })
}

pub fn priority_strategy() -> impl Strategy<Value = i32> + Clone {
    prop_oneof![2 => Just(0), 3 => -1..3]
}

/// Generates changes of two pools, and requests that compete for them and for a third lock.
pub fn pool_step() -> impl Strategy<Value = Step> {
    let permits =
        || (1..=3u32, prop_oneof![5 => Just(3u32), 1 => Just(4)]).prop_map(|(n, limit)| ModeSpec::Permits(n, limit));
    let other = || prop_oneof![Just(ModeSpec::Exclusive), Just(ModeSpec::Shared)];
    let locks = prop_oneof![
        3 => (0..2usize, permits()).prop_map(|lock| vec![lock]),
        2 => (0..2usize, permits(), other()).prop_map(|(name, permits, other)| vec![(name, permits), (2, other)]),
        1 => (permits(), permits()).prop_map(|(first, second)| vec![(0, first), (1, second)]),
        2 => (0..3usize, other()).prop_map(|lock| vec![lock]),
    ];
    let acquire = (acquire_strategy(), locks, priority_strategy())
        .prop_map(|(acquire, locks, priority)| Step::Acquire(AcquireSpec { locks, priority, ..acquire }));
    prop_oneof![8 => acquire, 3 => stored_limit_step(), 1 => cancel_waits_step()]
}
