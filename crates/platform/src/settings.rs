//! Normalizes user-supplied text from environment variables, files and the command line.
//!
//! The line `NAME="prod "` yields different values depending on what reads it: a shell passes `prod `, while `docker
//! run --env-file` passes `"prod "`. Both must mean the same namespace, so surrounding quotes and whitespace are
//! stripped repeatedly. Text that looks like a mistake is rejected with an error that shows the correct form.
//!
//! Characters inside the value are kept. A shell may have removed its quotes already, so `it's` and `team a` are valid.

mod credential;
mod file;
mod path;

use std::borrow::Cow;
use std::ffi::OsString;
use std::fmt;

pub(crate) use self::credential::CredentialKind;
pub use self::credential::{contains_credential, display_path};
pub use self::file::{EncodingError, Secret, decode_text, read_bytes, read_limited, read_text};
pub use self::path::{InvalidPath, check_path};

/// The quotes of a shell.
const QUOTES: [char; 2] = ['"', '\''];
/// Opening and closing quotes, including the typographic ones that word processors insert.
const QUOTE_PAIRS: [(char, char); 5] = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’'), ('„', '“')];

/// The suffix of a companion environment variable. If `NAME_VERBATIM` has the same value as `NAME`, that value is used
/// without cleaning. `leasehold lock` sets the companion for its child process when cleaning would change a value.
pub const VERBATIM_SUFFIX: &str = "_VERBATIM";

/// Text with its surrounding quotes and whitespace removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CleanedText {
    /// The cleaned text. Empty means unset.
    pub text: String,
    /// The kind of characters removed, if any.
    pub removed: Option<RemovedChars>,
}

/// The kind of characters that were removed from around a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemovedChars {
    /// Whitespace, line breaks, a byte order mark or zero-width characters.
    Whitespace,
    /// Pairs of quotes, and possibly whitespace.
    Quotes,
}

/// An error for text that is probably not what the user intended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvalidText(String);

impl fmt::Display for RemovedChars {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Whitespace => "blanks",
            Self::Quotes => "quotes",
        })
    }
}

impl fmt::Display for InvalidText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for InvalidText {}

/// Reads and cleans an environment variable. An empty value is treated as unset.
pub fn read_env_var(name: &str) -> Result<Option<CleanedText>, InvalidText> {
    match std::env::var_os(name) {
        Some(raw) => clean_env_value(&raw, std::env::var_os(name.to_owned() + VERBATIM_SUFFIX).as_ref()),
        None => Ok(None),
    }
}

/// Cleans a variable's value, unless it equals `verbatim`, the value of its [`VERBATIM_SUFFIX`] companion. A value that
/// is not UTF-8 is treated as unset, because it is not valid for any setting.
pub fn clean_env_value(raw: &OsString, verbatim: Option<&OsString>) -> Result<Option<CleanedText>, InvalidText> {
    let Some(text) = raw.to_str() else { return Ok(None) };
    let cleaned = if verbatim == Some(raw) { CleanedText { text: text.into(), removed: None } } else { clean(text)? };
    Ok(Some(cleaned).filter(|cleaned| !cleaned.text.is_empty()))
}

/// Strips surrounding whitespace and pairs of quotes, in any order. The result is the same whether or not a shell has
/// already unquoted the text.
pub fn clean(text: &str) -> Result<CleanedText, InvalidText> {
    let bare = unquote(text);
    let removed = match trim_whitespace(text) {
        _ if bare == text => None,
        trimmed if trimmed == bare => Some(RemovedChars::Whitespace),
        _ => Some(RemovedChars::Quotes),
    };
    let write = |intended: &str| if intended.is_empty() { String::new() } else { format!(": write {intended}") };
    let problem = if let Some(before) = text_before_comment(bare).filter(|_| removed != Some(RemovedChars::Quotes)) {
        format!(
            "contains a comment, which a shell strips but other tools do not: write {} instead. For a literal #, use \
             both kinds of quotes: \"'{bare}'\"",
            unquote(before)
        )
    } else if !trim_whitespace(text).starts_with('\'') && has_shell_variable(bare) {
        "contains a variable, which a shell expands but other tools do not: write its value instead. For a literal $, \
         use the command-line flag"
            .to_owned()
    } else if let Some(quote) = QUOTES.into_iter().find(|quote| bare.starts_with(*quote) || bare.ends_with(*quote)) {
        format!("has an unmatched {quote} at one end{}", write(bare.trim_matches(QUOTES)))
    } else if bare.contains(char::is_control) {
        "contains a line break or another control character: write it on one line, without control characters"
            .to_owned()
    } else if let Some(hidden) = find_invisible_char(bare) {
        let visible = bare.replace(|c| is_invisible(c) || is_joiner_or_bidi_control(c), "");
        format!("contains an invisible character (U+{:04X}){}", u32::from(hidden), write(&visible))
    } else {
        return Ok(CleanedText { text: bare.into(), removed });
    };
    Err(InvalidText(format!("{bare:?} {problem}")))
}

/// Cleans a comma-separated list (`HOST:PORT,HOST:PORT` or `ID=HOST:PORT,…`) and each of its items. Empty items are
/// dropped.
pub fn clean_list(text: &str) -> Result<String, InvalidText> {
    let mut list = Vec::new();
    for item in unquote(text).split(',') {
        let parts: Result<Vec<_>, _> = item.splitn(2, '=').map(|part| clean(part).map(|part| part.text)).collect();
        list.push(parts?.join("="));
    }
    list.retain(|item| !item.is_empty());
    Ok(list.join(","))
}

/// Trims quotes, including unmatched ones, and whitespace from an address. An unmatched quote remains when a quoted
/// list is split into its addresses.
#[must_use]
pub fn trim_quotes_and_whitespace(text: &str) -> &str {
    text.trim_matches(|c| is_trimmable(c) || QUOTE_PAIRS.iter().any(|(open, close)| c == *open || c == *close))
}

/// Trims whitespace but keeps quotes, which may be intentional: the shell or config parser has already removed its own.
#[must_use]
pub fn trim_whitespace(text: &str) -> &str {
    text.trim_matches(is_trimmable)
}

/// Returns whether the text is enclosed in a pair of quotes.
#[must_use]
pub fn is_quoted(text: &str) -> bool {
    strip_quote_pair(text).is_some()
}

/// Returns the first invisible character in the text, if any.
#[must_use]
pub fn find_invisible_char(text: &str) -> Option<char> {
    let may_join = may_need_joiners(text);
    text.chars().find(|c| is_invisible(*c) || (!may_join && is_joiner_or_bidi_control(*c)))
}

/// Returns whether the text has visible non-ASCII characters. Some scripts and emoji sequences need joiners.
fn may_need_joiners(text: &str) -> bool {
    text.chars().any(|c| !c.is_ascii() && !is_invisible(c) && !is_joiner_or_bidi_control(c))
}

/// Escapes invisible and lookalike characters, and leading and trailing spaces.
#[must_use]
pub fn escape_confusables(text: &str) -> Cow<'_, str> {
    if find_confusable_char(text).is_none() && !text.starts_with(' ') && !text.ends_with(' ') {
        return text.into();
    }
    let may_join = may_need_joiners(text);
    let inner = text.trim_start_matches(' ').len();
    let (first, last) = (text.len() - inner, text.trim_end_matches(' ').len());
    let mut out = String::with_capacity(text.len() + 8);
    for (at, c) in text.char_indices() {
        let is_end = c == ' ' && (at < first || at >= last);
        if c.is_control() {
            out.extend(c.escape_debug());
        } else if is_end || is_invisible(c) || (is_joiner_or_bidi_control(c) && !may_join) || is_lookalike(c) {
            out.extend(c.escape_unicode());
        } else {
            out.push(c);
        }
    }
    out.into()
}

/// Returns the first character that could make the text look like a different one: an invisible character, whitespace
/// other than a space, or a combining accent.
#[must_use]
pub fn find_confusable_char(text: &str) -> Option<char> {
    find_invisible_char(text).or_else(|| text.chars().find(|c| is_lookalike(*c)))
}

/// Returns whether `c` is whitespace other than a space, or a combining accent.
fn is_lookalike(c: char) -> bool {
    (c.is_whitespace() && c != ' ') || ('\u{300}'..='\u{36f}').contains(&c)
}

fn unquote(text: &str) -> &str {
    let mut rest = trim_whitespace(text);
    while let Some(inside) = strip_quote_pair(rest) {
        rest = trim_whitespace(inside);
    }
    rest
}

/// Returns the text before a `#` that a shell would treat as the start of a comment, if there is one.
fn text_before_comment(text: &str) -> Option<&str> {
    let mut before = text.match_indices('#').filter_map(|(at, _)| text.get(..at));
    before.find(|before| before.ends_with(is_trimmable))
}

/// Returns whether the text contains `$NAME`, `${NAME}` or `$(…)`.
fn has_shell_variable(text: &str) -> bool {
    text.split('$').skip(1).any(|after| after.starts_with(|c: char| c.is_ascii_alphabetic() || "_{(".contains(c)))
}

/// Returns the text inside a pair of quotes. `"a","b"` does not count as quoted, although it starts and ends with a
/// quote.
fn strip_quote_pair(text: &str) -> Option<&str> {
    let inside = |(open, close): &(char, char)| text.strip_prefix(*open)?.strip_suffix(*close);
    QUOTE_PAIRS.iter().find_map(|pair| inside(pair).filter(|inside| !inside.contains([pair.0, pair.1])))
}

fn is_trimmable(c: char) -> bool {
    c.is_whitespace() || is_joiner_or_bidi_control(c) || (is_invisible(c) && !c.is_control())
}

/// Returns whether `c` is a control character, or a zero-width character that no writing system needs.
fn is_invisible(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{ad}' | '\u{200b}' | '\u{2060}'..='\u{2064}' | '\u{feff}' | '\u{fff9}'..='\u{fffb}')
}

fn is_joiner_or_bidi_control(c: char) -> bool {
    matches!(c, '\u{200c}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cleaned_text(raw: &str) -> String {
        clean(raw).unwrap().text
    }

    #[test]
    fn env_file_and_shell_values_clean_to_same_text() {
        // Each pair is the value from `docker run --env-file` and the value from a shell.
        for (env_file_value, unquoted) in [
            ("\"prod\"", "prod"),
            ("'prod'", "prod"),
            ("prod ", "prod"),
            ("\" prod \"", " prod "),
            ("'\"prod\"'", "\"prod\""),
            ("\"it's\"", "it's"),
            ("prod\r", "prod\r"),
            ("\"\"", ""),
            ("'a b'", "a b"),
        ] {
            assert_eq!(cleaned_text(env_file_value), cleaned_text(unquoted), "{env_file_value:?}");
            assert_eq!(cleaned_text(&cleaned_text(env_file_value)), cleaned_text(env_file_value), "{env_file_value:?}");
        }
    }

    #[test]
    fn surrounding_quotes_and_whitespace_are_removed() {
        for raw in
            ["prod\r\n", "\u{a0}prod\u{a0}", "\u{feff}prod", "\u{200b}prod", "\u{202a}prod", "“prod”", "\t'prod' \n\n"]
        {
            assert_eq!(cleaned_text(raw), "prod", "{raw:?}");
        }
        assert_eq!(clean("prod").unwrap().removed, None);
        assert_eq!(clean(" prod").unwrap().removed, Some(RemovedChars::Whitespace));
        assert_eq!(clean("'prod' ").unwrap().removed, Some(RemovedChars::Quotes));
    }

    #[test]
    fn inner_characters_are_preserved() {
        for whole in [
            "it's",
            "a \"b\" c",
            "team a",
            "team#1",
            "#1",
            "ünïcode",
            "می\u{200c}خواهم",
            "👩\u{200d}🚀",
            "a=b,c",
            "5$",
            "$5",
        ] {
            assert_eq!(cleaned_text(whole), whole);
        }
    }

    #[test]
    fn quoted_hash_and_dollar_are_literal() {
        assert_eq!(cleaned_text("'team #1'"), "team #1");
        assert_eq!(cleaned_text("\"'team #1'\""), "team #1");
        assert_eq!(cleaned_text("'$team'"), "$team");
    }

    #[test]
    fn confusable_characters_are_detected() {
        assert_eq!(find_confusable_char("team\u{a0}a"), Some('\u{a0}'));
        assert_eq!(find_confusable_char("a\u{1b}[0m"), Some('\u{1b}'));
        assert_eq!(find_confusable_char("Ko\u{308}ln"), Some('\u{308}'));
        assert_eq!(find_confusable_char("team Köln"), None);
    }

    #[test]
    fn invisible_and_confusable_characters_are_escaped() {
        for (text, shown) in [
            ("nightly job", "nightly job"),
            ("nightly\u{a0}job", "nightly\\u{a0}job"),
            ("nightly job\u{200b}", "nightly job\\u{200b}"),
            ("\u{feff}nightly", "\\u{feff}nightly"),
            ("night\u{ad}ly", "night\\u{ad}ly"),
            ("nightly ", "nightly\\u{20}"),
            (" a b", "\\u{20}a b"),
            (" ", "\\u{20}"),
            ("Ko\u{308}ln", "Ko\\u{308}ln"),
            ("a\nb", "a\\nb"),
            ("Köln 👩\u{200d}🚀", "Köln 👩\u{200d}🚀"),
        ] {
            assert_eq!(escape_confusables(text), shown, "{text:?}");
        }
    }

    #[test]
    fn likely_mistake_is_rejected_with_suggestion() {
        for (raw, suggestion) in [
            ("\"prod", "write prod"),
            ("prod'", "write prod"),
            ("pr\u{200b}od", "(U+200B): write prod"),
            ("prod\nEXTRA=1", "write it on one line, without control characters"),
            ("pr\u{200d}od", "(U+200D): write prod"),
            ("'", "has an unmatched ' at one end"),
            ("prod # of the shop", "For a literal #, use both kinds of quotes: \"'prod # of the shop'\""),
            ("\"prod\" # of the shop", "use both kinds of quotes: \"'\"prod\" # of the shop'\""),
            ("prod\t#1", "For a literal #, use both kinds of quotes: \"'prod\t#1'\""),
            ("$STAGE", "use the command-line flag"),
            ("\"${STAGE}-jobs\"", "use the command-line flag"),
        ] {
            let error = clean(raw).unwrap_err().to_string();
            assert!(error.ends_with(suggestion), "{raw:?}: {error}");
        }
    }

    #[test]
    fn list_and_its_items_are_cleaned() {
        for raw in ["\"a:1,b:2\"", "\"a:1\",\"b:2\"", " a:1, b:2,", "a:1,\r\n  b:2\r\n", "'a:1, \"b:2\"'"] {
            assert_eq!(clean_list(raw).unwrap(), "a:1,b:2", "{raw:?}");
        }
        assert_eq!(clean_list("1=\"a:1\", 2 = 'b:2'").unwrap(), "1=a:1,2=b:2");
        assert!(clean_list("\"a:1,b:2").is_err());
        assert_eq!("\"a:1, b:2\"".split(',').map(trim_quotes_and_whitespace).collect::<Vec<_>>(), ["a:1", "b:2"]);
    }

    #[test]
    fn empty_env_var_is_unset_and_verbatim_value_is_kept() {
        let read = |raw: &str, verbatim: Option<&str>| {
            let cleaned = clean_env_value(&raw.into(), verbatim.map(Into::into).as_ref()).unwrap();
            cleaned.map(|cleaned| cleaned.text)
        };
        for empty in ["", " ", "\"\"", "''", "\r\n", "\u{feff}"] {
            assert_eq!(read(empty, None), None, "{empty:?}");
        }
        assert_eq!(read("'a'", Some("'a'")).as_deref(), Some("'a'"), "marked as verbatim");
        assert_eq!(read("'a'", Some("'b'")).as_deref(), Some("a"), "changed since");
    }
}
