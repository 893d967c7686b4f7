//! Texts of clients in messages: bounded, and safe to print.

/// A message shows at most so many bytes of a word.
const DISPLAYED_BYTES_MAX: usize = 128;

/// A word as a message shows it: printable, and cut if it is long.
pub(crate) fn printable(word: &[u8]) -> String {
    let truncated = &word[..word.len().min(DISPLAYED_BYTES_MAX)];
    truncated
        .iter()
        .map(|byte| if byte.is_ascii_graphic() || *byte == b' ' { char::from(*byte) } else { '?' })
        .collect()
}

/// A word in lower case. A long word is cut, because it is longer than any known name.
pub(crate) fn printable_lowercase(word: &[u8]) -> String {
    printable(word).to_ascii_lowercase()
}
