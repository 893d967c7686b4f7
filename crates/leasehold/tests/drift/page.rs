//! Extracts identifiers from text, and comments from source code.

/// Splits `text` into identifiers.
pub(crate) fn identifiers(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
}

/// Returns the comments in a source file, with their line numbers. Returns nothing for other file types.
pub(crate) fn comment_lines<'a>(path: &str, text: &'a str) -> Vec<(usize, &'a str)> {
    let marker = match path.rsplit_once('.') {
        Some((_, "rs" | "proto" | "patch" | "go" | "java" | "js" | "php")) => "//",
        Some((_, "py" | "sh" | "toml" | "yml")) => "#",
        _ if text.starts_with("#!") => "#",
        _ => return Vec::new(),
    };
    let mut in_docstring = false;
    let comment = |(number, line): (usize, &'a str)| {
        let was_in_docstring = in_docstring;
        in_docstring ^= marker == "#" && line.matches("\"\"\"").count() % 2 == 1;
        if was_in_docstring || marker == "#" && line.trim_start().starts_with("\"\"\"") {
            return Some((number, line));
        }
        // A marker inside a word is part of a URL or of code.
        let starts_comment = |at: &usize| line[..*at].chars().next_back().is_none_or(|c| c.is_whitespace() || c == '+');
        let at = line.match_indices(marker).map(|(at, _)| at).find(starts_comment)?;
        Some((number, &line[at + marker.len()..]))
    };
    (1..).zip(text.lines()).filter_map(comment).collect()
}

#[test]
fn comments_are_extracted_in_each_language() {
    assert_eq!(comment_lines("a.rs", "let a = \"http://b\";\nf(); // why\n"), [(2, " why")]);
    assert_eq!(comment_lines("a.patch", "+// why"), [(1, " why")]);
    assert_eq!(comment_lines("run", "#!/bin/sh\necho ${a#b} # why\n"), [(1, "!/bin/sh"), (2, " why")]);
    assert_eq!(comment_lines("a.py", "\"\"\"What\nit does.\"\"\"\nrun()\n").len(), 2);
    assert_eq!(comment_lines("a.json", "# text"), []);
}
