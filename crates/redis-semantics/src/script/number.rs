//! Parses Lua numbers and formats them like C's `%g`.

/// The number of significant digits when a script converts a number to a string.
pub(super) const STRING_PRECISION: usize = 14;
/// The number of significant digits when a number is passed as a command argument.
pub(super) const ARGUMENT_PRECISION: usize = 17;

/// The maximum length of a string that is parsed as a number. Longer strings would take more time to parse without
/// adding precision.
const NUMERAL_BYTES_MAX: usize = 512;

/// Parses a number, ignoring surrounding whitespace.
pub(super) fn parse(text: &[u8]) -> Option<f64> {
    if text.len() > NUMERAL_BYTES_MAX {
        return None;
    }
    let text = std::str::from_utf8(text).ok()?.trim_matches([' ', '\t', '\n', '\r', '\u{b}', '\u{c}']);
    let (negative, digits) = match text.strip_prefix(['-', '+']) {
        Some(digits) => (text.starts_with('-'), digits),
        None => (false, text),
    };
    let number = if let Some(hex) = digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X")) {
        if !hex.bytes().all(|digit| digit.is_ascii_hexdigit()) {
            return None;
        }
        u64::from_str_radix(hex, 16).ok()? as f64
    } else {
        // Rust parses words such as "inf" as numbers, but scripts must not.
        let is_numeral = digits.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'.' | b'e' | b'E' | b'+' | b'-'));
        if !is_numeral || digits.starts_with(['+', '-']) {
            return None;
        }
        digits.parse().ok()?
    };
    Some(if negative { -number } else { number })
}

/// Formats a number with `digits` significant digits, in fixed or exponential notation, without trailing zeros.
pub(super) fn to_string(number: f64, digits: usize) -> String {
    if number.is_nan() {
        return if number.is_sign_negative() { "-nan".into() } else { "nan".into() };
    }
    if number.is_infinite() {
        return if number > 0.0 { "inf".into() } else { "-inf".into() };
    }
    let scientific = format!("{number:.*e}", digits - 1);
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or_default();
    let precision = i32::try_from(digits).unwrap_or(i32::MAX);
    if (-4..precision).contains(&exponent) {
        let decimals = usize::try_from(precision - 1 - exponent).unwrap_or_default();
        return trim_trailing_zeros(&format!("{number:.decimals$}")).to_owned();
    }
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{}e{sign}{:02}", trim_trailing_zeros(mantissa), exponent.unsigned_abs())
}

fn trim_trailing_zeros(text: &str) -> &str {
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text }
}

#[cfg(test)]
mod tests {
    use super::{parse, to_string};

    #[test]
    fn numbers_are_formatted_like_printf_g() {
        let texts = [
            (30000.0, "30000"),
            (0.1, "0.1"),
            (-2.5, "-2.5"),
            (1e15, "1e+15"),
            (123_456_789_012_345.0, "1.2345678901234e+14"),
            (12_345_678_901_234.0, "12345678901234"),
            (1e-5, "1e-05"),
            (0.0, "0"),
        ];
        for (number, expected) in texts {
            assert_eq!(to_string(number, 14), expected);
        }
        assert_eq!(to_string(1e15, 17), "1000000000000000");
        assert_eq!(to_string(f64::INFINITY, 14), "inf");
    }

    #[test]
    fn parse_requires_whole_string_to_be_numeric() {
        assert_eq!(parse(b" 12 "), Some(12.0));
        assert_eq!(parse(b"-0x10"), Some(-16.0));
        assert_eq!(parse(b"1e3"), Some(1000.0));
        for invalid in [&b""[..], b"x", b"1x", b"inf", b"nan", b"--1", b"0x", b"1 2", b"\xff"] {
            assert_eq!(parse(invalid), None, "{invalid:?}");
        }
        assert_eq!(parse(&[b'0'; 513]), None);
    }
}
