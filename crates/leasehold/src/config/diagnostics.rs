//! Line numbers and hints for errors in the config file.

use std::ops::Range;

use leasehold_platform::settings::{contains_credential, find_invisible_char};
use toml::de::{DeTable, DeValue};

/// Returns the line number of a setting such as `redis.passwords[1].user` or `listen`. Falls back to the line of the
/// enclosing table if the setting is absent.
pub(super) fn line_of_setting(text: &str, setting: &str) -> Option<usize> {
    let root = DeTable::parse(text).ok()?;
    // A flag such as `redis-listen` has the key `listen` in the `[redis]` table.
    let setting = setting.strip_prefix("redis-").map_or_else(|| setting.to_owned(), |key| format!("redis.{key}"));
    let mut table = Some(root.get_ref());
    let mut found: Option<Range<usize>> = None;
    for part in setting.split('.') {
        let (name, index) = match part.split_once('[') {
            Some((name, index)) => (name, index.trim_end_matches(']').parse::<usize>().ok()),
            None => (part, None),
        };
        let Some((key, value)) = table.into_iter().flatten().find(|(key, _)| key.get_ref() == name) else { break };
        found = Some(key.span());
        table = match (value.get_ref(), index) {
            (DeValue::Table(inner), _) => Some(inner),
            (DeValue::Array(entries), Some(index)) => entries.get(index).and_then(|entry| {
                found = Some(entry.span());
                entry.get_ref().as_table()
            }),
            _ => None,
        };
    }
    found.map(|span| line_at_offset(text, span.start))
}

fn line_at_offset(text: &str, offset: usize) -> usize {
    1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count()
}

/// Returns the line number of an error if that line may contain a password, token or secret, and so must not be shown.
pub(super) fn line_with_secret(text: &str, span: Option<Range<usize>>) -> Option<usize> {
    let number = line_at_offset(text, span?.start);
    let tables = text.lines().take(number).filter(|line| line.trim_start().starts_with('['));
    let mentions_secret = |table: &str| table.contains("password") || table.contains("tokens");
    let line = text.lines().nth(number - 1)?;
    let has_secret = tables.last().is_some_and(mentions_secret) || mentions_secret(line) || contains_credential(line);
    has_secret.then_some(number)
}

/// Returns a hint for a syntax error caused by unusual whitespace, a typographic quote, an invisible character or the
/// syntax of another format.
pub(super) fn syntax_hint(text: &str, span: Option<Range<usize>>) -> Option<String> {
    let number = line_at_offset(text, span?.start);
    let line = text.lines().nth(number - 1)?;
    let suspicious = |c: &char| !c.is_ascii() && (c.is_whitespace() || "“”„‘’".contains(*c));
    let Some(suspicious) = line.chars().find(suspicious).or_else(|| find_invisible_char(line)) else {
        return non_toml_hint(line).map(|advice| format!("line {number}: {advice}"));
    };
    let code = u32::from(suspicious);
    let advice = if suspicious.is_whitespace() {
        "replace it with a regular space"
    } else if "“”„‘’".contains(suspicious) {
        "replace it with a straight quote (\")"
    } else {
        "remove it"
    };
    Some(format!("line {number} contains the character U+{code:04X}: {advice}"))
}

/// Suggests the TOML equivalent of a line written in another config format.
fn non_toml_hint(line: &str) -> Option<String> {
    let line = line.trim();
    if line.starts_with(';') || line.starts_with("//") {
        return Some("comments start with #".to_owned());
    }
    if line.starts_with("```") {
        return Some("remove this line: it is a Markdown code fence copied along with the settings".to_owned());
    }
    let Some((key, value)) = line.split_once('=') else {
        let (key, value) = line.split_once(':')?;
        return Some(format!("use {} = {}", key.trim(), value.trim()));
    };
    let value = value.split('#').next().unwrap_or_default().trim();
    let is_bare = !value.is_empty() && !value.starts_with(['"', '\'', '[', '{']);
    (is_bare && value.parse::<f64>().is_err() && !matches!(value, "true" | "false"))
        .then(|| format!("use {} = \"{value}\", with the quotes", key.trim()))
}

/// Returns the unknown key and then the known ones, if `message` is serde's error about an unknown key.
pub(super) fn quoted_keys(message: &str) -> Option<impl Iterator<Item = &str>> {
    Some(message.strip_prefix("unknown field ")?.split('`').skip(1).step_by(2))
}

/// Suggests a known key that differs from the unknown one only in case or underscores. `message` is the serde error,
/// which lists the known keys.
pub(super) fn key_spelling_hint(message: &str) -> Option<String> {
    let mut quoted_keys = quoted_keys(message)?;
    let normalized = quoted_keys.next()?.replace('_', "-").to_lowercase();
    let suggestion = quoted_keys.find(|known| *known == normalized)?;
    Some(format!("did you mean {suggestion}?"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_lookup_finds_setting_or_enclosing_table() {
        let text = "listen = 'a'\n\n[tuning]\nheartbeat = 'b'\n[redis]\nlisten = 'c'\n[[redis.passwords]]\nuser = 'd'\n\
                    [[redis.passwords]]\nuser = 'e'\npassword-file = 'f'\n";
        for (setting, line) in [
            ("listen", Some(1)),
            ("tuning.heartbeat", Some(4)),
            ("redis-listen", Some(6)),
            ("redis.passwords[0].user", Some(8)),
            ("redis.passwords[1].password-file", Some(11)),
            ("redis.passwords[1].namespace", Some(9)),
            ("data-dir", None),
        ] {
            assert_eq!(line_of_setting(text, setting), line, "{setting}");
        }
    }

    #[test]
    fn syntax_hint_names_invisible_and_lookalike_characters() {
        for (line, code) in
            [("node-id\u{a0}= 1", "U+00A0"), ("data-dir = “/x”", "U+201C"), ("node-id =\u{200b} 1", "U+200B")]
        {
            let text = format!("bootstrap = true\n{line}\n");
            let span = toml::from_str::<toml::Table>(&text).unwrap_err().span();
            let hint = syntax_hint(&text, span).unwrap();
            assert!(hint.starts_with("line 2 ") && hint.contains(code), "{hint}");
        }
        assert_eq!(syntax_hint("a = ", Some(0..1)), None);
    }

    #[test]
    fn hints_correct_non_toml_syntax_and_misspelled_keys() {
        for (line, advice) in [
            ("; a comment", "comments start with #"),
            ("// a comment", "comments start with #"),
            ("node-id: 1", "use node-id = 1"),
            ("heartbeat = 5s # slow", "use heartbeat = \"5s\", with the quotes"),
            ("log-format = json", "use log-format = \"json\", with the quotes"),
        ] {
            assert_eq!(non_toml_hint(line).as_deref(), Some(advice), "{line}");
        }
        assert_eq!(non_toml_hint("node-id = 1"), None);
        let message = "unknown field `Node_Id`, expected one of `data-dir`, `node-id`";
        assert_eq!(key_spelling_hint(message).as_deref(), Some("did you mean node-id?"));
        assert_eq!(key_spelling_hint("unknown field `nodes`, expected `peers`"), None);
    }
}
