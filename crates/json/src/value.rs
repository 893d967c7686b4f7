//! JSON for the value that a holder can publish with its grant.

use serde::Serialize;

/// A value: a string if it is valid UTF-8, and hexadecimal otherwise.
#[derive(Debug, Serialize)]
pub struct ValueJson {
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_hex: Option<String>,
}

impl From<&[u8]> for ValueJson {
    fn from(value: &[u8]) -> Self {
        match std::str::from_utf8(value) {
            Ok(text) => Self { value: Some(text.to_owned()), value_hex: None },
            Err(_) => Self { value: None, value_hex: Some(hex::encode(value)) },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_is_serialized_as_text_if_utf8_else_as_hex() {
        let json = |value: &[u8]| serde_json::to_string(&ValueJson::from(value)).unwrap();
        assert_eq!(json(b"10.0.0.7"), r#"{"value":"10.0.0.7"}"#);
        assert_eq!(json(&[0xff, 0x01]), r#"{"value":null,"value_hex":"ff01"}"#);
    }
}
