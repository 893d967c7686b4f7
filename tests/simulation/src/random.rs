//! The generator behind the simulation's own choices.

use std::convert::Infallible;

use rand::rngs::ChaCha12Rng;
use rand::{SeedableRng, TryRng};

/// Unlike `StdRng`, it has a fixed algorithm, on which the seeds in the tests depend. It can also be cloned, so that a
/// host can start again from the same state.
pub(crate) struct SeededRng(ChaCha12Rng);

impl Clone for SeededRng {
    fn clone(&self) -> Self {
        Self(ChaCha12Rng::deserialize_state(&self.0.serialize_state()))
    }
}

impl SeedableRng for SeededRng {
    type Seed = [u8; 32];

    fn from_seed(seed: Self::Seed) -> Self {
        Self(ChaCha12Rng::from_seed(seed))
    }
}

impl TryRng for SeededRng {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        self.0.try_next_u32()
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        self.0.try_next_u64()
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        self.0.try_fill_bytes(bytes)
    }
}
