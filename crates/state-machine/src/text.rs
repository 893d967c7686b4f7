//! Reads and checks the texts of commands.

use std::fmt;

use serde::de::{Deserializer, Error, Visitor};

/// Whether the text contains control characters. Most texts are plain ASCII, which is checked faster.
pub fn has_control_chars(text: &str) -> bool {
    !text.bytes().all(|byte| matches!(byte, b' '..=b'~')) && text.chars().any(char::is_control)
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

/// For `#[serde(deserialize_with)]`: reads a text with one copy. The way in which serde reads a `String` makes bincode
/// clear memory first and copy the text there.
pub(crate) fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    deserializer.deserialize_str(StringVisitor)
}
