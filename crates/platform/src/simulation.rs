//! Tracks whether a simulation is running on the current thread.

use std::cell::RefCell;
use std::collections::BTreeSet;

use rand::SeedableRng;
use rand::rngs::StdRng;

thread_local! {
    static SEEDED_RNG: RefCell<Option<StdRng>> = const { RefCell::new(None) };
    static NODES_WITHOUT_MEMORY: RefCell<BTreeSet<u64>> = const { RefCell::new(BTreeSet::new()) };
}

/// A guard that ends this thread's simulation when dropped.
#[derive(Debug)]
#[must_use = "the simulation ends when this guard is dropped"]
pub struct Simulation(());

impl Simulation {
    /// Starts a simulation. The thread then derives all randomness from `seed` and runs blocking work inline, so that
    /// nothing runs in parallel with it.
    ///
    /// # Panics
    /// If a simulation is already running on this thread.
    pub fn start(seed: u64) -> Self {
        SEEDED_RNG.with_borrow_mut(|running| {
            assert!(running.is_none(), "one simulation per thread");
            *running = Some(StdRng::seed_from_u64(seed));
        });
        Self(())
    }
}

impl Drop for Simulation {
    fn drop(&mut self) {
        SEEDED_RNG.with_borrow_mut(|running| *running = None);
        set_nodes_without_memory(BTreeSet::new());
    }
}

/// Returns whether a simulation is running on this thread.
#[must_use]
pub fn is_running() -> bool {
    SEEDED_RNG.with_borrow(Option::is_some)
}

/// Puts these nodes at their memory limit. Simulated nodes share one process, so they cannot measure their own usage.
pub fn set_nodes_without_memory(nodes: BTreeSet<u64>) {
    NODES_WITHOUT_MEMORY.set(nodes);
}

/// Returns whether the node is at its memory limit, or `None` if no simulation is running on this thread.
#[must_use]
pub fn lacks_memory(node: u64) -> Option<bool> {
    is_running().then(|| NODES_WITHOUT_MEMORY.with_borrow(|nodes| nodes.contains(&node)))
}

/// Calls `draw` with the simulation's RNG. Returns `None` if no simulation is running on this thread.
pub(crate) fn with_seeded_rng<T>(draw: impl FnOnce(&mut StdRng) -> T) -> Option<T> {
    SEEDED_RNG.with_borrow_mut(|running| running.as_mut().map(draw))
}
