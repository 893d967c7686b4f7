//! Finds the line of a setting in a config file, for error messages.

use std::ops::Range;

use leasehold_platform::settings::holds_credential;
use toml::de::{DeTable, DeValue};

/// The line of a setting such as `redis.passwords[1].user` or `listen`. A setting without a line of its own gets that
/// of its table.
pub(super) fn line_of(text: &str, setting: &str) -> Option<usize> {
    let root = DeTable::parse(text).ok()?;
    // These flags are keys of a table in the file.
    let setting = match setting {
        "redis-listen" => "redis.listen",
        "redis-advertise" => "redis.advertise",
        other => other,
    };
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
                match entry.get_ref() {
                    DeValue::Table(inner) => Some(inner),
                    _ => None,
                }
            }),
            _ => None,
        };
    }
    found.map(|place| line_at(text, place.start))
}

fn line_at(text: &str, offset: usize) -> usize {
    1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count()
}

/// The line of an error if no error may show it, because it may have a password, a token or a secret in it.
pub(super) fn secret_line(text: &str, place: Option<Range<usize>>) -> Option<usize> {
    let number = line_at(text, place?.start);
    let tables = text.lines().take(number).filter(|line| line.trim_start().starts_with('['));
    let is_of_secrets = |table: &str| table.contains("password") || table.contains("tokens");
    let line = text.lines().nth(number - 1)?;
    let has_secret = tables.last().is_some_and(is_of_secrets) || is_of_secrets(line) || holds_credential(line);
    has_secret.then_some(number)
}

/// A hint at a character that looks right but is not TOML: an odd blank, or a quotation mark of a word processor.
pub(super) fn hint(text: &str, place: Option<Range<usize>>) -> Option<String> {
    let number = line_at(text, place?.start);
    let line = text.lines().nth(number - 1)?;
    let odd = |c: &char| !c.is_ascii() && (c.is_whitespace() || "“”„‘’".contains(*c));
    let Some(odd) = line.chars().find(odd).or_else(|| leasehold_platform::settings::hidden_in(line)) else {
        return slip(line).map(|advice| format!("line {number}: {advice}"));
    };
    let code = u32::from(odd);
    let advice = if odd.is_whitespace() {
        "replace it with a regular space"
    } else if "“”„‘’".contains(odd) {
        "replace it with a straight quote (\")"
    } else {
        "remove it"
    };
    Some(format!("line {number} contains the character U+{code:04X}: {advice}"))
}

/// The TOML for a line that is written as in another format.
fn slip(line: &str) -> Option<String> {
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

/// The key that was meant, if only its spelling differs. `message` is the error that lists the known keys.
pub(super) fn right_key(message: &str) -> Option<String> {
    let mut named = message.strip_prefix("unknown field ")?.split('`').skip(1).step_by(2);
    let typed = named.next()?.replace('_', "-").to_lowercase();
    let right = named.find(|known| *known == typed)?;
    Some(format!("did you mean {right}?"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_is_found_by_its_line() {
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
            assert_eq!(line_of(text, setting), line, "{setting}");
        }
    }

    #[test]
    fn what_nobody_sees_in_a_line_is_named() {
        for (line, code) in
            [("node-id\u{a0}= 1", "U+00A0"), ("data-dir = “/x”", "U+201C"), ("node-id =\u{200b} 1", "U+200B")]
        {
            let text = format!("bootstrap = true\n{line}\n");
            let place = toml::from_str::<toml::Table>(&text).unwrap_err().span();
            let hint = hint(&text, place).unwrap();
            assert!(hint.starts_with("line 2 ") && hint.contains(code), "{hint}");
        }
        assert_eq!(hint("a = ", Some(0..1)), None);
    }

    #[test]
    fn lines_of_other_formats_are_told_the_right_form() {
        for (line, advice) in [
            ("; a comment", "comments start with #"),
            ("// a comment", "comments start with #"),
            ("node-id: 1", "use node-id = 1"),
            ("heartbeat = 5s # slow", "use heartbeat = \"5s\", with the quotes"),
            ("log-format = json", "use log-format = \"json\", with the quotes"),
        ] {
            assert_eq!(slip(line).as_deref(), Some(advice), "{line}");
        }
        assert_eq!(slip("node-id = 1"), None);
        let told = "unknown field `Node_Id`, expected one of `data-dir`, `node-id`";
        assert_eq!(right_key(told).as_deref(), Some("did you mean node-id?"));
        assert_eq!(right_key("unknown field `nodes`, expected `peers`"), None);
    }
}
