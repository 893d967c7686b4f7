//! Deserializers that accept the common spellings of config values.
//!
//! An error names the form to write, such as `"100ms"`, instead of a Rust type.

use std::fmt;
use std::str::FromStr;

use clap::Command;
use clap::builder::{BoolishValueParser, TypedValueParser as _};
use leasehold_platform::settings::{self, Secret};
use serde::Deserialize;
use serde::de::{Deserializer, Error, IntoDeserializer as _, Visitor};
use toml::Value;

use super::node_id::NodeIdSetting;

/// A scalar value as text, and whether it was quoted in the file.
struct Scalar {
    text: String,
    is_quoted: bool,
}

/// A visitor that accepts any scalar. The wrapped string describes the expected value in error messages.
struct ScalarVisitor(&'static str);

impl Visitor<'_> for ScalarVisitor {
    type Value = Scalar;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }

    fn visit_str<E>(self, text: &str) -> Result<Scalar, E> {
        Ok(Scalar { text: settings::trim_whitespace(text).to_owned(), is_quoted: true })
    }

    fn visit_bool<E>(self, value: bool) -> Result<Scalar, E> {
        Ok(Scalar { text: value.to_string(), is_quoted: false })
    }

    fn visit_i64<E>(self, value: i64) -> Result<Scalar, E> {
        Ok(Scalar { text: value.to_string(), is_quoted: false })
    }

    fn visit_u64<E>(self, value: u64) -> Result<Scalar, E> {
        Ok(Scalar { text: value.to_string(), is_quoted: false })
    }

    fn visit_f64<E>(self, value: f64) -> Result<Scalar, E> {
        Ok(Scalar { text: value.to_string(), is_quoted: false })
    }
}

fn parse_scalar<'de, T: FromStr, D: Deserializer<'de>>(
    deserializer: D,
    expected: &'static str,
) -> Result<Option<T>, D::Error> {
    let Scalar { text, .. } = deserializer.deserialize_any(ScalarVisitor(expected))?;
    text.parse().map(Some).map_err(|_| Error::custom(format!("{text:?} is not {expected}")))
}

/// Deserializes a number, quoted or not.
pub(super) fn number<'de, N: FromStr, D: Deserializer<'de>>(deserializer: D) -> Result<Option<N>, D::Error> {
    parse_scalar(deserializer, "a non-negative whole number in the supported range")
}

/// Deserializes a node number or the keyword `hostname`.
pub(super) fn node_id<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<NodeIdSetting>, D::Error> {
    parse_scalar(deserializer, "a positive whole number or \"hostname\"")
}

/// Deserializes a boolean in any spelling that the flags accept.
pub(super) fn boolean<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<bool>, D::Error> {
    let Scalar { text, .. } = deserializer.deserialize_any(ScalarVisitor("true or false"))?;
    let value = BoolishValueParser::new().parse_ref(&Command::default(), None, text.as_ref());
    value.map(Some).map_err(|_| Error::custom(format!("{text:?} is not a valid boolean: use true or false")))
}

/// Deserializes a password into a `Secret`, which hides it in `Debug` output.
pub(super) fn secret<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Secret>, D::Error> {
    String::deserialize(deserializer).map(|text| Some(Secret::from(text.as_str())))
}

/// Deserializes an enum keyword, ignoring case.
pub(super) fn keyword<'de, T: Deserialize<'de>, D: Deserializer<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
    let text = String::deserialize(deserializer)?;
    T::deserialize(settings::trim_whitespace(&text).to_lowercase().into_deserializer()).map(Some)
}

/// Deserializes a size in MiB, without a unit.
pub(super) fn mib<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    let Scalar { text, .. } = deserializer.deserialize_any(ScalarVisitor("a number of MiB"))?;
    let invalid = |_| format!("{text:?} is not a valid size: use a whole number of MiB without a unit, such as 2048");
    text.parse().map(Some).map_err(invalid).map_err(Error::custom)
}

/// Deserializes a duration. It must be a string, because a bare number has no unit.
pub(super) fn duration<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    let Scalar { text, is_quoted } = deserializer.deserialize_any(ScalarVisitor("a duration such as \"100ms\""))?;
    if is_quoted {
        Ok(Some(text))
    } else if text.parse::<f64>().is_err() {
        Err(Error::custom(format!("{text} is not a valid duration: use a value such as \"100ms\" or \"1h\"")))
    } else {
        Err(Error::custom(format!("{text} has no unit: use \"{text}ms\" or \"{text}s\", with the quotes")))
    }
}

/// Deserializes the peers from `"1=HOST:PORT,2=HOST:PORT"`, an array of such items, or a table that maps ids to
/// addresses.
pub(super) fn peers<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let parts: Option<Vec<String>> = match Value::deserialize(deserializer)? {
        Value::String(whole) => Some(vec![whole]),
        Value::Array(parts) => parts.iter().map(text).collect(),
        Value::Table(parts) => parts.iter().map(|(id, address)| Some(format!("{id}={}", text(address)?))).collect(),
        _ => None,
    };
    let form = "invalid value for peers: use peers = \"1=HOST:PORT,2=HOST:PORT\"";
    parts.map(|parts| Some(parts.join(","))).ok_or_else(|| Error::custom(form))
}
