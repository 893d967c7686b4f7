//! Parses the durations in flags and settings.

use std::time::Duration;

use leasehold_platform::settings;

/// Parses a duration such as `90s` or `1m30s`, in lower or upper case.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    // Strip surrounding quotes, which are never part of a duration.
    let text = settings::trim_quotes_and_whitespace(text);
    let advice = "use a value such as 500ms, 30s or 2m";
    // `M` means months in some programs and minutes in others.
    if !text.starts_with('P') && text.split(|c: char| !c.is_ascii_alphabetic()).any(|unit| unit == "M") {
        return Err(format!("has an ambiguous unit: M could mean minutes or months; {advice}"));
    }
    let normalized = text.to_lowercase().replace("milliseconds", "ms").replace("millisecond", "ms");
    humantime::parse_duration(&normalized).map_err(|error| match error {
        // This error lists the valid units, or reports that the unit is missing.
        humantime::DurationError::UnknownUnit { .. } => format!("{error}; {advice}"),
        _ => format!("is not a valid duration; {advice}"),
    })
}

/// Parses a duration and rejects zero. A TTL of zero would expire immediately.
pub fn parse_nonzero_duration(text: &str) -> Result<Duration, String> {
    let parsed = parse_duration(text)?;
    if parsed.is_zero() { Err("must not be zero: use at least 100ms".to_owned()) } else { Ok(parsed) }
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
}
