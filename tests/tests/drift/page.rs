//! What people read in a file: the parts of a page, and the comments of a source.

/// The lines of a page with their numbers. Those of fenced blocks are empty.
pub(crate) fn prose<'a>(page: &'a str) -> Vec<(usize, &'a str)> {
    let mut is_fenced = false;
    let unfenced = |(number, line): (usize, &'a str)| {
        let is_fence = line.trim_start().starts_with("```");
        is_fenced ^= is_fence;
        (number, if is_fenced || is_fence { "" } else { line })
    };
    (1..).zip(page.lines()).map(unfenced).collect()
}

/// What stands between backticks.
pub(crate) fn code(line: &str) -> Vec<&str> {
    line.split('`').skip(1).step_by(2).collect()
}

/// Names as they stand in programs.
pub(crate) fn names(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
}

/// The comments of a source, with the numbers of their lines. Other files have none.
pub(crate) fn comments<'a>(path: &str, text: &'a str) -> Vec<(usize, &'a str)> {
    let mark = match path.rsplit_once('.') {
        Some((_, "rs" | "proto" | "patch" | "go" | "java" | "js" | "php")) => "//",
        Some((_, "py" | "sh" | "toml" | "yml")) => "#",
        _ if text.starts_with("#!") => "#",
        _ => return Vec::new(),
    };
    let mut in_docstring = false;
    let comment = |(number, line): (usize, &'a str)| {
        let was_in_docstring = in_docstring;
        in_docstring ^= mark == "#" && line.matches("\"\"\"").count() % 2 == 1;
        if was_in_docstring || mark == "#" && line.trim_start().starts_with("\"\"\"") {
            return Some((number, line));
        }
        // A mark inside a word belongs to an address or to code.
        let begins = |at: &usize| line[..*at].chars().next_back().is_none_or(|c| c.is_whitespace() || c == '+');
        let at = line.match_indices(mark).map(|(at, _)| at).find(begins)?;
        Some((number, &line[at + mark.len()..]))
    };
    (1..).zip(text.lines()).filter_map(comment).collect()
}

#[test]
fn fenced_blocks_are_no_prose() {
    let page = "# Page\n## One\ntext\n```sh\n## a comment\n```\nmore\n## Two\n";
    assert_eq!(prose(page)[3..6], [(4, ""), (5, ""), (6, "")]);
}

#[test]
fn code_is_taken_out_of_a_row() {
    assert_eq!(code("| `a`, `b` | | c |"), ["a", "b"]);
}

#[test]
fn comments_are_found_in_each_language() {
    assert_eq!(comments("a.rs", "let a = \"http://b\";\nf(); // why\n"), [(2, " why")]);
    assert_eq!(comments("a.patch", "+// why"), [(1, " why")]);
    assert_eq!(comments("run", "#!/bin/sh\necho ${a#b} # why\n"), [(1, "!/bin/sh"), (2, " why")]);
    assert_eq!(comments("a.py", "\"\"\"What\nit does.\"\"\"\nrun()\n").len(), 2);
    assert_eq!(comments("a.json", "# text"), []);
}
