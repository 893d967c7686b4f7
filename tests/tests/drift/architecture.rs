//! ARCHITECTURE.md names folders that are there, and each crate. `citations` checks the files that it names.

use anyhow::Result;

use crate::page::{code, prose};
use crate::report;
use crate::repository::{CHECKOUT, Repository};

const PAGE: &str = "ARCHITECTURE.md";

/// Folders that a node makes for its data.
const OF_A_NODE: [&str; 4] = ["checkpoint", "log", "snapshots", "wal"];

/// Whether this is meant as a folder of the repository.
fn is_folder(code: &str) -> bool {
    let top = code.split('/').next().unwrap_or_default();
    let is_plain = code.chars().all(|c| c.is_ascii_alphanumeric() || "_-/".contains(c));
    is_plain && code.contains('/') && !top.is_empty() && !OF_A_NODE.contains(&top)
}

fn flaws(repository: &Repository) -> Vec<String> {
    let mut flaws = Vec::new();
    let page = repository.text(PAGE);
    for (number, line) in prose(page) {
        let gone = |path: &&str| is_folder(path) && !repository.has_end(path.trim_end_matches('/'));
        let gone = code(line).into_iter().filter(gone);
        flaws.extend(gone.map(|path| format!("{PAGE}:{number}: {path} is not there: name what has taken its place")));
    }
    let of_crate = |path: &String| {
        let below = path.strip_prefix("crates/").or_else(|| path.strip_prefix("tests/"))?;
        Some(below.strip_suffix("/Cargo.toml")?.to_owned())
    };
    let is_named = |name: &String| {
        [format!("`{name}`"), format!("crates/{name}"), format!("tests/{name}")].iter().any(|text| page.contains(text))
    };
    let unnamed = repository.0.keys().filter_map(of_crate).filter(|name| !is_named(name));
    flaws.extend(unnamed.map(|name| format!("{PAGE}:1: the crate `{name}` is not named: say what it is for")));
    flaws
}

#[test]
fn the_architecture_is_that_of_the_code() -> Result<()> {
    report(&flaws(&CHECKOUT))
}

#[test]
fn folders_that_are_gone_and_crates_without_a_word_are_found() {
    let found = |page: &str| flaws(&Repository::made_up(&[(PAGE, page), ("crates/cli/Cargo.toml", "")])).len();
    assert_eq!(found("`cli` lies in `crates/cli/`, and a node has `log/wal/` and `/readyz`."), 0);
    assert_eq!(found("`cli` lies in `crates/client/`."), 1);
    assert_eq!(found("There is a crate."), 1);
    assert_eq!(flaws(&Repository::made_up(&[(PAGE, ""), ("tests/testkit/Cargo.toml", "")])).len(), 1);
}
