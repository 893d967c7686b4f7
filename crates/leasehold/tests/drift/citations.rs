//! Checks that documentation and comments cite only paths and rules that exist in the repository.

use std::collections::BTreeSet;

use anyhow::Result;

use crate::ensure_no_problems;
use crate::page::{comment_lines, identifiers};
use crate::repository::{CHECKOUT, Repository};

/// Prefixes of paths and document names that exist only on a developer's machine and must not be cited.
const PRIVATE_PREFIXES: [&str; 4] = ["/home/", "/root/", "/work/", "DESIGN"];

/// A name with one of these extensions is assumed to be a file in this repository.
const REPO_ONLY_EXTENSIONS: [&str; 2] = ["md", "rs"];
/// Extensions that may also appear in examples of a user's own files. A name with one of them counts as a repository
/// file only if it includes a directory.
const AMBIGUOUS_EXTENSIONS: [&str; 5] = ["patch", "proto", "py", "sh", "toml"];

/// Returns the ids of the rules in RULES.md and the invariants in docs/correctness.md.
fn rule_ids(repository: &Repository) -> BTreeSet<&str> {
    let rules = repository.file_text("crates/state-machine/RULES.md").lines().filter(|line| line.starts_with("- **M"));
    let invariants = repository.file_text("docs/correctness.md").lines().filter(|line| line.starts_with("| C"));
    rules.chain(invariants).filter_map(|line| identifiers(line).find(|name| is_rule_id(name))).collect()
}

/// Returns whether `word` is a rule id such as M12 or C3.
fn is_rule_id(word: &str) -> bool {
    word.strip_prefix(['M', 'C']).is_some_and(|number| number.parse::<u32>().is_ok())
}

/// Returns a problem description if `word` cites something that is not in the repository.
fn check_citation(repository: &Repository, rules: &BTreeSet<&str>, word: &str) -> Option<String> {
    if is_rule_id(word) && !rules.contains(word) {
        return Some(format!("{word} is not defined in RULES.md or docs/correctness.md: cite an existing rule"));
    }
    if PRIVATE_PREFIXES.iter().any(|start| word.starts_with(start)) {
        return Some(format!("{word} is outside this repository: replace the citation with the fact"));
    }
    let path = word.trim_start_matches("../").trim_start_matches("./").trim_end_matches('/');
    (is_repo_path(repository, word) && !repository.has_path_suffix(path))
        .then(|| format!("{word} does not exist: update the path"))
}

/// Returns whether `word` looks like a path in this repository. Paths with the placeholder `NAME` are ignored.
fn is_repo_path(repository: &Repository, word: &str) -> bool {
    if word.starts_with(['/', '~', '$']) || word.contains("NAME") {
        return false;
    }
    let (dir, name) = word.rsplit_once('/').unwrap_or(("", word));
    let extension = name.rsplit_once('.').filter(|(stem, _)| !stem.is_empty()).map_or("", |(_, extension)| extension);
    let top = dir.split('/').next().unwrap_or_default();
    REPO_ONLY_EXTENSIONS.contains(&extension)
        || !dir.is_empty() && (AMBIGUOUS_EXTENSIONS.contains(&extension) || top == ".." || repository.has_path(top))
}

fn find_problems(repository: &Repository) -> Vec<String> {
    let rules = rule_ids(repository);
    let mut problems = Vec::new();
    for (path, text) in &repository.0 {
        let lines = if path.ends_with(".md") { (1..).zip(text.lines()).collect() } else { comment_lines(path, text) };
        for (number, line) in lines {
            let words = line.split(|c: char| !c.is_alphanumeric() && !"._/~$-".contains(c));
            let found = words.filter_map(|word| check_citation(repository, &rules, word.trim_end_matches('.')));
            problems.extend(found.map(|problem| format!("{path}:{number}: {problem}")));
        }
    }
    problems
}

#[test]
fn cited_paths_and_rules_exist() -> Result<()> {
    ensure_no_problems(&find_problems(&CHECKOUT))
}

#[test]
fn dangling_citations_are_detected() {
    let cited = |text: &str| {
        let files = [
            ("crates/state-machine/RULES.md", "- **M1.** A lock is a name."),
            ("docs/correctness.md", "| C1 | tokens rise |"),
            ("crates/cli/src/args.rs", ""),
            ("a.toml", text),
        ];
        find_problems(&Repository::from_files(&files)).len()
    };
    for valid in
        ["M1 and C1", "docs/correctness.md.", "`src/args.rs`", "../docs", "crates/cli/", "/etc/a.toml", ".toml"]
    {
        assert_eq!(cited(&format!("# See {valid}")), 0, "{valid}");
    }
    for invalid in ["M2", "C2", "TESTING.md", "src/old.rs", "docs/old", "../notes", "/home/me/a", "DESIGN 3"] {
        assert_eq!(cited(&format!("# See {invalid}")), 1, "{invalid}");
    }
}
