//! The generated parts of the pages in docs/reference.
//!
//! A part lies between the lines `<!-- generated: NAME -->` and `<!-- end -->`. The tests whose names start with
//! `reference_` generate each part and compare it with the page. `tests/run generate-reference` writes the pages
//! instead.

use std::path::Path;

use anyhow::{Context, Result, bail};

use crate::repository::CHECKOUT;

const END: &str = "<!-- end -->";

/// The page with these parts, each given by name and text.
fn with_parts(page: &str, parts: &[(&str, String)]) -> Result<String> {
    parts.iter().try_fold(page.to_owned(), |page, (name, text)| {
        let start = format!("<!-- generated: {name} -->");
        let (before, rest) = page.split_once(&start).with_context(|| format!("the line {start} is missing"))?;
        let (_, after) = rest.split_once(END).with_context(|| format!("the line {END} is missing after {start}"))?;
        Ok(format!("{before}{start}\n\n{}\n\n{END}{after}", text.trim()))
    })
}

/// Fails with the first line that differs.
fn compare(path: &str, page: &str, generated: &str) -> Result<()> {
    let mut lines = (1..).zip(page.lines().chain([""]).zip(generated.lines().chain([""])));
    if let Some((number, (old, new))) = lines.find(|(_, (old, new))| old != new) {
        bail!("{path}:{number} is out of date: run tests/run generate-reference\n page: {old}\n code: {new}");
    }
    Ok(())
}

/// Checks that a page has these parts, or writes them into it.
pub(crate) fn check(name: &str, parts: &[(&str, String)]) -> Result<()> {
    let path = format!("docs/reference/{name}.md");
    let page = CHECKOUT.text(&path);
    let generated = with_parts(page, parts).context(path.clone())?;
    if generated != page && std::env::var("LEASEHOLD_REFERENCE").is_ok_and(|mode| mode == "write") {
        return Ok(std::fs::write(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path), generated)?);
    }
    compare(&path, page, &generated)
}

/// A Markdown table.
pub(crate) fn table<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let line = |cells: [String; N]| format!("| {} |\n", cells.map(|cell| cell.replace('|', "\\|")).join(" | "));
    [head, ["---"; N]].map(|cells| cells.map(str::to_owned)).into_iter().chain(rows).map(line).collect()
}

/// A name as inline code. An empty name stays empty.
pub(crate) fn ticked(name: &str) -> String {
    if name.is_empty() { String::new() } else { format!("`{name}`") }
}

#[test]
fn a_part_that_is_out_of_date_is_found() -> Result<()> {
    let page = |part: &str| format!("# A\n<!-- generated: a -->\n\n{part}\n\n<!-- end -->\nText\n");
    let generated = with_parts(&page("old"), &[("a", "new\n".to_owned())])?;
    assert_eq!(generated, page("new"));
    assert!(compare("a.md", &page("new"), &generated).is_ok());
    let stale = compare("a.md", &page("old"), &generated).expect_err("it differs").to_string();
    assert!(stale.starts_with("a.md:4 is out of date"), "{stale}");
    assert!(with_parts(&page("old"), &[("b", String::new())]).is_err());
    assert_eq!(table(["A"], [["x|y".to_owned()]]), "| A |\n| --- |\n| x\\|y |\n");
    Ok(())
}
