//! A registry of calls that wait for this node to apply an event. Calls are notified in key order, which keeps
//! simulations deterministic.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use leasehold_state_machine::Event;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::error::{CallError, CallResult};

/// Each call waits under a key `K` for one message `T`.
#[derive(Debug)]
pub(crate) struct CallRegistry<K, T> {
    pub(super) table: Mutex<RegistryTable<K, T>>,
}

#[derive(Debug)]
pub(super) struct RegistryTable<K, T> {
    /// Keyed by the call's key and a unique id.
    pub(super) calls: BTreeMap<(K, u64), oneshot::Sender<T>>,
    capacity: usize,
    last_id: u64,
    is_closed: bool,
}

/// A registration that lasts until the call is notified or this value is dropped.
#[derive(Debug)]
pub(crate) struct RegisteredCall<K: Ord, T> {
    registry: Arc<CallRegistry<K, T>>,
    key: (K, u64),
    pub(super) receiver: oneshot::Receiver<T>,
}

impl<K: Copy + Ord, T: Clone> CallRegistry<K, T> {
    /// Creates a registry that holds at most `capacity` calls.
    pub(crate) fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self {
            table: Mutex::new(RegistryTable { calls: BTreeMap::new(), capacity, last_id: 0, is_closed: false }),
        })
    }

    /// Registers a call. `before_insert` runs under the lock, and may reject the call or remove others.
    pub(super) fn insert(
        self: &Arc<Self>,
        key: K,
        before_insert: impl FnOnce(&mut RegistryTable<K, T>) -> CallResult<()>,
    ) -> CallResult<RegisteredCall<K, T>> {
        let mut table = self.table.lock();
        if table.is_closed {
            return Err(CallError::Stopping);
        }
        before_insert(&mut table)?;
        if table.calls.len() >= table.capacity {
            return Err(CallError::LimitReached { limit: "waits_max", max: table.capacity });
        }
        table.last_id += 1;
        let (key, (sender, receiver)) = ((key, table.last_id), oneshot::channel());
        table.calls.insert(key, sender);
        Ok(RegisteredCall { registry: Arc::clone(self), key, receiver })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.table.lock().calls.is_empty()
    }

    pub(crate) fn contains(&self, key: K) -> bool {
        self.table.lock().first_key_in(key..=key).is_some()
    }

    /// Calls `handle` for each event of an entry. Does nothing if no calls are registered.
    pub(super) fn for_each_event(&self, events: &[Event], handle: impl Fn(&mut RegistryTable<K, T>, &Event)) {
        if events.is_empty() {
            return;
        }
        let mut table = self.table.lock();
        if !table.calls.is_empty() {
            events.iter().for_each(|event| handle(&mut table, event));
        }
    }

    pub(crate) fn notify_all(&self, message: &T) {
        self.notify_if(|_| true, message);
    }

    /// Notifies and removes the calls whose key matches.
    pub(super) fn notify_if(&self, matches: impl Fn(K) -> bool, message: &T) {
        let mut table = self.table.lock();
        let (calls, others) = std::mem::take(&mut table.calls).into_iter().partition(|((key, _), _)| matches(*key));
        table.calls = others;
        drop(table);
        for sender in calls.into_values() {
            // The call may have just ended.
            let _ignored = sender.send(message.clone());
        }
    }

    /// Notifies all calls, and rejects further registrations.
    pub(crate) fn close(&self, message: &T) {
        self.table.lock().is_closed = true;
        self.notify_all(message);
    }
}

impl<K: Copy + Ord, T> RegistryTable<K, T> {
    /// Returns the first key in the range that has a registered call.
    pub(super) fn first_key_in(&self, keys: RangeInclusive<K>) -> Option<K> {
        self.calls.range((*keys.start(), 0)..=(*keys.end(), u64::MAX)).next().map(|((key, _), _)| *key)
    }

    /// Notifies and removes all calls registered under `key`.
    pub(super) fn notify(&mut self, key: K, message: impl Fn() -> T) {
        while let Some((&call, _)) = self.calls.range((key, 0)..=(key, u64::MAX)).next() {
            let _ignored = self.calls.remove(&call).map(|sender| sender.send(message()));
        }
    }
}

impl<K: Ord, T> Drop for RegisteredCall<K, T> {
    fn drop(&mut self) {
        self.registry.table.lock().calls.remove(&self.key);
    }
}
