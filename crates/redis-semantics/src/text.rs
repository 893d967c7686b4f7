//! Makes client-supplied text safe to include in messages.

/// The maximum number of bytes of a word that a message includes.
const DISPLAYED_BYTES_MAX: usize = 128;

/// Truncates an argument and replaces non-printable bytes with `?`.
pub(crate) fn to_printable(arg: &[u8]) -> String {
    let to_char = |byte: &u8| if byte.is_ascii_graphic() || *byte == b' ' { char::from(*byte) } else { '?' };
    arg.iter().take(DISPLAYED_BYTES_MAX).map(to_char).collect()
}

/// Like `to_printable`, but in lower case. Truncation does not affect matching, because all known names are shorter
/// than the limit.
pub(crate) fn to_printable_lowercase(arg: &[u8]) -> String {
    to_printable(arg).to_ascii_lowercase()
}
