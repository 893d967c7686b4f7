//! Percentiles of measured durations, for reports.

use std::time::Duration;

use serde_json::json;

/// Sorted samples, in milliseconds.
#[derive(Debug, Clone, Default)]
pub struct Percentiles(Vec<f64>);

impl Percentiles {
    /// Creates the distribution from durations in any order.
    #[must_use]
    pub fn new(mut durations: Vec<Duration>) -> Self {
        durations.sort_unstable();
        Self(durations.into_iter().map(|duration| duration.as_secs_f64() * 1e3).collect())
    }

    /// Returns the given percentile (50 is the median, 100 the maximum), or NaN if there are no samples.
    #[must_use]
    pub fn percentile_ms(&self, percent: usize) -> f64 {
        let last = self.0.len().saturating_sub(1);
        self.0.get(last * percent / 100).copied().unwrap_or(f64::NAN)
    }

    /// Returns the number of samples.
    #[must_use]
    pub fn count(&self) -> usize {
        self.0.len()
    }

    #[must_use]
    pub fn to_json(&self) -> serde_json::Value {
        json!({"p50_ms": self.percentile_ms(50), "p99_ms": self.percentile_ms(99), "max_ms": self.percentile_ms(100), "samples": self.count()})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_computed_from_sorted_samples() {
        let percentiles = Percentiles::new((1..=101).rev().map(Duration::from_millis).collect());
        assert_eq!(
            (
                percentiles.percentile_ms(0),
                percentiles.percentile_ms(50),
                percentiles.percentile_ms(99),
                percentiles.percentile_ms(100)
            ),
            (1.0, 51.0, 100.0, 101.0)
        );
        assert!(Percentiles::default().percentile_ms(50).is_nan(), "no samples");
    }
}
