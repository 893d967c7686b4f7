//! Parses documentation pages whose commands are run verbatim, and compares the documented output with the actual
//! output.
//!
//! `sh` blocks contain commands, which run sequentially in one shell. A `text` block that follows shows their combined
//! stdout and stderr; without one, they must print nothing. Modifiers can follow the language:
//!
//! - `sh again` may be retried until its output matches, to poll for something that is about to happen.
//! - `sh second` runs in a second terminal while the page continues.
//! - `text second` is the second terminal's output once its commands have finished.
//!
//! Values that vary between runs are normalized. Ids (tokens, leases, sessions, revisions) must match wherever the page
//! repeats them, and ids in commands are replaced with those from the run. Durations, log indexes and node roles only
//! need to be present. The lines of `get` about renewals are ignored, because their wording depends on timing.

use std::collections::HashMap;

use anyhow::{Result, ensure};
use leasehold_markdown::{CodeBlock, code_blocks};

/// Which terminal a block belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Terminal {
    /// The main terminal.
    First,
    /// A second terminal that runs concurrently.
    Second,
}

/// A fenced block of commands or output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Block {
    /// Shell commands to run.
    Commands {
        /// The commands, verbatim.
        lines: String,
        /// The terminal that runs the commands.
        terminal: Terminal,
        /// Whether the commands may be retried until their output matches.
        may_retry: bool,
        /// Line number of the opening fence.
        line: usize,
    },
    /// The expected output of earlier commands.
    Output {
        /// The output, verbatim.
        lines: String,
        /// The terminal that produces the output.
        terminal: Terminal,
        /// Line numbers of the opening and closing fences.
        line_range: (usize, usize),
    },
}

/// Parses the command and output blocks of a page.
#[must_use]
pub fn parse_blocks(page: &str) -> Vec<Block> {
    let parse = |CodeBlock { language, text: lines, line_range, .. }| {
        let words: Vec<&str> = language.split_whitespace().collect();
        let terminal = if words.contains(&"second") { Terminal::Second } else { Terminal::First };
        match *words.first()? {
            "sh" => Some(Block::Commands {
                lines,
                terminal,
                may_retry: words.contains(&"again"),
                line: *line_range.start(),
            }),
            "text" => Some(Block::Output { lines, terminal, line_range: line_range.into_inner() }),
            _ => None,
        }
    };
    code_blocks(page).into_iter().filter_map(parse).collect()
}

/// A two-way mapping between the ids on a page and the ids in the current run.
#[derive(Debug, Clone, Default)]
pub struct IdMap {
    run_id_by_page_id: HashMap<String, String>,
    page_id_by_run_id: HashMap<String, String>,
}

impl IdMap {
    /// Replaces page ids in `commands` with the corresponding ids from the run.
    #[must_use]
    pub fn to_run_ids(&self, commands: &str) -> String {
        replace_ids(commands, &self.run_id_by_page_id)
    }

    /// Replaces ids from the run in `output` with the corresponding page ids. Unknown ids are left unchanged.
    #[must_use]
    pub fn to_page_ids(&self, output: &str) -> String {
        replace_ids(output, &self.page_id_by_run_id)
    }

    /// Pairs up new ids in the two texts by order of appearance.
    pub fn record_pairs(&mut self, page: &str, run: &str) {
        let ids = |text| split_words(text).into_iter().filter(|word| is_id(word));
        for (page, run) in ids(page).zip(ids(run)) {
            if !self.run_id_by_page_id.contains_key(page) && !self.page_id_by_run_id.contains_key(run) {
                self.run_id_by_page_id.insert(page.to_owned(), run.to_owned());
                self.page_id_by_run_id.insert(run.to_owned(), page.to_owned());
            }
        }
    }

    /// Checks that the output of the run matches the page.
    pub fn compare(&mut self, page: &str, run: &str) -> Result<()> {
        self.record_pairs(page, run);
        let (expected, actual) = (normalize(page), normalize(&self.to_page_ids(run)));
        for (number, (expected, actual)) in expected.iter().zip(&actual).enumerate() {
            ensure!(expected == actual, "line {}:\n  page: {expected}\n  run:  {actual}", number + 1);
        }
        ensure!(expected.len() == actual.len(), "{} lines on the page, {} in the run", expected.len(), actual.len());
        Ok(())
    }
}

/// Splits `text` into runs of letters, digits, dots and underscores, which covers ids, names and numbers.
fn split_words(text: &str) -> Vec<&str> {
    text.split(|c: char| !is_word_char(c)).filter(|word| !word.is_empty()).collect()
}

fn is_word_char(c: char) -> bool {
    c.is_alphanumeric() || c == '.' || c == '_'
}

fn is_id(word: &str) -> bool {
    let hex = |word: &str| word.bytes().all(|byte| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte));
    let number = |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_digit());
    let revision = word.split_once('.').is_some_and(|(index, ordinal)| number(index) && number(ordinal));
    revision || ([16, 32].contains(&word.len()) && hex(word))
}

fn replace_ids(text: &str, ids: &HashMap<String, String>) -> String {
    let mut replaced = String::new();
    let mut rest = text;
    while !rest.is_empty() {
        let length = rest.find(|c| !is_word_char(c)).unwrap_or(rest.len());
        let (word, tail) = rest.split_at(length);
        replaced.push_str(ids.get(word).map_or(word, String::as_str));
        let gap = tail.find(is_word_char).unwrap_or(tail.len());
        replaced.push_str(&tail[..gap]);
        rest = &tail[gap..];
    }
    replaced
}

/// Splits `text` into lines and masks what varies between runs, such as column widths and durations.
fn normalize(text: &str) -> Vec<String> {
    text.lines().filter(|line| !line.contains(" renewed its lease ")).map(normalize_line).collect()
}

fn normalize_line(line: &str) -> String {
    let mut parts: Vec<String> = Vec::new();
    let mut rest = line.trim_end();
    while !rest.is_empty() {
        let length = rest.find(|c| !is_word_char(c)).unwrap_or(rest.len());
        let (word, tail) = rest.split_at(length);
        if !word.is_empty() {
            parts.push(normalize_word(word, &parts));
        }
        let gap = tail.find(is_word_char).unwrap_or(tail.len());
        if gap > 0 {
            let between: Vec<&str> = tail[..gap].split_whitespace().collect();
            let spaced = tail[..gap].contains(char::is_whitespace);
            parts.push(if between.is_empty() { " ".to_owned() } else { between.join(if spaced { " " } else { "" }) });
        }
        rest = &tail[gap..];
    }
    // Collapse a duration with several units into one placeholder.
    let mut line = parts.concat();
    while line.contains("<span> <span>") {
        line = line.replace("<span> <span>", "<span>");
    }
    line.trim().to_owned()
}

/// Returns a placeholder if `word` varies between runs, and otherwise the word itself.
fn normalize_word(word: &str, before: &[String]) -> String {
    let number = word.bytes().all(|byte| byte.is_ascii_digit());
    let last = |back: usize| before.len().checked_sub(back).and_then(|at| before.get(at)).map_or("", String::as_str);
    let unit = word.trim_start_matches(|c: char| c.is_ascii_digit());
    let is_duration = unit.len() < word.len() && ["ms", "s", "m", "h"].contains(&unit);
    // The preceding JSON key, as in `"left_ms":226`.
    let key = if last(1) == "\":" { last(2) } else { "" };
    let is_round_trip = last(1) == ":" && before.iter().any(|word| word == "trips") && word.parse::<f64>().is_ok();
    if is_duration || is_round_trip {
        "<span>".to_owned()
    } else if last(1) == "+" && word.len() == 8 && word.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        "<build>".to_owned()
    } else if number && (key.ends_with("_ms") || key.ends_with("Ms") || ["revision", "applied", "term"].contains(&key))
    {
        "<number>".to_owned()
    } else if ["leader", "follower"].contains(&word) {
        "<role>".to_owned()
    } else if number && last(2) == "<role>" {
        "<index>".to_owned()
    } else {
        word.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE_OUTPUT: &str = "LOCK  TOKEN             LEFT\na     1000000000000001  29s 940ms\n";

    #[test]
    fn blocks_are_parsed_with_kind_and_terminal() {
        let page = "A page.\n```sh\na\nb\n```\nText\n```text\nout\n```\n```rust\nx\n```\n```sh second again\nc\n```\n";
        let blocks = parse_blocks(page);
        assert_eq!(blocks.len(), 3);
        let commands = Block::Commands { lines: "a\nb\n".into(), terminal: Terminal::First, may_retry: false, line: 2 };
        assert_eq!(blocks[0], commands);
        assert_eq!(blocks[1], Block::Output { lines: "out\n".into(), terminal: Terminal::First, line_range: (7, 9) });
        assert!(matches!(blocks[2], Block::Commands { terminal: Terminal::Second, may_retry: true, .. }));
    }

    #[test]
    fn compare_ignores_only_ids_and_durations() {
        let mut ids = IdMap::default();
        ids.compare(SAMPLE_OUTPUT, "LOCK  TOKEN             LEFT\na     7000000000000007  8s\n").unwrap();
        assert_eq!(ids.to_run_ids("leasehold release a 1000000000000001"), "leasehold release a 7000000000000007");
        let other = |run: &str| IdMap::default().compare(SAMPLE_OUTPUT, run).is_err();
        assert!(other("LOCK  TOKEN             LEFT\nb     7000000000000007  8s\n"), "different name");
        assert!(other("LOCK  TOKEN             LEFT\na     7000000000000007\n"), "missing column");
        assert!(other("LOCK  TOKEN             LEFT\n"), "missing line");
        assert!(other("LOCK  TOKEN             LEFT\na     7000000000000007  8s\nmore\n"), "extra line");
    }

    #[test]
    fn page_ids_map_one_to_one_to_run_ids() {
        let mut ids = IdMap::default();
        ids.compare("1000000000000001\n", "7000000000000007\n").unwrap();
        assert!(ids.compare("1000000000000001\n", "7000000000000008\n").is_err(), "one ID, two values");
        assert!(ids.compare("1000000000000002\n", "7000000000000007\n").is_err(), "two IDs, one value");
        ids.compare("1000000000000002 1000000000000001\n", "7000000000000009 7000000000000007\n").unwrap();
        ids.compare("after 12.0\n", "after 31.2\n").unwrap();
        assert_eq!(ids.to_run_ids("watch --after 12.0"), "watch --after 31.2");
    }

    #[test]
    fn numbers_are_compared_except_times_and_log_indexes() {
        let same = |page: &str, run: &str| IdMap::default().compare(page, run).is_ok();
        assert!(!same("exit code 75\n", "exit code 0\n"));
        assert!(same("{\"left_ms\":226,\"revision\":7}\n", "{\"left_ms\":9,\"revision\":12}\n"));
        assert!(!same("{\"version\":1}\n", "{\"version\":2}\n"));
        assert!(same("1  host:7400  leader    22  yes\n", "1 host:7400 follower 7 yes\n"));
        assert!(!same("1  host:7400  leader  22  yes\n", "1  host:7400  leader  22  no\n"));
    }
}
