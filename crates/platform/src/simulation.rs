//! The simulation that runs on the current thread, if there is one.

use std::cell::RefCell;

use rand::SeedableRng;
use rand::rngs::StdRng;

thread_local! {
    static SEEDED_RNG: RefCell<Option<StdRng>> = const { RefCell::new(None) };
}

/// The simulation of this thread. It ends when this is dropped.
#[derive(Debug)]
#[must_use = "the simulation ends when this guard is dropped"]
pub struct Simulation(());

impl Simulation {
    /// Begins a simulation. From here on, this thread draws its randomness from `seed`, and runs blocking work in line,
    /// so that nothing happens beside it.
    ///
    /// # Panics
    /// If this thread runs a simulation already.
    pub fn start(seed: u64) -> Self {
        SEEDED_RNG.with_borrow_mut(|running| {
            assert!(running.is_none(), "one simulation at a time on a thread");
            *running = Some(StdRng::seed_from_u64(seed));
        });
        Self(())
    }
}

impl Drop for Simulation {
    fn drop(&mut self) {
        SEEDED_RNG.with_borrow_mut(|running| *running = None);
    }
}

/// Returns whether this thread runs a simulation.
#[must_use]
pub fn is_running() -> bool {
    SEEDED_RNG.with_borrow(Option::is_some)
}

/// Draws from the simulation of this thread, or returns `None` if there is none.
pub(crate) fn with_seeded_rng<T>(draw: impl FnOnce(&mut StdRng) -> T) -> Option<T> {
    SEEDED_RNG.with_borrow_mut(|running| running.as_mut().map(draw))
}
