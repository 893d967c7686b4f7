//! Pages and comments cite only what a reader of the repository can open.

use std::collections::BTreeSet;

use anyhow::Result;

use crate::page::{comments, names};
use crate::report;
use crate::repository::{CHECKOUT, Repository};

/// How the paths of private folders and the names of private notes begin.
const NOT_HERE: [&str; 4] = ["/home/", "/root/", "/work/", "DESIGN"];

/// A name with such an ending is that of a file in this repository.
const KNOWN_BY_NAME: [&str; 2] = ["md", "rs"];
/// The same if there is a folder before the name. Users have files with these endings, too.
const KNOWN_BY_PATH: [&str; 5] = ["patch", "proto", "py", "sh", "toml"];

/// Rules of RULES.md and invariants of docs/correctness.md.
fn rules(repository: &Repository) -> BTreeSet<&str> {
    let model = repository.text("crates/state-machine/RULES.md").lines().filter(|line| line.starts_with("- **M"));
    let invariants = repository.text("docs/correctness.md").lines().filter(|line| line.starts_with("| C"));
    model.chain(invariants).filter_map(|line| names(line).find(|name| is_rule(name))).collect()
}

/// Whether this is a number such as M12 or C3.
fn is_rule(word: &str) -> bool {
    word.strip_prefix(['M', 'C']).is_some_and(|number| number.parse::<u32>().is_ok())
}

/// What is wrong with a word of a page or comment.
fn flaw(repository: &Repository, rules: &BTreeSet<&str>, word: &str) -> Option<String> {
    if is_rule(word) && !rules.contains(word) {
        return Some(format!("{word} is no rule of RULES.md or docs/correctness.md: cite one that is there"));
    }
    if NOT_HERE.iter().any(|start| word.starts_with(start)) {
        return Some(format!("{word} is not in this repository: say here what it says"));
    }
    let path = word.trim_start_matches("../").trim_start_matches("./").trim_end_matches('/');
    (is_path(repository, word) && !repository.has_end(path))
        .then(|| format!("{word} is not there: name the file or folder that has it now"))
}

/// Whether a word is meant as a path of this repository. NAME stands for any name.
fn is_path(repository: &Repository, word: &str) -> bool {
    if word.starts_with(['/', '~', '$']) || word.contains("NAME") {
        return false;
    }
    let (folder, name) = word.rsplit_once('/').unwrap_or(("", word));
    let ending = name.rsplit_once('.').filter(|(stem, _)| !stem.is_empty()).map_or("", |(_, ending)| ending);
    let top = folder.split('/').next().unwrap_or_default();
    KNOWN_BY_NAME.contains(&ending)
        || !folder.is_empty() && (KNOWN_BY_PATH.contains(&ending) || top == ".." || repository.has(top))
}

fn flaws(repository: &Repository) -> Vec<String> {
    let rules = rules(repository);
    let mut flaws = Vec::new();
    for (path, text) in &repository.0 {
        let lines = if path.ends_with(".md") { (1..).zip(text.lines()).collect() } else { comments(path, text) };
        for (number, line) in lines {
            let words = line.split(|c: char| !c.is_alphanumeric() && !"._/~$-".contains(c));
            let found = words.filter_map(|word| flaw(repository, &rules, word.trim_end_matches('.')));
            flaws.extend(found.map(|flaw| format!("{path}:{number}: {flaw}")));
        }
    }
    flaws
}

#[test]
fn what_is_cited_is_there() -> Result<()> {
    report(&flaws(&CHECKOUT))
}

#[test]
fn what_is_not_there_is_found() {
    let cited = |text: &str| {
        let files = [
            ("crates/state-machine/RULES.md", "- **M1.** A lock is a name."),
            ("docs/correctness.md", "| C1 | tokens rise |"),
            ("crates/cli/src/args.rs", ""),
            ("a.toml", text),
        ];
        flaws(&Repository::made_up(&files)).len()
    };
    for there in
        ["M1 and C1", "docs/correctness.md.", "`src/args.rs`", "../docs", "crates/cli/", "/etc/a.toml", ".toml"]
    {
        assert_eq!(cited(&format!("# See {there}")), 0, "{there}");
    }
    for gone in ["M2", "C2", "TESTING.md", "src/old.rs", "docs/old", "../notes", "/home/me/a", "DESIGN 3"] {
        assert_eq!(cited(&format!("# See {gone}")), 1, "{gone}");
    }
}
