//! Makes client-supplied text safe to include in messages.

/// The maximum number of bytes of a word that a message includes.
const DISPLAYED_BYTES_MAX: usize = 128;

/// Truncates an argument and replaces non-printable bytes with `?`.
pub(crate) fn printable(word: &[u8]) -> String {
    let to_char = |byte: &u8| if byte.is_ascii_graphic() || *byte == b' ' { char::from(*byte) } else { '?' };
    word.iter().take(DISPLAYED_BYTES_MAX).map(to_char).collect()
}

/// Like `printable`, but in lower case. Truncation does not affect matching, because all known names are shorter than
/// the limit.
pub(crate) fn printable_lowercase(word: &[u8]) -> String {
    printable(word).to_ascii_lowercase()
}
