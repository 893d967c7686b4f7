//! Deserialization, validation and truncation of the strings in commands.

use std::fmt;

use serde::de::{Deserializer, Error, Visitor};

/// Returns whether `text` contains control characters. Has a fast path for printable ASCII, the common case.
pub fn has_control_chars(text: &str) -> bool {
    // Unlike `all`, a fold has no early exit, so the compiler vectorizes it.
    !text.bytes().fold(true, |all, byte| all & matches!(byte, b' '..=b'~')) && text.chars().any(char::is_control)
}

/// Returns at most `bytes_max` bytes of `text`, without splitting a character.
#[must_use]
pub fn truncated(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}

struct StringVisitor;

impl Visitor<'_> for StringVisitor {
    type Value = String;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<String, E> {
        Ok(text.to_owned())
    }

    fn visit_string<E: Error>(self, text: String) -> Result<String, E> {
        Ok(text)
    }
}

/// Deserializes a string with a single copy, for use with `#[serde(deserialize_with)]`. Serde's default `String`
/// deserialization makes bincode zero a buffer before copying the string into it.
pub(crate) fn deserialize_string<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    deserializer.deserialize_str(StringVisitor)
}
