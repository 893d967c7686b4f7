//! Text that a person typed: into a variable, a file or a command line.
//!
//! The same line `NAME="prod "` can give a program different values. A shell makes `prod ` of it, and
//! `docker run --env-file` makes `"prod "`. Both must mean the same namespace. So quotes and blanks around a text are
//! removed until none are left. A text that may be a slip is refused, and the error shows the right form.

mod credential;
mod file;
mod path;

use std::borrow::Cow;
use std::ffi::OsString;
use std::fmt;

pub(crate) use self::credential::Credential;
pub use self::credential::{holds_credential, shown_path};
pub use self::file::{NotText, Secret, decode, read_bytes, read_text};
pub use self::path::{Misplaced, check_path};

/// Quotes that people and word processors put around a text.
const PAIRS: [(char, char); 5] = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’'), ('„', '“')];

/// The end of the name of a companion variable. If the companion has the same text, the text is taken literally.
/// `leasehold lock` sets it for its command where cleaning would change a text.
pub const VERBATIM: &str = "_VERBATIM";

/// A text without the quotes and blanks around it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cleaned {
    /// The text. If it is empty, nothing was set.
    pub text: String,
    /// What was removed from its ends.
    pub removed: Option<Removed>,
}

/// What was removed around a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Removed {
    /// White space, line ends, a byte order mark, characters without width.
    Blanks,
    /// Pairs of quotes, perhaps with blanks.
    Quotes,
}

/// Why a text cannot be taken as it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Flaw {
    text: String,
    problem: Problem,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Problem {
    LoneQuote(char),
    Comment,
    Unreplaced,
    Hidden(char),
}

impl fmt::Display for Removed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Blanks => "blanks",
            Self::Quotes => "quotes",
        })
    }
}

impl fmt::Display for Flaw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { text, problem } = self;
        let right: String = match problem {
            Problem::LoneQuote(quote) => {
                write!(f, "{text:?} has an unmatched {quote} at one end")?;
                text.trim_matches(['"', '\'']).into()
            }
            Problem::Comment => {
                let before = before_comment(text).map_or("", bare);
                return write!(
                    f,
                    "{text:?} contains a comment, which a shell strips but other tools do not: write {before} instead. \
                     For a literal #, use both kinds of quotes: \"'{text}'\""
                );
            }
            Problem::Unreplaced => {
                return write!(
                    f,
                    "{text:?} contains a variable, which a shell expands but other tools do not: write its value \
                     instead. For a literal $, use the command-line flag"
                );
            }
            Problem::Hidden(control) if control.is_control() => {
                return write!(
                    f,
                    "{text:?} contains a line break or another control character: write it on one line, without \
                     control characters"
                );
            }
            Problem::Hidden(hidden) => {
                write!(f, "{text:?} contains an invisible character (U+{:04X})", u32::from(*hidden))?;
                text.chars().filter(|c| !is_hidden(*c) && !is_joiner(*c)).collect()
            }
        };
        if right.is_empty() { Ok(()) } else { write!(f, ": write {right}") }
    }
}

impl std::error::Error for Flaw {}

/// Reads a variable. An empty one counts as not set.
pub fn variable(name: &str) -> Result<Option<Cleaned>, Flaw> {
    match std::env::var_os(name) {
        Some(raw) => variable_text(&raw, std::env::var_os(name.to_owned() + VERBATIM).as_ref()),
        None => Ok(None),
    }
}

/// Cleans the text `raw` of a variable, whose companion with [`VERBATIM`] may be set. If it is not UTF-8, it counts as
/// not set: no setting has such a text.
pub fn variable_text(raw: &OsString, verbatim: Option<&OsString>) -> Result<Option<Cleaned>, Flaw> {
    let Some(text) = raw.to_str() else { return Ok(None) };
    let cleaned = if verbatim == Some(raw) { Cleaned { text: text.into(), removed: None } } else { clean(text)? };
    Ok(Some(cleaned).filter(|cleaned| !cleaned.text.is_empty()))
}

/// Removes blanks and pairs of quotes from the ends, in whatever order they come. A text that a shell has already
/// unquoted gives the same result.
pub fn clean(text: &str) -> Result<Cleaned, Flaw> {
    let bare = bare(text);
    let flaw = |problem| Flaw { text: bare.into(), problem };
    let removed = match trimmed(text) {
        _ if bare == text => None,
        blanks if blanks == bare => Some(Removed::Blanks),
        _ => Some(Removed::Quotes),
    };
    if removed != Some(Removed::Quotes) && before_comment(bare).is_some() {
        return Err(flaw(Problem::Comment));
    }
    if !trimmed(text).starts_with('\'') && has_variable(bare) {
        return Err(flaw(Problem::Unreplaced));
    }
    if let Some(quote) = ['"', '\''].into_iter().find(|quote| bare.starts_with(*quote) || bare.ends_with(*quote)) {
        return Err(flaw(Problem::LoneQuote(quote)));
    }
    if let Some(hidden) = hidden_in(bare) {
        return Err(flaw(Problem::Hidden(hidden)));
    }
    Ok(Cleaned { text: bare.into(), removed })
}

/// Cleans a list with commas, `HOST:PORT,HOST:PORT` or `ID=HOST:PORT,…`, and each of its parts. Empty parts are left
/// out.
pub fn clean_list(text: &str) -> Result<String, Flaw> {
    let mut list = Vec::new();
    for item in bare(text).split(',') {
        let parts: Result<Vec<_>, _> = item.splitn(2, '=').map(|part| clean(part).map(|part| part.text)).collect();
        list.push(parts?.join("="));
    }
    list.retain(|item| !item.is_empty());
    Ok(list.join(","))
}

/// Returns an address without the quotes and blanks around it, or around the list that it comes from. No address has
/// any of its own.
#[must_use]
pub fn clean_address(text: &str) -> &str {
    text.trim_matches(|c| is_blank(c) || PAIRS.iter().any(|(open, close)| c == *open || c == *close))
}

/// Returns a text without the blanks at its ends. It keeps quotes, which may be meant: a shell or a config file has
/// already removed its own.
#[must_use]
pub fn trimmed(text: &str) -> &str {
    text.trim_matches(is_blank)
}

/// Returns whether a pair of quotes stands around the text.
#[must_use]
pub fn is_quoted(text: &str) -> bool {
    inside_quotes(text).is_some()
}

/// Returns the first invisible character of a text, if it has one.
#[must_use]
pub fn hidden_in(text: &str) -> Option<char> {
    let may_join = joins_letters(text);
    text.chars().find(|c| is_hidden(*c) || (!may_join && is_joiner(*c)))
}

/// Some scripts need joiners between letters, and so do pictures that are made of several.
fn joins_letters(text: &str) -> bool {
    text.chars().any(|c| !c.is_ascii() && !is_hidden(c) && !is_joiner(c))
}

/// Returns the text with escapes for all characters that are invisible or look like others, and for blanks at its ends.
#[must_use]
pub fn written_out(text: &str) -> Cow<'_, str> {
    if deceptive_in(text).is_none() && !text.starts_with(' ') && !text.ends_with(' ') {
        return text.into();
    }
    let may_join = joins_letters(text);
    let inner = text.trim_start_matches(' ').len();
    let (first, last) = (text.len() - inner, text.trim_end_matches(' ').len());
    let mut out = String::with_capacity(text.len() + 8);
    for (at, c) in text.char_indices() {
        let is_end = c == ' ' && (at < first || at >= last);
        if c.is_control() {
            out.extend(c.escape_debug());
        } else if is_end || is_hidden(c) || (is_joiner(c) && !may_join) || looks_alike(c) {
            out.extend(c.escape_unicode());
        } else {
            out.push(c);
        }
    }
    out.into()
}

/// Returns the first character that makes a text look like another one. This is an invisible character, a blank of
/// another kind, or an accent apart from its letter.
#[must_use]
pub fn deceptive_in(text: &str) -> Option<char> {
    hidden_in(text).or_else(|| text.chars().find(|c| looks_alike(*c)))
}

/// Returns whether this is a blank of another kind, or an accent apart from its letter.
fn looks_alike(c: char) -> bool {
    (c.is_whitespace() && c != ' ') || ('\u{300}'..='\u{36f}').contains(&c)
}

fn bare(text: &str) -> &str {
    let mut rest = trimmed(text);
    while let Some(inside) = inside_quotes(rest) {
        rest = trimmed(inside);
    }
    rest
}

/// Returns the text before a `#` that begins a comment for a shell, if there is one.
fn before_comment(text: &str) -> Option<&str> {
    let mut before = text.match_indices('#').filter_map(|(at, _)| text.get(..at));
    before.find(|before| before.ends_with(is_blank))
}

/// Finds `$NAME`, `${NAME}` and `$(…)`.
fn has_variable(text: &str) -> bool {
    text.split('$').skip(1).any(|after| after.starts_with(|c: char| c.is_ascii_alphabetic() || "_{(".contains(c)))
}

/// Returns the text inside a pair of quotes. `"a","b"` is not in quotes, though it begins and ends with one.
fn inside_quotes(text: &str) -> Option<&str> {
    let inside = |(open, close): &(char, char)| text.strip_prefix(*open)?.strip_suffix(*close);
    PAIRS.iter().find_map(|pair| inside(pair).filter(|inside| !inside.contains([pair.0, pair.1])))
}

fn is_blank(c: char) -> bool {
    c.is_whitespace() || is_joiner(c) || (is_hidden(c) && !c.is_control())
}

/// Returns whether this is a control character, or one without width that no script needs.
fn is_hidden(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{ad}' | '\u{200b}' | '\u{2060}'..='\u{2064}' | '\u{feff}' | '\u{fff9}'..='\u{fffb}')
}

/// Returns whether this joins or parts letters, or says in which direction text runs.
fn is_joiner(c: char) -> bool {
    matches!(c, '\u{200c}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(raw: &str) -> String {
        clean(raw).unwrap().text
    }

    #[test]
    fn one_line_means_the_same_whoever_has_read_it() {
        // On the left is what `docker run --env-file` leaves, on the right what a shell does.
        for (kept, unquoted) in [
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
            assert_eq!(text(kept), text(unquoted), "{kept:?}");
            assert_eq!(text(&text(kept)), text(kept), "{kept:?}");
        }
    }

    #[test]
    fn what_stands_around_a_text_is_taken_off() {
        for raw in
            ["prod\r\n", "\u{a0}prod\u{a0}", "\u{feff}prod", "\u{200b}prod", "\u{202a}prod", "“prod”", "\t'prod' \n\n"]
        {
            assert_eq!(text(raw), "prod", "{raw:?}");
        }
        assert_eq!(clean("prod").unwrap().removed, None);
        assert_eq!(clean(" prod").unwrap().removed, Some(Removed::Blanks));
        assert_eq!(clean("'prod' ").unwrap().removed, Some(Removed::Quotes));
    }

    #[test]
    fn what_is_inside_stays() {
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
            assert_eq!(text(whole), whole);
        }
    }

    #[test]
    fn signs_in_quotes_are_text_as_for_a_shell() {
        assert_eq!(text("'team #1'"), "team #1");
        assert_eq!(text("\"'team #1'\""), "team #1");
        assert_eq!(text("'$team'"), "$team");
    }

    #[test]
    fn what_looks_like_another_text_is_found() {
        assert_eq!(deceptive_in("team\u{a0}a"), Some('\u{a0}'));
        assert_eq!(deceptive_in("a\u{1b}[0m"), Some('\u{1b}'));
        assert_eq!(deceptive_in("Ko\u{308}ln"), Some('\u{308}'));
        assert_eq!(deceptive_in("team Köln"), None);
    }

    #[test]
    fn what_nobody_sees_is_written_out() {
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
            assert_eq!(written_out(text), shown, "{text:?}");
        }
    }

    #[test]
    fn a_slip_is_refused_with_the_right_form() {
        for (raw, right) in [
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
            let refusal = clean(raw).unwrap_err().to_string();
            assert!(refusal.ends_with(right), "{raw:?}: {refusal}");
        }
    }

    #[test]
    fn lists_are_cleaned_as_a_whole_and_in_their_parts() {
        for raw in ["\"a:1,b:2\"", "\"a:1\",\"b:2\"", " a:1, b:2,", "a:1,\r\n  b:2\r\n", "'a:1, \"b:2\"'"] {
            assert_eq!(clean_list(raw).unwrap(), "a:1,b:2", "{raw:?}");
        }
        assert_eq!(clean_list("1=\"a:1\", 2 = 'b:2'").unwrap(), "1=a:1,2=b:2");
        assert!(clean_list("\"a:1,b:2").is_err());
        assert_eq!("\"a:1, b:2\"".split(',').map(clean_address).collect::<Vec<_>>(), ["a:1", "b:2"]);
    }

    #[test]
    fn a_variable_that_is_set_to_nothing_is_not_set() {
        let read = |raw: &str, verbatim: Option<&str>| {
            let cleaned = variable_text(&raw.into(), verbatim.map(Into::into).as_ref()).unwrap();
            cleaned.map(|cleaned| cleaned.text)
        };
        for nothing in ["", " ", "\"\"", "''", "\r\n", "\u{feff}"] {
            assert_eq!(read(nothing, None), None, "{nothing:?}");
        }
        assert_eq!(read("'a'", Some("'a'")).as_deref(), Some("'a'"), "said to be meant to the letter");
        assert_eq!(read("'a'", Some("'b'")).as_deref(), Some("a"), "set anew since");
    }
}
