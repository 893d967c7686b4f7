//! Parses HTTP request bodies, which are protobuf messages in the JSON mapping.
//!
//! As that mapping specifies, unknown fields are ignored, field names may be camelCase or snake_case, null means the
//! default value, and numbers may be quoted.

use std::fmt;

use leasehold_proto::dapr;
use serde::Deserialize;
use serde::de::{self, Deserializer, Visitor};

use super::error::DaprError;

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct TryLockJson {
    /// Ignored, because the store name is taken from the URL path.
    #[serde(alias = "store_name")]
    _store_name: Option<String>,
    #[serde(alias = "resource_id")]
    resource_id: Option<String>,
    #[serde(alias = "lock_owner")]
    lock_owner: Option<String>,
    #[serde(alias = "expiry_in_seconds")]
    expiry_in_seconds: LenientInt32,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct UnlockJson {
    #[serde(alias = "store_name")]
    _store_name: Option<String>,
    #[serde(alias = "resource_id")]
    resource_id: Option<String>,
    #[serde(alias = "lock_owner")]
    lock_owner: Option<String>,
}

/// A protobuf `int32`, given as a number, a quoted number or null.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct LenientInt32(i32);

pub(super) fn parse_try_lock(store_name: String, body: &[u8]) -> Result<dapr::TryLockRequest, DaprError> {
    let TryLockJson { resource_id, lock_owner, expiry_in_seconds, .. } = parse_object(body)?;
    Ok(dapr::TryLockRequest {
        store_name,
        resource_id: resource_id.unwrap_or_default(),
        lock_owner: lock_owner.unwrap_or_default(),
        expiry_in_seconds: expiry_in_seconds.0,
    })
}

pub(super) fn parse_unlock(store_name: String, body: &[u8]) -> Result<dapr::UnlockRequest, DaprError> {
    let UnlockJson { resource_id, lock_owner, .. } = parse_object(body)?;
    let (resource_id, lock_owner) = (resource_id.unwrap_or_default(), lock_owner.unwrap_or_default());
    Ok(dapr::UnlockRequest { store_name, resource_id, lock_owner })
}

/// Parses a JSON object. An empty body yields the default message.
fn parse_object<'de, T: Default + Deserialize<'de>>(body: &'de [u8]) -> Result<T, DaprError> {
    match body.iter().find(|byte| !byte.is_ascii_whitespace()) {
        None if body.is_empty() => return Ok(T::default()),
        Some(b'{') => {}
        // The derived `Deserialize` would also accept an array of positional fields.
        _ => return Err(DaprError::MalformedRequest("expected a JSON object".into())),
    }
    serde_json::from_slice(body).map_err(|error| DaprError::MalformedRequest(error.to_string()))
}

impl<'de> Deserialize<'de> for LenientInt32 {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Int32Visitor)
    }
}

struct Int32Visitor;

impl Visitor<'_> for Int32Visitor {
    type Value = LenientInt32;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a 32-bit integer")
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<LenientInt32, E> {
        i32::try_from(value).map(LenientInt32).map_err(|_| E::invalid_value(de::Unexpected::Signed(value), &self))
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<LenientInt32, E> {
        i32::try_from(value).map(LenientInt32).map_err(|_| E::invalid_value(de::Unexpected::Unsigned(value), &self))
    }

    /// Accepts floats with an integer value, such as 1e1 and 15.0.
    fn visit_f64<E: de::Error>(self, value: f64) -> Result<LenientInt32, E> {
        if value.fract() != 0.0 || value < f64::from(i32::MIN) || value > f64::from(i32::MAX) {
            return Err(E::invalid_value(de::Unexpected::Float(value), &self));
        }
        #[expect(clippy::cast_possible_truncation, reason = "checked above")]
        Ok(LenientInt32(value as i32))
    }

    fn visit_str<E: de::Error>(self, value: &str) -> Result<LenientInt32, E> {
        let invalid = || E::invalid_value(de::Unexpected::Str(value), &self);
        // `serde_json` would skip surrounding whitespace, which is invalid here.
        if value.bytes().any(|byte| byte.is_ascii_whitespace()) {
            return Err(invalid());
        }
        let number: serde_json::Number = serde_json::from_str(value).map_err(|_| invalid())?;
        match (number.as_i64(), number.as_f64()) {
            (Some(integer), _) => self.visit_i64(integer),
            (None, Some(float)) => self.visit_f64(float),
            (None, None) => Err(invalid()),
        }
    }

    fn visit_unit<E: de::Error>(self) -> Result<LenientInt32, E> {
        Ok(LenientInt32::default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_expiry(value: &str) -> Option<i32> {
        let body = format!(r#"{{"resourceId":"r","lockOwner":"o","expiryInSeconds":{value}}}"#);
        let message = parse_try_lock("store".into(), body.as_bytes()).ok()?;
        assert_eq!((message.resource_id.as_str(), message.lock_owner.as_str()), ("r", "o"));
        Some(message.expiry_in_seconds)
    }

    #[test]
    fn int32_accepts_all_protobuf_json_forms() {
        for fifteen in ["15", "\"15\"", "15.0", "1.5e1", "\"1.5e1\"", " 15 "] {
            assert_eq!(parse_expiry(fifteen), Some(15), "{fifteen}");
        }
        assert_eq!(
            (parse_expiry("null"), parse_expiry("-1"), parse_expiry("2147483647")),
            (Some(0), Some(-1), Some(i32::MAX))
        );
        for invalid in ["1.5", "\"\"", "\" 15\"", "\"x\"", "2147483648", "1e10", "\"2147483648\"", "true", "[15]", "{}"]
        {
            assert_eq!(parse_expiry(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn accepts_snake_and_camel_case_and_ignores_unknown_fields() {
        let body =
            br#"{"resource_id":"r","lock_owner":"o","expiry_in_seconds":3,"more":{"a":[1,null]},"storeName":"x"}"#;
        let message = parse_try_lock("store".into(), body).unwrap();
        assert_eq!((message.store_name.as_str(), message.resource_id.as_str()), ("store", "r"));
        assert_eq!((message.lock_owner.as_str(), message.expiry_in_seconds), ("o", 3));
        let empty = parse_unlock("store".into(), b"").unwrap();
        assert_eq!((empty.resource_id.as_str(), empty.lock_owner.as_str()), ("", ""));
        let null = parse_unlock("store".into(), br#"{"resourceId":null,"lockOwner":"o"}"#).unwrap();
        assert_eq!((null.resource_id.as_str(), null.lock_owner.as_str()), ("", "o"));
    }

    #[test]
    fn invalid_body_returns_malformed_error() {
        for invalid in [
            "{",
            "null",
            "[]",
            "\"x\"",
            "{} x",
            " ",
            r#"{"resourceId":1}"#,
            r#"{"storeName":1}"#,
            r#"{"resourceId":"a","resource_id":"b"}"#,
            "{\"resourceId\":\"\u{1}\"}",
        ] {
            let error = parse_unlock("store".into(), invalid.as_bytes()).unwrap_err();
            assert!(matches!(error, DaprError::MalformedRequest(_)), "{invalid}: {error}");
        }
        assert!(parse_unlock("store".into(), b"{\"resourceId\":\"\xff\"}").is_err(), "not UTF-8");
    }
}
