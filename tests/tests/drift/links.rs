//! Links of pages lead to files and headings that are there.

use anyhow::Result;

use crate::page::prose;
use crate::report;
use crate::repository::{CHECKOUT, Repository};

/// GitHub shows the releases there.
pub(crate) const RELEASES: &str = "../../releases";

/// The anchors that GitHub gives to the headings of a page, and those that keep links to a renamed heading working.
fn anchors(page: &str) -> Vec<String> {
    let anchor = |heading: &str| {
        let text = heading.trim_start_matches('#').trim().to_lowercase();
        text.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c)).collect::<String>().replace(' ', "-")
    };
    let of_line = |(_, line): (usize, &str)| match line.strip_prefix("<a id=\"") {
        Some(rest) => rest.split('"').next().map(str::to_owned),
        None => line.starts_with('#').then(|| anchor(line)),
    };
    prose(page).into_iter().filter_map(of_line).collect()
}

/// The path from the top that a link of a page means. None: it leads out of the repository.
fn resolve(page: &str, link: &str) -> Option<String> {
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

/// What is wrong with a link.
fn flaw(repository: &Repository, page: &str, link: &str) -> Option<String> {
    if link.contains("://") || link == RELEASES {
        return None;
    }
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let Some(target) = resolve(page, file).filter(|path| repository.has(path)) else {
        return Some(format!("the link {link} leads nowhere: name the file that has it now"));
    };
    let is_there = anchor.is_empty() || anchors(repository.text(&target)).iter().any(|there| there == anchor);
    (!is_there).then(|| format!("{target} has no heading for #{anchor}: link to one that it has"))
}

fn flaws(repository: &Repository) -> Vec<String> {
    let mut flaws = Vec::new();
    for (page, text) in repository.pages() {
        for (number, line) in prose(text) {
            let links = line.split("](").skip(1).filter_map(|rest| rest.split(')').next());
            let found = links.filter_map(|link| flaw(repository, page, link));
            flaws.extend(found.map(|flaw| format!("{page}:{number}: {flaw}")));
        }
    }
    flaws
}

#[test]
fn links_lead_somewhere() -> Result<()> {
    report(&flaws(&CHECKOUT))
}

#[test]
fn links_that_lead_nowhere_are_found() {
    let found = |link: &str| {
        let page = format!("# A page\n## What's `new`?\n[text]({link})\n");
        flaws(&Repository::made_up(&[("docs/a.md", &page), ("README.md", "# Read me\n")]))
    };
    for there in ["#whats-new", "a.md#a-page", "../README.md#read-me", "..", "../docs/", "https://example.org/b"] {
        assert_eq!(found(there), [""; 0], "{there}");
    }
    for gone in ["#old", "b.md", "README.md", "../README.md#a-page", "../../notes"] {
        assert!(matches!(&found(gone)[..], [flaw] if flaw.starts_with("docs/a.md:3: ")), "{gone}");
    }
}
