//! Maps Redis keys to lock names, Redis values to owners, and hold counts to the values of grants.

use bytes::Bytes;

/// Marks an owner that is a hex-encoded value.
const HEX_PREFIX: &str = "hex:";
/// A reentrant lock stores its hold count as the value of its grant, where `leasehold get` shows it.
const HOLD_COUNT_PREFIX: &str = "hold-count=";
/// Maximum number of key bytes to quote in an error message.
const DISPLAYED_BYTES_MAX: usize = 64;

/// Returns the lock name for a key, or an error message if the key is invalid.
pub fn key_to_lock_name(key: &[u8]) -> Result<&str, String> {
    match std::str::from_utf8(key) {
        Ok(name) if !name.chars().any(char::is_control) => Ok(name),
        _ => {
            let escaped = key[..key.len().min(DISPLAYED_BYTES_MAX)].escape_ascii();
            let ellipsis = if key.len() > DISPLAYED_BYTES_MAX { "…" } else { "" };
            Err(format!("'{escaped}{ellipsis}' is not a valid lock name: it must be UTF-8 without control characters"))
        }
    }
}

/// Encodes a value as an owner. Distinct values map to distinct owners.
///
/// A value is hex-encoded if it is empty, is not printable text, or itself starts with the hex prefix.
#[must_use]
pub fn value_to_owner(value: &[u8]) -> String {
    match std::str::from_utf8(value) {
        Ok(text) if !text.is_empty() && !text.starts_with(HEX_PREFIX) && !text.chars().any(char::is_control) => {
            text.to_owned()
        }
        _ => value.iter().fold(HEX_PREFIX.to_owned(), |mut owner, byte| {
            for digit in [byte >> 4, byte & 15] {
                owner.push(char::from_digit(u32::from(digit), 16).unwrap_or_default());
            }
            owner
        }),
    }
}

/// Decodes an owner into a Redis value.
#[must_use]
pub fn owner_to_value(owner: &str) -> Bytes {
    owner.strip_prefix(HEX_PREFIX).and_then(from_hex).unwrap_or_else(|| Bytes::copy_from_slice(owner.as_bytes()))
}

#[must_use]
pub fn encode_hold_count(count: i64) -> Vec<u8> {
    format!("{HOLD_COUNT_PREFIX}{count}").into_bytes()
}

#[must_use]
pub fn decode_hold_count(grant_value: &[u8]) -> Option<i64> {
    std::str::from_utf8(grant_value.strip_prefix(HOLD_COUNT_PREFIX.as_bytes())?).ok()?.parse().ok()
}

/// Decodes hex digits. Accepts only lowercase ones, as written by [`value_to_owner`], so that a similar-looking owner
/// from another API is left unchanged.
fn from_hex(digits: &str) -> Option<Bytes> {
    let digit = |byte: u8| match byte {
        b'0'..=b'9' => Some(byte - b'0'),
        b'a'..=b'f' => Some(byte - b'a' + 10),
        _ => None,
    };
    let pairs = digits.as_bytes().chunks(2);
    pairs.map(|pair| if let [high, low] = pair { Some(digit(*high)? << 4 | digit(*low)?) } else { None }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_round_trip_and_printable_text_is_unchanged() {
        let all: Vec<u8> = (0..=255).collect();
        for bytes in [b"worker-7".as_slice(), "Zoë".as_bytes(), b"", b"hex:", b"hex:00", b"a\nb", b"\xff\x00", &all] {
            assert_eq!(owner_to_value(&value_to_owner(bytes)), bytes);
        }
        assert_eq!(value_to_owner(b"worker-7"), "worker-7");
        assert_eq!(value_to_owner(b"\x00\xff"), "hex:00ff");
        assert_eq!(value_to_owner(b""), "hex:");
    }

    #[test]
    fn hex_prefixed_text_does_not_collide_with_binary_value() {
        assert_ne!(value_to_owner(b"hex:00ff"), value_to_owner(b"\x00\xff"));
        assert_eq!(owner_to_value("hex:AB"), "hex:AB", "not our encoding");
        assert_eq!(owner_to_value("hex:abc"), "hex:abc");
    }

    #[test]
    fn invalid_key_is_escaped_and_truncated_in_error() {
        assert_eq!(key_to_lock_name("jobs/é".as_bytes()), Ok("jobs/é"));
        assert!(key_to_lock_name(b"a\xff").unwrap_err().contains("'a\\xff'"));
        assert!(key_to_lock_name(b"a\nb").unwrap_err().contains("'a\\nb'"));
        assert!(key_to_lock_name(&[0; 1000]).unwrap_err().len() < 400);
    }
}
