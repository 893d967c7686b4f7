//! Per-round throughput ratios and their spread.

use serde::Serialize;

use crate::load::report::round_to_thousandths;

/// Median and range of a set of samples.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub(super) struct MedianRange {
    pub(super) median: f64,
    pub(super) min: f64,
    pub(super) max: f64,
}

impl MedianRange {
    /// Returns `None` if there are no samples. For an even count, the median is the mean of the middle two.
    pub(super) fn from_samples(numbers: impl IntoIterator<Item = f64>) -> Option<Self> {
        let mut numbers: Vec<f64> = numbers.into_iter().collect();
        numbers.sort_by(f64::total_cmp);
        let (min, max) = (*numbers.first()?, *numbers.last()?);
        let median = f64::midpoint(numbers[(numbers.len() - 1) / 2], numbers[numbers.len() / 2]);
        let [median, min, max] = [median, min, max].map(round_to_thousandths);
        Some(Self { median, min, max })
    }
}

/// Returns the spread of `ours / theirs` across rounds. Skips rounds in which the other system completed no operations.
pub(super) fn per_round_ratios(ours: &[f64], theirs: &[f64]) -> Option<MedianRange> {
    let rounds = ours.iter().zip(theirs).filter(|(_, theirs)| **theirs > 0.0);
    MedianRange::from_samples(rounds.map(|(ours, theirs)| ours / theirs))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_are_computed_per_round_not_from_medians() {
        // A slow round affects both systems, so its ratio is unchanged.
        let spread = per_round_ratios(&[100.0, 10.0, 90.0], &[50.0, 5.0, 30.0]).unwrap();
        assert_eq!(spread, MedianRange { median: 2.0, min: 2.0, max: 3.0 });
    }

    #[test]
    fn median_of_even_count_is_mean_of_middle_values() {
        assert_eq!(
            MedianRange::from_samples([4.0, 1.0, 3.0, 2.0]).unwrap(),
            MedianRange { median: 2.5, min: 1.0, max: 4.0 }
        );
        assert_eq!(MedianRange::from_samples([]), None);
    }

    #[test]
    fn round_with_zero_peer_throughput_is_skipped() {
        assert_eq!(
            per_round_ratios(&[1.0, 6.0], &[0.0, 3.0]).unwrap(),
            MedianRange { median: 2.0, min: 2.0, max: 2.0 }
        );
        assert_eq!(per_round_ratios(&[1.0], &[0.0]), None);
    }
}
