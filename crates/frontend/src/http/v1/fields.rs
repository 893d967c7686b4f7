//! The fields of a JSON object, in the forms that people and programs write them.
//!
//! Letter case, `_` and `-` do not matter in a name. A number may come as text, and a text as a whole number. A field
//! that is null counts as absent.

use serde_json::{Map, Number, Value};

use crate::error::CallError;

/// An error repeats at most so many characters of what came.
const SHOWN_MAX: usize = 40;
/// A float above this may stand for several whole numbers.
const EXACT_MAX: f64 = 9_007_199_254_740_991.0;

/// Fields that are taken out one by one. None may be left in the end.
#[derive(Debug)]
pub(super) struct Fields {
    /// What stands before a name in errors: nothing, or `locks[0].`
    place: String,
    /// With the names as they were written.
    left: Vec<(String, Value)>,
    /// The names that were asked for.
    known: Vec<&'static str>,
}

impl Fields {
    pub(super) fn new(place: String, object: Map<String, Value>) -> Self {
        Self { place, left: object.into_iter().collect(), known: Vec::with_capacity(16) }
    }

    /// What stands in a field, unless that is null.
    pub(super) fn peek(&self, name: &str) -> Option<&Value> {
        let (_, value) = self.left.iter().find(|(written, _)| is_same(written, name))?;
        (!value.is_null()).then_some(value)
    }

    /// A field of any type.
    pub(super) fn take(&mut self, name: &'static str) -> Result<Option<Value>, CallError> {
        self.known.push(name);
        let Some(at) = self.left.iter().position(|(written, _)| is_same(written, name)) else { return Ok(None) };
        let (written, value) = self.left.swap_remove(at);
        if let Some((again, _)) = self.left.iter().find(|(again, _)| is_same(again, name)) {
            return Err(self.bad(name, format!("given twice, as {} and {}", shown(&written), shown(again))));
        }
        Ok(Some(value).filter(|value| !value.is_null()))
    }

    /// A text. Absent, it is empty. An error does not repeat what came, because it may be a secret.
    pub(super) fn text(&mut self, name: &'static str) -> Result<String, CallError> {
        match self.take(name)? {
            None => Ok(String::new()),
            Some(Value::String(text)) => Ok(text),
            Some(Value::Number(number)) if !number.is_f64() => Ok(number.to_string()),
            Some(other) => Err(self.bad(name, format!("must be a string, not {}", kind(&other)))),
        }
    }

    /// A whole number from 0. An empty text counts as absent.
    pub(super) fn whole(&mut self, name: &'static str) -> Result<Option<u64>, CallError> {
        let Some(value) = self.take(name)? else { return Ok(None) };
        let number = match &value {
            Value::Number(number) => whole_number(number),
            Value::String(text) if text.trim().is_empty() => return Ok(None),
            Value::String(text) => serde_json::from_str(text).ok().as_ref().and_then(whole_number),
            _ => None,
        };
        let of_what = if name.ends_with("_ms") { " of milliseconds" } else { "" };
        let wanted = || format!("must be a non-negative whole number{of_what}, not {}", shown_value(&value));
        number.map(Some).ok_or_else(|| self.bad(name, wanted()))
    }

    /// The same, for numbers of 32 bits. Absent, it is 0.
    pub(super) fn small(&mut self, name: &'static str) -> Result<u32, CallError> {
        let number = self.whole(name)?.unwrap_or_default();
        number.try_into().map_err(|_| self.bad(name, format!("{number} is above the maximum of {}", u32::MAX)))
    }

    /// True or false. Absent, it is false.
    pub(super) fn flag(&mut self, name: &'static str) -> Result<bool, CallError> {
        let Some(value) = self.take(name)? else { return Ok(false) };
        let word = value.as_str().map_or_else(|| value.to_string(), |text| text.trim().to_lowercase());
        match word.as_str() {
            "true" | "1" => Ok(true),
            "false" | "0" | "" => Ok(false),
            _ => Err(self.bad(name, format!("must be true or false, not {}", shown_value(&value)))),
        }
    }

    /// Refuses fields that nobody has asked for, with the nearest name that there is.
    pub(super) fn end(self) -> Result<(), CallError> {
        let Some((written, _)) = self.left.first() else { return Ok(()) };
        let distance = |known: &&&str| strsim::damerau_levenshtein(&plain(known), &plain(written));
        // A misspelt name is near, and a shortened one is the beginning of the right one.
        let is_near =
            |known: &&&str| distance(known) <= 2 || plain(known).starts_with(&plain(written)) && written.len() > 1;
        let near = self.known.iter().filter(is_near).min_by_key(distance);
        let meant = near.map_or(String::new(), |near| format!(": did you mean {near}?"));
        let all = if self.known.is_empty() { "none".to_owned() } else { self.known.join(", ") };
        let name = shown(written);
        Err(CallError::invalid(format!("{}{name}", self.place), format!("not a known field{meant} (fields: {all})")))
    }

    /// An error about a field.
    pub(super) fn bad(&self, name: &str, problem: String) -> CallError {
        CallError::invalid(format!("{}{name}", self.place), problem)
    }
}

/// A name without what does not matter in it.
fn plain(name: &str) -> String {
    plain_characters(name).collect()
}

fn plain_characters(name: &str) -> impl Iterator<Item = char> {
    name.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase)
}

/// Runs about a hundred times per request, so the usual pairs are decided by their bytes.
fn is_same(written: &str, name: &str) -> bool {
    let difference = written.bytes().zip(name.bytes()).find(|(a, b)| a != b);
    match difference {
        None if written.len() == name.len() => true,
        Some((a, b)) if a.is_ascii_lowercase() && b.is_ascii_lowercase() => false,
        _ => plain_characters(written).eq(plain_characters(name)),
    }
}

/// 15, 15.0 and 1.5e1 are the same number.
fn whole_number(number: &Number) -> Option<u64> {
    let float = || number.as_f64().filter(|float| float.fract() == 0.0 && (0.0..=EXACT_MAX).contains(float));
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "checked above")]
    number.as_u64().or_else(|| float().map(|float| float as u64))
}

/// What sort of value came.
pub(super) fn kind(value: &Value) -> &'static str {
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

fn shown_value(value: &Value) -> String {
    match value {
        Value::String(text) => format!("\"{}\"", shown(text)),
        Value::Number(number) => number.to_string(),
        other => kind(other).to_owned(),
    }
}

/// A caller's text, as errors repeat it.
fn shown(text: &str) -> String {
    let mut shown: String = text.chars().take(SHOWN_MAX).flat_map(char::escape_debug).collect();
    if text.chars().nth(SHOWN_MAX).is_some() {
        shown.push('…');
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(json: &str) -> Fields {
        let Value::Object(object) = serde_json::from_str(json).unwrap() else { panic!("no object: {json}") };
        Fields::new(String::new(), object)
    }

    #[test]
    fn names_are_known_in_the_spellings_of_all_languages() {
        for name in ["ttl_ms", "ttlMs", "TTL_MS", "ttl-ms", "TtlMs", "ttlms"] {
            assert_eq!(fields(&format!(r#"{{"{name}": 5}}"#)).whole("ttl_ms"), Ok(Some(5)), "{name}");
        }
        let twice = fields(r#"{"ttl_ms": 5, "ttlMs": 6}"#).whole("ttl_ms").unwrap_err().to_string();
        assert!(twice.starts_with("ttl_ms: given twice") && twice.contains("ttlMs"), "{twice}");
    }

    #[test]
    fn numbers_come_as_numbers_or_text() {
        let whole = |value: &str| fields(&format!(r#"{{"n_ms": {value}}}"#)).whole("n_ms");
        for fifteen in ["15", "15.0", "1.5e1", "\"15\"", "\" 15 \"", "\"1.5e1\""] {
            assert_eq!(whole(fifteen), Ok(Some(15)), "{fifteen}");
        }
        assert_eq!(whole("18446744073709551615"), Ok(Some(u64::MAX)));
        assert_eq!(whole("\"18446744073709551615\""), Ok(Some(u64::MAX)));
        for absent in ["null", "\"\""] {
            assert_eq!(whole(absent), Ok(None), "{absent}");
        }
        for (bad, came) in [
            ("-1", ", not -1"),
            ("1.5", ", not 1.5"),
            ("\"30s\"", ", not \"30s\""),
            ("true", ", not true"),
            ("[15]", ", not a list"),
            ("1e300", ", not 1e+300"),
        ] {
            let told = whole(bad).unwrap_err().to_string();
            assert!(
                told.ends_with(came) && told.contains("a non-negative whole number of milliseconds"),
                "{bad}: {told}"
            );
        }
        assert!(fields(r#"{"n": 4294967296}"#).small("n").unwrap_err().to_string().contains("4294967295"));
    }

    #[test]
    fn text_and_truths_are_taken_as_they_are_meant() {
        assert_eq!(fields(r#"{"a": 42}"#).text("a").as_deref(), Ok("42"));
        assert_eq!(fields(r#"{"a": null}"#).text("a").as_deref(), Ok(""));
        let refused = fields(r#"{"id": ["sesame"]}"#).text("id").unwrap_err().to_string();
        assert_eq!(refused, "id: must be a string, not a list");
        for (truth, is_true) in
            [("true", true), ("\"True\"", true), ("1", true), ("false", false), ("\"false\"", false)]
        {
            assert_eq!(fields(&format!(r#"{{"a": {truth}}}"#)).flag("a"), Ok(is_true), "{truth}");
        }
        assert!(fields(r#"{"a": "yes!"}"#).flag("a").unwrap_err().to_string().contains("must be true or false"));
    }

    #[test]
    fn an_unknown_field_is_named_with_the_nearest_one() {
        let refused = |name: &str| {
            let mut fields = fields(&format!(r#"{{"{name}": 1}}"#));
            fields.whole("ttl_ms").unwrap();
            fields.text("namespace").unwrap();
            fields.end().unwrap_err().to_string()
        };
        for (written, meant) in [("ttl", "ttl_ms"), ("tll_ms", "ttl_ms"), ("Nam", "namespace")] {
            let told = refused(written);
            assert!(told.starts_with(&format!("{written}: not a known field: did you mean {meant}?")), "{told}");
        }
        assert_eq!(refused("colour"), "colour: not a known field (fields: ttl_ms, namespace)");
        assert!(refused(&"x".repeat(1_000)).len() < 200);
    }
}
