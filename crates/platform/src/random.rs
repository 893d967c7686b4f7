//! Randomness from the operating system, or from the simulation that runs on this thread.

use std::convert::Infallible;

use rand::{Rng, TryRng};

use crate::simulation::with_seeded_rng;

/// An RNG that uses the simulation's seeded generator if one is running on this thread, and the thread RNG otherwise.
#[derive(Debug, Clone, Copy, Default)]
pub struct PlatformRng(());

/// Returns the RNG for this thread.
#[must_use]
pub fn rng() -> PlatformRng {
    PlatformRng(())
}

impl TryRng for PlatformRng {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok(with_seeded_rng(Rng::next_u32).unwrap_or_else(|| rand::rng().next_u32()))
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(with_seeded_rng(Rng::next_u64).unwrap_or_else(|| rand::rng().next_u64()))
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        if with_seeded_rng(|random| random.fill_bytes(bytes)).is_none() {
            rand::rng().fill_bytes(bytes);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt;

    use super::*;
    use crate::simulation::{Simulation, is_running};

    #[test]
    fn rng_is_deterministic_only_during_simulation() {
        let draws = |seed| {
            let _simulation = Simulation::start(seed);
            (rng().random::<u64>(), rng().random_range(0..1_000_000))
        };
        assert_eq!(draws(7), draws(7));
        assert_ne!(draws(7), draws(8));
        assert!(!is_running());
        assert_ne!(rng().random::<u128>(), rng().random::<u128>());
    }
}
