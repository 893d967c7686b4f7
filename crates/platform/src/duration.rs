//! Formats durations for people, in the same way in the messages of a node and in the output of a command.

use std::time::Duration;

const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);
/// 30.44 days. A duration has no start date, so every month has this length.
pub const MONTH: Duration = Duration::from_secs(2_630_016);
/// 365.25 days.
pub const YEAR: Duration = Duration::from_secs(31_557_600);

/// The length, singular and plural of each unit, from the largest to the smallest.
const UNITS: [(Duration, &str, &str); 9] = [
    (YEAR, "year", "years"),
    (MONTH, "month", "months"),
    (DAY, "day", "days"),
    (HOUR, "h", "h"),
    (Duration::from_mins(1), "m", "m"),
    (Duration::from_secs(1), "s", "s"),
    (Duration::from_millis(1), "ms", "ms"),
    (Duration::from_micros(1), "us", "us"),
    (Duration::from_nanos(1), "ns", "ns"),
];

/// Formats a duration without rounding, as in `2days 1h 500ms`. Every flag for a duration accepts the result.
#[must_use]
pub fn format(duration: Duration) -> String {
    if duration.is_zero() {
        return "0s".to_owned();
    }
    let mut terms = Vec::new();
    let mut remaining_ns = duration.as_nanos();
    for (length, singular, plural) in UNITS {
        let count = remaining_ns / length.as_nanos();
        remaining_ns %= length.as_nanos();
        match count {
            0 => {}
            1 => terms.push(format!("1{singular}")),
            _ => terms.push(format!("{count}{plural}")),
        }
    }
    terms.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_lists_the_nonzero_units_from_the_largest() {
        for (duration, text) in [
            (Duration::ZERO, "0s"),
            (Duration::from_nanos(1_002_003), "1ms 2us 3ns"),
            (Duration::from_millis(3_581_498), "59m 41s 498ms"),
            (DAY + HOUR, "1day 1h"),
            (30 * DAY, "30days"),
            (35 * DAY, "1month 4days 13h 26m 24s"),
            (2 * YEAR + 3 * MONTH, "2years 3months"),
        ] {
            assert_eq!(format(duration), text);
        }
    }
}
