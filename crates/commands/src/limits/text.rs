//! Parses and formats the names and values of limits.

use leasehold_client::{LimitChange, LimitInfo, LimitUnit};
use leasehold_command_io::args::{nearest_by_name, parse_duration};
use leasehold_command_io::exit::without_field;
use leasehold_command_io::output::format_duration_ms;
use leasehold_platform::settings;

use crate::to_millis;

/// The value that resets a limit to its default.
const RESET_KEYWORD: &str = "default";
/// The maximum edit distance for a "did you mean" suggestion.
const EDIT_DISTANCE_MAX: usize = 3;

/// Splits a limit name into lowercase words and drops the unit, which the CLI treats as part of the value.
fn split_limit_name(name: &str) -> Vec<String> {
    let words = name.split(['-', '_']).map(str::to_lowercase);
    words.filter(|word| !matches!(word.as_str(), "ms" | "bytes" | "")).collect()
}

/// Returns the CLI name of a limit, such as `ttl-max` for `ttl_ms_max`.
pub(super) fn cli_name(name: &str) -> String {
    split_limit_name(name).join("-")
}

/// Rejects an empty namespace: it may come from an unset variable in a script, and must not select all namespaces.
pub(super) fn parse_namespace(text: &str) -> Result<String, String> {
    match settings::trim_whitespace(text) {
        "" => Err("is empty; omit it to select all namespaces".to_owned()),
        name => Ok(name.to_owned()),
    }
}

/// Parses `LIMIT=VALUE`.
pub(super) fn parse_change(text: &str, limits: &[LimitInfo]) -> Result<LimitChange, String> {
    let Some((name, value)) = text.split_once('=') else {
        return Err(format!("{text:?} has no value: expected LIMIT=VALUE, such as leases-max=100000"));
    };
    let (name, value) = (settings::trim_whitespace(name), settings::trim_quotes_and_whitespace(value));
    let info = limits.iter().find(|info| split_limit_name(&info.name) == split_limit_name(name));
    let info = info.ok_or_else(|| unknown_limit_message(name, limits))?;
    if value.eq_ignore_ascii_case(RESET_KEYWORD) {
        return Ok(LimitChange { name: info.name.clone(), value: None });
    }
    let parsed = match info.unit() {
        LimitUnit::Bytes => parse_bytes(value),
        // Accept a bare number if the name includes the unit, so that the JSON output can be used as input.
        LimitUnit::Milliseconds if name.to_lowercase().contains("_ms") && is_number(value) => parse_count(value),
        LimitUnit::Milliseconds => parse_duration(value).map(to_millis),
        LimitUnit::Count | LimitUnit::Unspecified => parse_count(value),
    };
    let value = parsed.map_err(|problem| format!("{}: {value:?} {problem}", cli_name(&info.name)))?;
    Ok(LimitChange { name: info.name.clone(), value: Some(value) })
}

/// Suggests the closest limit name, or lists all names if none is close.
fn unknown_limit_message(name: &str, limits: &[LimitInfo]) -> String {
    let sorted = |name: &str| {
        let mut words = split_limit_name(name);
        words.sort_unstable();
        words.join("-")
    };
    match nearest_by_name(&sorted(name), EDIT_DISTANCE_MAX, limits, |info| sorted(&info.name)) {
        Some(info) => format!("unknown limit {name:?}: did you mean {}?", cli_name(&info.name)),
        None => {
            let names: Vec<String> = limits.iter().map(|info| cli_name(&info.name)).collect();
            format!("unknown limit {name:?}; valid limits are {}", names.join(", "))
        }
    }
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Parses a count such as `100000`, `100_000`, `100,000` or `100k`.
fn parse_count(text: &str) -> Result<u64, String> {
    let (digits, factor) = text.strip_suffix(['k', 'K']).map_or((text, 1), |digits| (digits, 1_000));
    let groups: Vec<&str> = digits.split(['_', ',', ' ', '\'']).collect();
    let is_grouped = groups.len() == 1 || (groups[0].len() <= 3 && groups[1..].iter().all(|group| group.len() == 3));
    if !is_grouped || !groups.iter().all(|group| is_number(group)) {
        return Err("is not a whole number; use a value such as 100000 or 100,000".to_owned());
    }
    let number = groups.concat().parse::<u64>().ok().and_then(|number| number.checked_mul(factor));
    number.ok_or_else(|| "is too large for any limit".to_owned())
}

/// Parses a size such as `4096`, `4096B`, `4KiB` or `1MiB`.
fn parse_bytes(text: &str) -> Result<u64, String> {
    let unit_at = text.find(|c: char| c.is_alphabetic()).unwrap_or(text.len());
    let (number, unit) = text.split_at(unit_at);
    let factor: u64 = match unit.to_lowercase().as_str() {
        "" | "b" | "byte" | "bytes" => 1,
        "ki" | "kib" => 1 << 10,
        "mi" | "mib" => 1 << 20,
        "gi" | "gib" => 1 << 30,
        "k" | "kb" | "m" | "mb" | "g" | "gb" => {
            return Err(format!("has an ambiguous unit ({unit} could be decimal or binary): use a value such as 4KiB"));
        }
        _ => return Err("is not a valid size; use a value such as 512 or 4KiB".to_owned()),
    };
    let number = parse_count(settings::trim_whitespace(number))?;
    number.checked_mul(factor).ok_or_else(|| "is too large for any limit".to_owned())
}

/// Formats a value for display, in a form that `parse_change` accepts.
pub(super) fn value_text(value: u64, unit: LimitUnit) -> String {
    match unit {
        LimitUnit::Milliseconds => format_duration_ms(value),
        LimitUnit::Bytes if value > 0 && value.is_multiple_of(1024) => format!("{}KiB", value / 1024),
        LimitUnit::Bytes => format!("{value}B"),
        LimitUnit::Count | LimitUnit::Unspecified => with_thousands_separators(value),
    }
}

fn with_thousands_separators(value: u64) -> String {
    let digits = value.to_string();
    let mut text = String::new();
    for (at, digit) in digits.char_indices() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Rewrites a server error whose field is a limit to use the CLI's names and units.
pub(super) fn humanize_error(field: &str, message: &str, limits: &[LimitInfo]) -> String {
    let Some(info) = limits.iter().find(|info| info.name == field) else { return message.to_owned() };
    let problem = without_field(field, message);
    let word = |word: &str| {
        let number = word.trim_end_matches([':', ',', ';']);
        match number.parse() {
            Ok(value) => value_text(value, info.unit()) + &word[number.len()..],
            Err(_) => word.to_owned(),
        }
    };
    let problem: Vec<String> = problem.split(' ').map(word).collect();
    format!("{}: {}", cli_name(&info.name), problem.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn known_limits() -> Vec<LimitInfo> {
        let info =
            |name: &str, unit: LimitUnit| LimitInfo { name: name.into(), unit: unit.into(), ..Default::default() };
        vec![
            info("leases_max", LimitUnit::Count),
            info("locks_per_lease_max", LimitUnit::Count),
            info("ttl_ms_max", LimitUnit::Milliseconds),
            info("value_bytes_max", LimitUnit::Bytes),
        ]
    }

    #[test]
    fn limit_changes_accept_common_name_and_value_formats() {
        for (text, name, value) in [
            ("leases-max=100000", "leases_max", Some(100_000)),
            ("leases_max=100_000", "leases_max", Some(100_000)),
            ("Leases-Max = 100,000", "leases_max", Some(100_000)),
            ("leases-max='100 000'", "leases_max", Some(100_000)),
            ("leases-max=100k", "leases_max", Some(100_000)),
            ("ttl-max=1h", "ttl_ms_max", Some(3_600_000)),
            ("ttl-max=1h 30min", "ttl_ms_max", Some(5_400_000)),
            ("ttl_ms_max=3600000", "ttl_ms_max", Some(3_600_000)),
            ("value-max=1MiB", "value_bytes_max", Some(1 << 20)),
            ("value-bytes-max=2 kib", "value_bytes_max", Some(2_048)),
            ("value-max=2048", "value_bytes_max", Some(2_048)),
            ("ttl-max=Default", "ttl_ms_max", None),
        ] {
            assert_eq!(parse_change(text, &known_limits()), Ok(LimitChange { name: name.into(), value }), "{text}");
        }
    }

    #[test]
    fn invalid_limit_changes_are_rejected_with_hint() {
        for (text, words) in [
            ("leases-max", "LIMIT=VALUE, such as leases-max=100000"),
            ("leases-max=", "not a whole number"),
            ("leases-max=many", "use a value such as 100000"),
            ("leases-max=100.000", "use a value such as 100000"),
            ("leases-max=1,00", "use a value such as 100000"),
            ("leases-max=-1", "use a value such as 100000"),
            ("leases-max=99999999999999999999", "too large for any limit"),
            ("ttl-max=3600", "use a value such as 500ms"),
            ("ttl-max=5M", "month"),
            ("value-max=4kB", "4KiB"),
            ("value-max=4 pages", "4KiB"),
            ("lease-max=1", "did you mean leases-max?"),
            ("max-ttl=1h", "did you mean ttl-max?"),
            ("locks-per-leases-max=1", "did you mean locks-per-lease-max?"),
            ("colour=blue", "valid limits are leases-max, locks-per-lease-max, ttl-max, value-max"),
        ] {
            let error = parse_change(text, &known_limits()).unwrap_err();
            assert!(error.contains(words), "{text}: {error}");
        }
    }

    #[test]
    fn formatted_values_round_trip() {
        for (name, unit, value) in [
            ("leases-max", LimitUnit::Count, 8_000_000),
            ("leases-max", LimitUnit::Count, 12),
            ("ttl-max", LimitUnit::Milliseconds, 90_061_001),
            ("value-max", LimitUnit::Bytes, 4_096),
            ("value-max", LimitUnit::Bytes, 100),
            ("value-max", LimitUnit::Bytes, 0),
        ] {
            let text = format!("{name}={}", value_text(value, unit));
            assert_eq!(parse_change(&text, &known_limits()).unwrap().value, Some(value), "{text}");
        }
    }

    #[test]
    fn server_errors_use_cli_names_and_units() {
        let humanize = |field, message| humanize_error(field, message, &known_limits());
        let ttl = "ttl_ms_max: 5000 is below the lowest of 30000: clients ask for this one";
        assert_eq!(humanize("ttl_ms_max", ttl), "ttl-max: 5s is below the lowest of 30s: clients ask for this one");
        assert_eq!(humanize("leases_max", "leases_max: 9000000 is above"), "leases-max: 9,000,000 is above");
        assert_eq!(humanize("namespace", "namespace: must not be empty"), "namespace: must not be empty");
    }
}
