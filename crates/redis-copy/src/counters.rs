//! The file of `--counters`.

use std::collections::BTreeSet;

use bytes::Bytes;
use leasehold_platform::settings;

/// Returns the keys. The error message is phrased to follow the file name.
///
/// A misread line would name a key that nobody uses, and leave the real counter behind without any error. A line that
/// looks like a list item, a comment or several keys is therefore rejected, unless `is_verbatim` is set.
pub(super) fn parse(text: &str, is_verbatim: bool) -> Result<BTreeSet<Bytes>, String> {
    let mut keys = BTreeSet::new();
    for key in text.lines().map(settings::trim_quotes_and_whitespace).filter(|key| !key.is_empty()) {
        if key.contains('*') {
            return Err(format!(
                "has the pattern {key:?}: list each key, because a counter may not exist on Redis yet"
            ));
        }
        let is_separator = |c: char| c.is_whitespace() || ",;\"'`".contains(c);
        if !is_verbatim && (key.contains(is_separator) || key.starts_with(['#', '[', '-'])) {
            return Err(format!(
                "has the line {key:?}, which does not look like one key: put each key alone on its line, without \
                 comments, or add --allow-odd-counters if this is the key"
            ));
        }
        keys.insert(Bytes::from(key.to_owned()));
    }
    if keys.is_empty() { Err("is empty: list the counters, or pass --no-counters".to_owned()) } else { Ok(keys) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plain_list_of_keys_is_accepted() {
        let keys = parse(" \"fence:a\"\r\n\r\nredisson_lock_token:{lock:b}\n", false).unwrap();
        assert_eq!(Vec::from_iter(keys), ["fence:a", "redisson_lock_token:{lock:b}"]);
        for text in [
            "1) \"a\"\n2) \"b\"",
            "a  # payments",
            "#payments\na",
            "a,b",
            "a;b",
            "a\tb",
            "a\rb\r",
            "- a",
            "[\"a\"]",
            "[\n\"a\"\n]",
            "(empty array)",
        ] {
            assert!(parse(text, false).unwrap_err().contains("--allow-odd-counters"), "{text:?}");
            assert!(parse(text, true).is_ok(), "{text:?}");
        }
    }
}
