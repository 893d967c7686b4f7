//! Flags and value parsers that several subcommands share.

use std::time::Duration;

use clap::Args;
use leasehold_platform::settings;

use crate::output::Format;

#[derive(Debug, Clone, Args)]
pub struct OutputArgs {
    /// Output format
    #[arg(short, long, value_enum, ignore_case = true, default_value_t = Format::Table)]
    pub output: Format,
}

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

/// Returns the candidate whose `name` is fewest edits away from `typed`, if that takes at most `edits_max`.
pub fn nearest_by_name<T>(
    typed: &str,
    edits_max: usize,
    candidates: impl IntoIterator<Item = T>,
    name: impl Fn(&T) -> String,
) -> Option<T> {
    let with_edits = |candidate| {
        let name = name(&candidate);
        // Comparing the lengths first bounds the work for a long input.
        let is_short_enough = typed.chars().nth(name.len() + edits_max).is_none();
        let edits = is_short_enough.then(|| strsim::damerau_levenshtein(&name, typed))?;
        (edits <= edits_max).then_some((edits, candidate))
    };
    candidates.into_iter().filter_map(with_edits).min_by_key(|(edits, _)| *edits).map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nearest_name_is_the_closest_within_the_bound() {
        let nearest = |typed| nearest_by_name(typed, 2, ["billing", "filling"], ToString::to_string);
        assert_eq!(["fillign", "billingxx"].map(nearest), [Some("filling"), Some("billing")]);
        assert_eq!(["billingxxx", "bill", ""].map(nearest), [None; 3]);
    }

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
