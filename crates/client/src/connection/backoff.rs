//! Exponential backoff with jitter.

use std::time::Duration;

use leasehold_platform::random;
use rand::RngExt;

const DELAY_MIN: Duration = Duration::from_millis(20);
const DELAY_MAX: Duration = Duration::from_secs(1);

/// A delay that doubles from 20 ms to 1 s, with jitter between half the delay and the full delay.
#[derive(Debug)]
pub(crate) struct Backoff {
    base_delay: Duration,
}

impl Backoff {
    pub(crate) fn new() -> Self {
        Self { base_delay: DELAY_MIN }
    }

    pub(crate) fn reset(&mut self) {
        self.base_delay = DELAY_MIN;
    }

    pub(crate) fn next_delay(&mut self) -> Duration {
        let delay = self.base_delay;
        self.base_delay = (delay * 2).min(DELAY_MAX);
        jitter(delay)
    }
}

/// Returns a random duration between half of `delay` and `delay`.
pub(crate) fn jitter(delay: Duration) -> Duration {
    delay.mul_f64(random::rng().random_range(0.5..=1.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_grows_to_max_and_resets() {
        let mut backoff = Backoff::new();
        for _ in 0..20 {
            assert!(backoff.next_delay() <= DELAY_MAX);
        }
        assert!(backoff.next_delay() >= DELAY_MAX / 2);
        backoff.reset();
        assert!(backoff.next_delay() <= DELAY_MIN);
    }
}
