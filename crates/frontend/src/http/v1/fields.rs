//! Lenient parsing of the fields of a JSON object.
//!
//! Field names match regardless of case, `_` and `-`. A number may be given as a string, and a string as an integer. A
//! null field is treated as absent.
//!
//! An error must be enough to correct the request. It has the path of the field, suggests a name for a misspelled one,
//! and describes the expected value in terms of JSON.

use serde_json::{Map, Number, Value};

use crate::error::CallError;

/// Maximum number of characters of client input to quote in an error message.
const DISPLAYED_CHARS_MAX: usize = 40;
/// A name that is cut to this length is still too long to resemble any known field.
const COMPARED_CHARS_MAX: usize = 40;
/// Above this value, a float no longer identifies a unique integer.
const SAFE_INTEGER_MAX: f64 = 9_007_199_254_740_991.0;

/// The fields of a JSON object, consumed one at a time. Any field left at the end is an error.
#[derive(Debug)]
pub(super) struct JsonFields {
    /// Prepended to field names in errors, for example `locks[0].`. Empty at the top level.
    path_prefix: String,
    /// Fields not yet consumed, with their names as the client spelled them.
    unread_fields: Vec<(String, Value)>,
    /// The field names requested so far.
    known_names: Vec<&'static str>,
}

impl JsonFields {
    pub(super) fn new(path_prefix: String, object: Map<String, Value>) -> Self {
        Self { path_prefix, unread_fields: object.into_iter().collect(), known_names: Vec::with_capacity(16) }
    }

    /// Returns a field's value without consuming it, or `None` if it is absent or null.
    pub(super) fn peek(&self, name: &str) -> Option<&Value> {
        let (_, value) = self.unread_fields.iter().find(|(key, _)| names_match(key, name))?;
        (!value.is_null()).then_some(value)
    }

    /// Consumes a field of any type.
    pub(super) fn take(&mut self, name: &'static str) -> Result<Option<Value>, CallError> {
        self.known_names.push(name);
        let Some(index) = self.unread_fields.iter().position(|(key, _)| names_match(key, name)) else {
            return Ok(None);
        };
        let (key, value) = self.unread_fields.swap_remove(index);
        if let Some((duplicate, _)) = self.unread_fields.iter().find(|(duplicate, _)| names_match(duplicate, name)) {
            let problem = format!("given twice, as {} and {}", escape_truncated(&key), escape_truncated(duplicate));
            return Err(self.field_error(name, problem));
        }
        Ok(Some(value).filter(|value| !value.is_null()))
    }

    /// Consumes a string field, defaulting to empty. Errors do not quote the value, because it may be a secret.
    pub(super) fn take_string(&mut self, name: &'static str) -> Result<String, CallError> {
        match self.take(name)? {
            None => Ok(String::new()),
            Some(Value::String(text)) => Ok(text),
            Some(Value::Number(number)) if !number.is_f64() => Ok(number.to_string()),
            Some(other) => Err(self.field_error(name, format!("must be a string, not {}", describe_type(&other)))),
        }
    }

    /// Consumes a non-negative integer field. An empty string is treated as absent.
    pub(super) fn take_u64(&mut self, name: &'static str) -> Result<Option<u64>, CallError> {
        let Some(value) = self.take(name)? else { return Ok(None) };
        let number = match &value {
            Value::Number(number) => to_u64(number),
            Value::String(text) if text.trim().is_empty() => return Ok(None),
            Value::String(text) => serde_json::from_str(text).ok().as_ref().and_then(to_u64),
            _ => None,
        };
        let unit = if name.ends_with("_ms") { " of milliseconds" } else { "" };
        let message = || format!("must be a non-negative whole number{unit}, not {}", describe_value(&value));
        number.map(Some).ok_or_else(|| self.field_error(name, message()))
    }

    /// Like `take_u64`, but limited to 32 bits and defaulting to 0.
    pub(super) fn take_u32(&mut self, name: &'static str) -> Result<u32, CallError> {
        let number = self.take_u64(name)?.unwrap_or_default();
        number.try_into().map_err(|_| self.field_error(name, format!("{number} is above the maximum of {}", u32::MAX)))
    }

    /// Like `take_u32`, but the number can be negative.
    pub(super) fn take_i32(&mut self, name: &'static str) -> Result<i32, CallError> {
        let Some(value) = self.take(name)? else { return Ok(0) };
        let text = value.as_str().map_or_else(|| value.to_string(), |text| text.trim().to_owned());
        let number = if text.is_empty() { Ok(0) } else { text.strip_suffix(".0").unwrap_or(&text).parse() };
        number.map_err(|_| {
            self.field_error(name, format!("must be a small whole number, not {}", describe_value(&value)))
        })
    }

    /// Consumes a boolean field, defaulting to false.
    pub(super) fn take_bool(&mut self, name: &'static str) -> Result<bool, CallError> {
        let Some(value) = self.take(name)? else { return Ok(false) };
        let word = value.as_str().map_or_else(|| value.to_string(), |text| text.trim().to_lowercase());
        match word.as_str() {
            "true" | "1" => Ok(true),
            "false" | "0" | "" => Ok(false),
            _ => Err(self.field_error(name, format!("must be true or false, not {}", describe_value(&value)))),
        }
    }

    /// Fails if an unknown field remains, and suggests the closest known name.
    pub(super) fn finish(self) -> Result<(), CallError> {
        let Some((key, _)) = self.unread_fields.first() else { return Ok(()) };
        // An edit distance costs the product of the two lengths, and the client chooses one of them.
        let normalized: String = normalized_chars(key).take(COMPARED_CHARS_MAX).collect();
        let distance = |candidate: &&&str| strsim::damerau_levenshtein(&normalize_name(candidate), &normalized);
        // Match both misspelled and abbreviated names.
        let is_similar = |candidate: &&&str| {
            distance(candidate) <= 2 || normalize_name(candidate).starts_with(&normalized) && key.len() > 1
        };
        let closest = self.known_names.iter().filter(is_similar).min_by_key(distance);
        let suggestion = closest.map_or(String::new(), |closest| format!(": did you mean {closest}?"));
        let all = if self.known_names.is_empty() { "none".to_owned() } else { self.known_names.join(", ") };
        Err(self.field_error(&escape_truncated(key), format!("not a known field{suggestion} (fields: {all})")))
    }

    pub(super) fn field_error(&self, name: &str, problem: String) -> CallError {
        CallError::invalid(format!("{}{name}", self.path_prefix), problem)
    }
}

/// Lowercases a name and strips non-alphanumeric characters.
fn normalize_name(name: &str) -> String {
    normalized_chars(name).collect()
}

fn normalized_chars(name: &str) -> impl Iterator<Item = char> {
    name.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase)
}

/// Compares two field names after normalization. This runs about a hundred times per request, so common cases are
/// decided by a byte comparison.
fn names_match(key: &str, name: &str) -> bool {
    let difference = key.bytes().zip(name.bytes()).find(|(a, b)| a != b);
    match difference {
        None if key.len() == name.len() => true,
        Some((a, b)) if a.is_ascii_lowercase() && b.is_ascii_lowercase() => false,
        _ => normalized_chars(key).eq(normalized_chars(name)),
    }
}

/// Converts a JSON number to a `u64`. Also accepts floats with an integer value, such as 15.0 and 1.5e1.
fn to_u64(number: &Number) -> Option<u64> {
    let float = || number.as_f64().filter(|float| float.fract() == 0.0 && (0.0..=SAFE_INTEGER_MAX).contains(float));
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "checked above")]
    number.as_u64().or_else(|| float().map(|float| float as u64))
}

/// Describes a value's JSON type for an error message.
pub(super) fn describe_type(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(true) => "true",
        Value::Bool(false) => "false",
        Value::Number(_) => "a number",
        Value::String(_) => "text",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    }
}

fn describe_value(value: &Value) -> String {
    match value {
        Value::String(text) => format!("\"{}\"", escape_truncated(text)),
        Value::Number(number) => number.to_string(),
        other => describe_type(other).to_owned(),
    }
}

/// Escapes client input for an error message, truncating it if necessary.
fn escape_truncated(text: &str) -> String {
    let mut escaped: String = text.chars().take(DISPLAYED_CHARS_MAX).flat_map(char::escape_debug).collect();
    if text.chars().nth(DISPLAYED_CHARS_MAX).is_some() {
        escaped.push('…');
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_fields(json: &str) -> JsonFields {
        let Value::Object(object) = serde_json::from_str(json).unwrap() else { panic!("not an object: {json}") };
        JsonFields::new(String::new(), object)
    }

    #[test]
    fn field_names_ignore_case_and_separators() {
        for name in ["ttl_ms", "ttlMs", "TTL_MS", "ttl-ms", "TtlMs", "ttlms"] {
            assert_eq!(parse_fields(&format!(r#"{{"{name}": 5}}"#)).take_u64("ttl_ms"), Ok(Some(5)), "{name}");
        }
        let twice = parse_fields(r#"{"ttl_ms": 5, "ttlMs": 6}"#).take_u64("ttl_ms").unwrap_err().to_string();
        assert!(twice.starts_with("ttl_ms: given twice") && twice.contains("ttlMs"), "{twice}");
    }

    #[test]
    fn integers_are_parsed_from_numbers_and_strings() {
        let parse = |value: &str| parse_fields(&format!(r#"{{"n_ms": {value}}}"#)).take_u64("n_ms");
        for fifteen in ["15", "15.0", "1.5e1", "\"15\"", "\" 15 \"", "\"1.5e1\""] {
            assert_eq!(parse(fifteen), Ok(Some(15)), "{fifteen}");
        }
        assert_eq!(parse("18446744073709551615"), Ok(Some(u64::MAX)));
        assert_eq!(parse("\"18446744073709551615\""), Ok(Some(u64::MAX)));
        for absent in ["null", "\"\""] {
            assert_eq!(parse(absent), Ok(None), "{absent}");
        }
        for (bad, suffix) in [
            ("-1", ", not -1"),
            ("1.5", ", not 1.5"),
            ("\"30s\"", ", not \"30s\""),
            ("true", ", not true"),
            ("[15]", ", not a list"),
            ("1e300", ", not 1e+300"),
        ] {
            let message = parse(bad).unwrap_err().to_string();
            assert!(
                message.ends_with(suffix) && message.contains("a non-negative whole number of milliseconds"),
                "{bad}: {message}"
            );
        }
        assert!(parse_fields(r#"{"n": 4294967296}"#).take_u32("n").unwrap_err().to_string().contains("4294967295"));
    }

    #[test]
    fn strings_and_booleans_are_coerced() {
        assert_eq!(parse_fields(r#"{"a": 42}"#).take_string("a").as_deref(), Ok("42"));
        assert_eq!(parse_fields(r#"{"a": null}"#).take_string("a").as_deref(), Ok(""));
        let error = parse_fields(r#"{"id": ["sesame"]}"#).take_string("id").unwrap_err().to_string();
        assert_eq!(error, "id: must be a string, not a list");
        for (literal, is_true) in
            [("true", true), ("\"True\"", true), ("1", true), ("false", false), ("\"false\"", false)]
        {
            assert_eq!(parse_fields(&format!(r#"{{"a": {literal}}}"#)).take_bool("a"), Ok(is_true), "{literal}");
        }
        assert!(
            parse_fields(r#"{"a": "yes!"}"#).take_bool("a").unwrap_err().to_string().contains("must be true or false")
        );
    }

    #[test]
    fn unknown_field_error_suggests_closest_name() {
        let error_for = |name: &str| {
            let mut fields = parse_fields(&format!(r#"{{"{name}": 1}}"#));
            fields.take_u64("ttl_ms").unwrap();
            fields.take_string("namespace").unwrap();
            fields.finish().unwrap_err().to_string()
        };
        for (key, suggestion) in [("ttl", "ttl_ms"), ("tll_ms", "ttl_ms"), ("Nam", "namespace")] {
            let message = error_for(key);
            assert!(message.starts_with(&format!("{key}: not a known field: did you mean {suggestion}?")), "{message}");
        }
        assert_eq!(error_for("colour"), "colour: not a known field (fields: ttl_ms, namespace)");
        assert!(error_for(&"x".repeat(1_000)).len() < 200);
    }
}
