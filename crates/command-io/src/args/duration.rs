//! Parses the durations in flags and settings.
//!
//! A duration is a list of terms such as `1h 30m`, in jiff's friendly format. That format also has signs, `ago`,
//! `1:30:00` and a decimal comma, which are rejected here: no setting is negative, and `1,000ms` must not mean 1 ms.

use std::time::Duration;

use jiff::fmt::friendly::SpanParser;
use jiff::{Span, SpanRelativeTo};
use leasehold_platform::duration::{MONTH, YEAR};
use leasehold_platform::settings;

static PARSER: SpanParser = SpanParser::new();

/// Parses a duration such as `90s` or `1m30s`, in lower or upper case.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    // Strip surrounding quotes, which are never part of a duration.
    let text = settings::trim_quotes_and_whitespace(text);
    parse_terms(text).map_err(|problem| format!("{problem}; use a value such as 500ms, 30s or 2m"))
}

/// Parses a duration and rejects zero. A TTL of zero would expire immediately.
pub fn parse_nonzero_duration(text: &str) -> Result<Duration, String> {
    let parsed = parse_duration(text)?;
    if parsed.is_zero() { Err("must not be zero: use at least 100ms".to_owned()) } else { Ok(parsed) }
}

fn parse_terms(text: &str) -> Result<Duration, String> {
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    // `M` means months in some programs and minutes in others.
    if !text.starts_with('P') && units(text).any(|unit| unit == "M") {
        return Err("has an ambiguous unit: M could mean minutes or months".to_owned());
    }
    // jiff accepts only lower case, and only ASCII spaces.
    let text = text.to_lowercase().replace(char::is_whitespace, " ");
    check_terms(&text)?;
    let duration = PARSER.parse_span(&text).ok().and_then(fixed_length);
    duration.ok_or_else(|| {
        "is not a valid duration: list each unit once, the largest first, with a fraction only in the last unit and \
         only for hours or less, and stay below 19,000 years"
            .to_owned()
    })
}

/// Requires that `text` consists of numbers and known units.
fn check_terms(text: &str) -> Result<(), String> {
    let is_in_number = |c: char| c.is_ascii_digit() || c == '.';
    let is_in_term = |c: char| is_in_number(c) || c.is_alphabetic() || c == ' ';
    if !text.starts_with(|c: char| c.is_ascii_digit()) || !text.chars().all(is_in_term) {
        return Err("is not a valid duration".to_owned());
    }
    if let Some(unit) = units(text).find(|unit| PARSER.parse_span(format!("1{unit}")).is_err()) {
        return Err(format!(
            "unknown time unit {unit:?}, supported units: ns, us/µs, ms, sec, min, hours, days, weeks, months, years \
             (and few variations)"
        ));
    }
    let trailing_number = &text[text.trim_end_matches(is_in_number).len()..];
    if trailing_number.parse::<f64>().is_ok() {
        return Err(format!("time unit needed, for example {trailing_number}sec or {trailing_number}ms"));
    }
    Ok(())
}

fn units(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphabetic()).filter(|unit| !unit.is_empty())
}

/// Converts a span with the lengths that printed durations use, so that a printed duration parses to the same value.
/// jiff would need a start date for years and months.
fn fixed_length(span: Span) -> Option<Duration> {
    let years = YEAR * u32::try_from(span.get_years()).ok()?;
    let months = MONTH * u32::try_from(span.get_months()).ok()?;
    let rest = span.years(0).months(0).to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    Some(years + months + Duration::try_from(rest).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_duration_accepts_common_formats_and_rejects_others() {
        let millis = |text| parse_duration(text).map(|parsed| parsed.as_millis());
        for text in
            ["90s", "90S", "1m30s", "1min 30sec", " 90 s ", "1 Min 30 Sec", "90000MS", "'90s'", "90000 milliseconds"]
        {
            assert_eq!(millis(text), Ok(90_000), "{text}");
        }
        for text in ["5M", "1h 5M", "90", "-1s", "1,5s", "soon", "PT1M30S", ""] {
            assert!(parse_duration(text).unwrap_err().ends_with("use a value such as 500ms, 30s or 2m"), "{text}");
        }
    }

    #[test]
    fn forms_in_the_manual_have_their_values() {
        for (text, value) in [
            ("0", Duration::ZERO),
            ("0s", Duration::ZERO),
            ("0.4ms", Duration::from_micros(400)),
            ("100ms", Duration::from_millis(100)),
            ("3.3s", Duration::from_millis(3_300)),
            ("90s", Duration::from_secs(90)),
            ("5m", Duration::from_mins(5)),
            ("5min", Duration::from_mins(5)),
            ("59m 41s 498ms", Duration::from_millis(3_581_498)),
            ("25h", Duration::from_hours(25)),
            ("1day", Duration::from_hours(24)),
            ("1day 1h", Duration::from_hours(25)),
            ("30days", Duration::from_hours(30 * 24)),
            ("35d", Duration::from_hours(35 * 24)),
        ] {
            assert_eq!(parse_duration(text), Ok(value), "{text}");
        }
    }

    #[test]
    fn weeks_months_and_years_have_fixed_lengths() {
        let seconds = |text| parse_duration(text).unwrap().as_secs();
        assert_eq!(["1w", "1month", "1y"].map(seconds), [604_800, 2_630_016, 31_557_600]);
    }

    #[test]
    fn printed_duration_parses_to_the_same_value() {
        for value in (0..=40).map(|exponent| Duration::from_nanos(3_u64.pow(exponent))) {
            let text = leasehold_platform::duration::format(value);
            assert_eq!(parse_duration(&text), Ok(value), "{text}");
        }
    }

    #[test]
    fn error_names_the_mistake() {
        for (text, expected) in [
            ("90", "time unit needed, for example 90sec or 90ms;"),
            ("1m30", "time unit needed, for example 30sec or 30ms;"),
            ("5 sekunden", "unknown time unit \"sekunden\""),
            ("5s ago", "unknown time unit \"ago\""),
            ("+5s", "is not a valid duration;"),
            ("1,000ms", "is not a valid duration;"),
            ("1:30:00", "is not a valid duration;"),
            ("30s 1m", "the largest first"),
            ("1.5d", "only for hours or less"),
            ("99999y", "below 19,000 years"),
        ] {
            let error = parse_duration(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
