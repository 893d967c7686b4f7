//! Checks and updates the generated sections of the pages in docs/reference.
//!
//! A section lies between the lines `<!-- generated: NAME -->` and `<!-- end -->`. The tests whose names start with
//! `reference_` generate each section and compare it with the page. `tests/run generate/reference` updates the pages
//! instead.

use std::path::Path;

use anyhow::{Context, Result, bail};

use crate::repository::CHECKOUT;

const END_MARKER: &str = "<!-- end -->";

/// Returns `page` with its generated sections replaced. Each section is given as a name and its text.
fn replace_generated_sections(page: &str, sections: &[(&str, String)]) -> Result<String> {
    sections.iter().try_fold(page.to_owned(), |page, (name, text)| {
        let start = format!("<!-- generated: {name} -->");
        let (before, rest) = page.split_once(&start).with_context(|| format!("the line {start} is missing"))?;
        let (_, after) =
            rest.split_once(END_MARKER).with_context(|| format!("the line {END_MARKER} is missing after {start}"))?;
        Ok(format!("{before}{start}\n\n{}\n\n{END_MARKER}{after}", text.trim()))
    })
}

/// Returns an error that shows the first differing line, if there is one.
fn ensure_up_to_date(path: &str, page: &str, generated: &str) -> Result<()> {
    let mut lines = (1..).zip(page.lines().chain([""]).zip(generated.lines().chain([""])));
    if let Some((number, (old, new))) = lines.find(|(_, (old, new))| old != new) {
        bail!("{path}:{number} is out of date: run tests/run generate/reference\n page: {old}\n code: {new}");
    }
    Ok(())
}

/// Checks that the page contains `sections`, or updates the page if `LEASEHOLD_REFERENCE` is `write`.
pub(crate) fn check_or_update_page(name: &str, sections: &[(&str, String)]) -> Result<()> {
    let path = format!("docs/reference/{name}.md");
    let page = CHECKOUT.file_text(&path);
    let generated = replace_generated_sections(page, sections).context(path.clone())?;
    if generated != page && std::env::var("LEASEHOLD_REFERENCE").is_ok_and(|mode| mode == "write") {
        return Ok(std::fs::write(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path), generated)?);
    }
    ensure_up_to_date(&path, page, &generated)
}

pub(crate) fn markdown_table<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let line = |cells: [String; N]| format!("| {} |\n", cells.map(|cell| cell.replace('|', "\\|")).join(" | "));
    [head, ["---"; N]].map(|cells| cells.map(str::to_owned)).into_iter().chain(rows).map(line).collect()
}

/// Formats a name as inline code. An empty name stays empty.
pub(crate) fn code_span(name: &str) -> String {
    if name.is_empty() { String::new() } else { format!("`{name}`") }
}

#[test]
fn stale_generated_section_is_detected() -> Result<()> {
    let page = |section: &str| format!("# A\n<!-- generated: a -->\n\n{section}\n\n<!-- end -->\nText\n");
    let generated = replace_generated_sections(&page("old"), &[("a", "new\n".to_owned())])?;
    assert_eq!(generated, page("new"));
    assert!(ensure_up_to_date("a.md", &page("new"), &generated).is_ok());
    let stale = ensure_up_to_date("a.md", &page("old"), &generated).expect_err("should differ").to_string();
    assert!(stale.starts_with("a.md:4 is out of date"), "{stale}");
    assert!(replace_generated_sections(&page("old"), &[("b", String::new())]).is_err());
    assert_eq!(markdown_table(["A"], [["x|y".to_owned()]]), "| A |\n| --- |\n| x\\|y |\n");
    Ok(())
}
