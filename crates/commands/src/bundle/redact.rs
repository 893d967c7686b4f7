//! Redacts secrets and, unless `--with-names` is set, the names in metric labels.

use std::borrow::Cow;

use leasehold_platform::settings::contains_credential;

const PLACEHOLDER: &str = "(removed)";
/// The minimum length of a secret that is searched for. A shorter one would also match harmless text. Settings that
/// hold a secret are never copied anyway.
const SECRET_BYTES_MIN: usize = 4;
const NAME_LABELS: [&str; 4] = ["namespace", "lock", "pattern", "principal"];

pub(super) struct Redactor {
    /// Sorted longest first, because one secret may contain another.
    secrets: Vec<String>,
    with_names: bool,
}

impl Redactor {
    pub(super) fn new(mut secrets: Vec<String>, with_names: bool) -> Self {
        secrets.retain(|secret| secret.len() >= SECRET_BYTES_MIN);
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        secrets.dedup();
        Self { secrets, with_names }
    }

    pub(super) fn redact(&self, text: &str) -> String {
        let mut redacted = String::with_capacity(text.len());
        let mut in_key = false;
        for line in text.lines() {
            in_key |= line.contains("PRIVATE KEY-----");
            let is_sensitive = in_key || contains_credential(line);
            in_key &= !line.contains("-----END ");
            redacted.push_str(&if is_sensitive { PLACEHOLDER.into() } else { self.redact_line(line) });
            redacted.push('\n');
        }
        redacted
    }

    fn redact_line<'a>(&self, line: &'a str) -> Cow<'a, str> {
        // Labels come first, because a password such as "lock" also matches the name of a label.
        let mut line = if self.with_names { Cow::Borrowed(line) } else { redact_labels(line).into() };
        for secret in &self.secrets {
            if line.contains(secret) {
                line = line.replace(secret, PLACEHOLDER).into();
            }
        }
        line
    }
}

fn redact_labels(mut rest: &str) -> String {
    let mut redacted = String::new();
    while let Some((before, value)) = rest.split_once("=\"") {
        redacted.extend([before, "=\""]);
        rest = value;
        if NAME_LABELS.iter().any(|label| before.ends_with(label)) {
            redacted.push_str(PLACEHOLDER);
            rest = skip_label_value(value);
        }
    }
    redacted + rest
}

/// Returns the rest of `text`, starting at the closing quote of the label value.
fn skip_label_value(text: &str) -> &str {
    let mut is_escaped = false;
    let end = text.find(|c| {
        let ends = c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        ends
    });
    end.map_or("\"", |at| &text[at..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_keys_and_tokens_are_redacted() {
        let redactor = Redactor::new(vec!["hunter2".into(), "hunter2-longer".into(), "x".into()], true);
        let key = "-----BEGIN PRIVATE KEY-----\nMIGH\n-----END PRIVATE KEY-----";
        let token = format!("token lht_{}", "a".repeat(43));
        let text = format!("a=hunter2 b=hunter2-longer x\n{key}\n{token}\nafter");
        let expected = "a=(removed) b=(removed) x\n(removed)\n(removed)\n(removed)\n(removed)\nafter\n";
        assert_eq!(redactor.redact(&text), expected);
    }

    #[test]
    fn every_name_in_a_line_is_redacted() {
        let text = r#"x{namespace="lock=",lock="a\\",pattern="b\",le=\"*",principal="c",le="1"} 2"#;
        let redacted = Redactor::new(vec!["lock".into()], false).redact(text).replace(PLACEHOLDER, "_");
        assert_eq!(redacted.trim_end(), r#"x{namespace="_",_="_",pattern="_",principal="_",le="1"} 2"#);
    }

    #[test]
    fn namespace_labels_are_redacted_unless_names_are_requested() {
        let text = "use{limit=\"leases_max\",namespace=\"pay\\\"roll\",of=\"1\"} 0.5\n";
        assert_eq!(Redactor::new(Vec::new(), true).redact(text), text);
        let expected = "use{limit=\"leases_max\",namespace=\"(removed)\",of=\"1\"} 0.5\n";
        assert_eq!(Redactor::new(Vec::new(), false).redact(text), expected);
    }
}
