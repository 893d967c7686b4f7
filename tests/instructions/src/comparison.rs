//! Compares instruction counts with their baselines.

use crate::UPDATE_COMMAND;

/// The result of comparing one benchmark with its baseline.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Verdict {
    /// The count is within the tolerance.
    WithinTolerance,
    /// The count exceeds the baseline by more than the tolerance. This fails the run.
    Slower {
        /// Percent above the baseline.
        percent: f64,
    },
    /// The count is below the baseline by more than the tolerance. The baseline should be lowered, or a later
    /// regression would go unnoticed.
    Faster {
        /// Percent below the baseline.
        percent: f64,
    },
    /// The baselines file has no entry for this benchmark. This fails the run.
    NoBaseline,
}

impl Verdict {
    /// Returns whether this verdict fails the run.
    #[must_use]
    pub fn is_failure(&self) -> bool {
        matches!(self, Self::Slower { .. } | Self::NoBaseline)
    }

    /// Returns a message that explains what to do, or `None` if no action is needed.
    #[must_use]
    pub fn message(&self, name: &str, baseline: Option<f64>, measured: f64, tolerance_percent: f64) -> Option<String> {
        let baseline = baseline.unwrap_or_default();
        match self {
            Self::WithinTolerance => None,
            Self::Slower { percent } => Some(format!(
                "FAILED {name}: {measured:.1} instructions per operation were counted, the baseline is {baseline:.1}: {percent:.1} % more, \
                 and the tolerance is {tolerance_percent} %.\n    If that is the price of something, say so in the commit, and renew: {UPDATE_COMMAND} {name}"
            )),
            Self::Faster { percent } => Some(format!(
                "LOWER THE BASELINE of {name}: {measured:.1} instructions per operation were counted, the baseline is {baseline:.1}: \
                 {percent:.1} % less, and the tolerance is {tolerance_percent} %.\n    Keep what was won: {UPDATE_COMMAND} {name}"
            )),
            Self::NoBaseline => Some(format!(
                "FAILED {name}: it has no baseline; {measured:.1} instructions per operation were counted.\n    Give it one: {UPDATE_COMMAND} {name}"
            )),
        }
    }
}

/// Compares a count, in instructions per operation, with its baseline.
#[must_use]
pub fn compare_to_baseline(baseline: Option<f64>, measured: f64, tolerance_percent: f64) -> Verdict {
    let Some(baseline) = baseline else { return Verdict::NoBaseline };
    let percent = (measured / baseline - 1.0) * 100.0;
    if percent > tolerance_percent {
        Verdict::Slower { percent }
    } else if percent < -tolerance_percent {
        Verdict::Faster { percent: -percent }
    } else {
        Verdict::WithinTolerance
    }
}

/// Returns the range of `counts` as a percentage of their minimum, or 0 if there are none.
#[must_use]
pub fn spread_percent(counts: &[f64]) -> f64 {
    let min = counts.iter().copied().fold(f64::INFINITY, f64::min);
    let max = counts.iter().copied().fold(0.0, f64::max);
    if counts.is_empty() { 0.0 } else { (max / min - 1.0) * 100.0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn count_within_tolerance_passes_without_message() {
        for measured in [97.1, 100.0, 102.9] {
            let verdict = compare_to_baseline(Some(100.0), measured, 3.0);
            assert_eq!(verdict, Verdict::WithinTolerance, "{measured}");
            assert!(!verdict.is_failure() && verdict.message("a", Some(100.0), measured, 3.0).is_none());
        }
    }

    #[test]
    fn regression_fails_with_detailed_message() {
        let verdict = compare_to_baseline(Some(100.0), 103.1, 3.0);
        assert!(verdict.is_failure());
        let message = verdict.message("apply/locks", Some(100.0), 103.1, 3.0).unwrap();
        for part in ["FAILED", "apply/locks", "103.1", "100.0", "3.1 % more", "tolerance is 3 %", UPDATE_COMMAND] {
            assert!(message.contains(part), "{part} missing from: {message}");
        }
    }

    #[test]
    fn improvement_passes_and_suggests_lower_baseline() {
        let verdict = compare_to_baseline(Some(100.0), 90.0, 3.0);
        assert!(!verdict.is_failure());
        let message = verdict.message("apply/locks", Some(100.0), 90.0, 3.0).unwrap();
        for part in ["LOWER", "90.0", "100.0", "10.0 % less", UPDATE_COMMAND] {
            assert!(message.contains(part), "{part} missing from: {message}");
        }
    }

    #[test]
    fn benchmark_without_baseline_fails() {
        let verdict = compare_to_baseline(None, 90.0, 3.0);
        assert!(verdict.is_failure() && verdict.message("new", None, 90.0, 3.0).unwrap().contains("no baseline"));
    }

    #[test]
    fn spread_is_range_as_percent_of_minimum() {
        assert_eq!(spread_percent(&[]), 0.0);
        assert_eq!(spread_percent(&[50.0]), 0.0);
        assert!((spread_percent(&[50.0, 51.0, 50.5]) - 2.0).abs() < 1e-9);
    }
}
