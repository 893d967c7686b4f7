//! Checks that links in the documentation point to existing files and headings.

use anyhow::Result;
use leasehold_markdown::prose_lines;

use crate::ensure_no_problems;
use crate::repository::{CHECKOUT, Repository};

/// Returns the anchors that GitHub generates for the headings of a page.
fn heading_anchors(page: &str) -> Vec<String> {
    let anchor = |heading: &str| {
        let text = heading.trim_start_matches('#').trim().to_lowercase();
        text.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c)).collect::<String>().replace(' ', "-")
    };
    prose_lines(page).into_iter().filter(|(_, line)| line.starts_with('#')).map(|(_, line)| anchor(line)).collect()
}

/// Resolves a link on `page` to a path relative to the repository root. Returns `None` if it points outside the
/// repository.
fn resolve_link(page: &str, link: &str) -> Option<String> {
    if link.is_empty() {
        return Some(page.to_owned());
    }
    let mut parts: Vec<&str> = page.split('/').collect();
    parts.pop();
    for part in link.trim_end_matches('/').split('/') {
        match part {
            ".." => drop(parts.pop()?),
            "." => {}
            name => parts.push(name),
        }
    }
    Some(parts.join("/"))
}

/// Returns a problem description if the link is broken.
fn check_link(repository: &Repository, page: &str, link: &str) -> Option<String> {
    if link.contains("://") {
        return None;
    }
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let Some(target) = resolve_link(page, file).filter(|path| repository.has_path(path)) else {
        return Some(format!("the target of the link {link} does not exist: update the path"));
    };
    let has_anchor =
        anchor.is_empty() || heading_anchors(repository.file_text(&target)).iter().any(|valid| valid == anchor);
    (!has_anchor).then(|| format!("{target} has no heading for #{anchor}: update the anchor"))
}

fn find_problems(repository: &Repository) -> Vec<String> {
    let mut problems = Vec::new();
    for (page, text) in repository.markdown_pages() {
        for (number, line) in prose_lines(text) {
            let links = line.split("](").skip(1).filter_map(|rest| rest.split(')').next());
            let found = links.filter_map(|link| check_link(repository, page, link));
            problems.extend(found.map(|problem| format!("{page}:{number}: {problem}")));
        }
    }
    problems
}

#[test]
fn all_links_resolve() -> Result<()> {
    ensure_no_problems(&find_problems(&CHECKOUT))
}

#[test]
fn broken_links_are_detected() {
    let found = |link: &str| {
        let page = format!("# A page\n## What's `new`?\n[text]({link})\n");
        find_problems(&Repository::from_files(&[("docs/a.md", &page), ("README.md", "# Read me\n")]))
    };
    for valid in ["#whats-new", "a.md#a-page", "../README.md#read-me", "..", "../docs/", "https://example.org/b"] {
        assert_eq!(found(valid), [""; 0], "{valid}");
    }
    for broken in ["#old", "b.md", "README.md", "../README.md#a-page", "../../notes"] {
        assert!(matches!(&found(broken)[..], [flaw] if flaw.starts_with("docs/a.md:3: ")), "{broken}");
    }
}
