//! Data shared during the search of one scenario: the scenario, its coverage, and a cache of machine states.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use super::coverage::Coverage;
use super::machine_state::MachineState;
use super::scenario::Scenario;

const SHARD_COUNT: usize = 64;

#[derive(Debug)]
pub(super) struct Context {
    pub(super) scenario: Scenario,
    pub(super) coverage: Coverage,
    /// Weak references to the machine states in use, keyed by exact hash.
    state_cache: [Mutex<CacheShard>; SHARD_COUNT],
}

#[derive(Debug, Default)]
struct CacheShard {
    states: HashMap<u128, Weak<MachineState>>,
    purge_threshold: usize,
}

impl Context {
    pub(super) fn new(scenario: Scenario) -> Self {
        Self { scenario, coverage: Coverage::default(), state_cache: std::array::from_fn(|_| Mutex::default()) }
    }

    /// Returns a shared instance of this machine state. Many model states differ only in their clients, so sharing lets
    /// the effect of an entry be computed once.
    pub(super) fn intern(&self, machine_state: MachineState) -> Arc<MachineState> {
        let mut shard = lock_ignoring_poison(&self.state_cache[machine_state.exact_hash as usize % SHARD_COUNT]);
        if let Some(existing) = shard.states.get(&machine_state.exact_hash).and_then(Weak::upgrade) {
            return existing;
        }
        if shard.states.len() >= shard.purge_threshold {
            shard.states.retain(|_, machine_state| machine_state.strong_count() > 0);
            shard.purge_threshold = 1024.max(2 * shard.states.len());
        }
        let machine_state = Arc::new(machine_state);
        shard.states.insert(machine_state.exact_hash, Arc::downgrade(&machine_state));
        machine_state
    }
}

/// Ignoring poison is safe because a panic cannot leave these maps inconsistent.
pub(super) fn lock_ignoring_poison<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
