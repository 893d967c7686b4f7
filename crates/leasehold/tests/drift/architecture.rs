//! Checks that ARCHITECTURE.md mentions every crate, and that the directories it mentions exist. The files it mentions
//! are checked in `citations.rs`.

use anyhow::Result;
use leasehold_markdown::{inline_code, prose_lines};

use crate::ensure_no_problems;
use crate::repository::{CHECKOUT, Repository};

const PAGE_PATH: &str = "ARCHITECTURE.md";

/// Subdirectories of a node's data directory.
const NODE_DATA_DIRS: [&str; 4] = ["checkpoint", "log", "snapshots", "wal"];

/// Returns whether `code` looks like a directory in the repository.
fn is_repo_dir(code: &str) -> bool {
    let top = code.split('/').next().unwrap_or_default();
    let is_plain = code.chars().all(|c| c.is_ascii_alphanumeric() || "_-/".contains(c));
    is_plain && code.contains('/') && !top.is_empty() && !NODE_DATA_DIRS.contains(&top)
}

fn find_problems(repository: &Repository) -> Vec<String> {
    let mut problems = Vec::new();
    let page = repository.file_text(PAGE_PATH);
    for (number, line) in prose_lines(page) {
        let missing = |path: &&str| is_repo_dir(path) && !repository.has_path_suffix(path.trim_end_matches('/'));
        let missing = inline_code(line).into_iter().filter(missing);
        problems.extend(missing.map(|path| format!("{PAGE_PATH}:{number}: {path} does not exist: update the path")));
    }
    let crate_name = |path: &String| {
        let below = path.strip_prefix("crates/").or_else(|| path.strip_prefix("tests/"))?;
        Some(below.strip_suffix("/Cargo.toml")?.to_owned())
    };
    let is_mentioned = |name: &String| {
        [format!("`{name}`"), format!("crates/{name}"), format!("tests/{name}")].iter().any(|text| page.contains(text))
    };
    let unmentioned = repository.0.keys().filter_map(crate_name).filter(|name| !is_mentioned(name));
    problems
        .extend(unmentioned.map(|name| format!("{PAGE_PATH}:1: the crate `{name}` is missing: describe its purpose")));
    problems
}

#[test]
fn architecture_page_matches_repository_layout() -> Result<()> {
    ensure_no_problems(&find_problems(&CHECKOUT))
}

#[test]
fn missing_directories_and_unmentioned_crates_are_detected() {
    let found =
        |page: &str| find_problems(&Repository::from_files(&[(PAGE_PATH, page), ("crates/cli/Cargo.toml", "")])).len();
    assert_eq!(found("`cli` lies in `crates/cli/`, and a node has `log/wal/` and `/readyz`."), 0);
    assert_eq!(found("`cli` lies in `crates/client/`."), 1);
    assert_eq!(found("There is a crate."), 1);
    assert_eq!(find_problems(&Repository::from_files(&[(PAGE_PATH, ""), ("tests/testkit/Cargo.toml", "")])).len(), 1);
}
