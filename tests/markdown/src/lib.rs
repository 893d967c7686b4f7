//! Parses Markdown pages for the tests that run or check the manual.
//!
//! The product's own tests use this crate, so it must not depend on a test rig.

use std::ops::RangeInclusive;

/// A fenced code block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CodeBlock {
    /// The nearest heading above the block.
    pub heading: String,
    /// The last nonempty line of text before the block.
    pub preceding_line: String,
    /// The info string after the opening fence.
    pub language: String,
    /// The contents of the block.
    pub text: String,
    /// The line numbers from the opening to the closing fence. The first line of a page is 1.
    pub line_range: RangeInclusive<usize>,
}

/// Returns all fenced code blocks of a page.
///
/// # Panics
///
/// If a block has no closing fence.
#[must_use]
pub fn code_blocks(page: &str) -> Vec<CodeBlock> {
    let (mut blocks, mut last_heading, mut preceding_line) = (Vec::new(), "", "");
    let mut lines = (1..).zip(page.lines());
    while let Some((start, line)) = lines.next() {
        if let Some(language) = line.trim_start().strip_prefix("```") {
            let mut text = String::new();
            let end = loop {
                match lines.next() {
                    Some((end, line)) if line.trim() == "```" => break end,
                    Some((_, line)) => text.extend([line, "\n"]),
                    None => panic!("the code block at line {start} has no closing fence"),
                }
            };
            blocks.push(CodeBlock {
                heading: last_heading.to_owned(),
                preceding_line: preceding_line.to_owned(),
                language: language.to_owned(),
                text,
                line_range: start..=end,
            });
        } else if let Some(heading) = heading(line) {
            last_heading = heading;
        } else if !line.is_empty() {
            preceding_line = line;
        }
    }
    blocks
}

/// Returns the lines outside code blocks, with their line numbers.
#[must_use]
pub fn prose_lines(page: &str) -> Vec<(usize, &str)> {
    let blocks = code_blocks(page);
    let is_code = |number: &usize| blocks.iter().any(|block| block.line_range.contains(number));
    (1..).zip(page.lines()).filter(|(number, _)| !is_code(number)).collect()
}

/// Returns the text of a heading, if this line of prose is one.
#[must_use]
pub fn heading(line: &str) -> Option<&str> {
    line.starts_with('#').then(|| line.trim_start_matches('#').trim())
}

/// Returns the spans between backticks.
#[must_use]
pub fn inline_code(line: &str) -> Vec<&str> {
    line.split('`').skip(1).step_by(2).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "# A\nText\n\n```sh\n# no heading\nb\n```\n## C\nMore\n```python\nd\n```\n";

    #[test]
    fn code_blocks_record_heading_and_preceding_line() {
        let found: Vec<[String; 4]> =
            code_blocks(PAGE).into_iter().map(|it| [it.heading, it.preceding_line, it.language, it.text]).collect();
        assert_eq!(found, [["A", "Text", "sh", "# no heading\nb\n"], ["C", "More", "python", "d\n"]]);
    }

    #[test]
    #[should_panic(expected = "the code block at line 2 has no closing fence")]
    fn unclosed_block_is_rejected() {
        let _ = code_blocks("Text\n```sh\na\n");
    }

    #[test]
    fn prose_excludes_code_blocks() {
        assert_eq!(prose_lines(PAGE), [(1, "# A"), (2, "Text"), (3, ""), (8, "## C"), (9, "More")]);
    }

    #[test]
    fn inline_code_is_extracted_from_table_row() {
        assert_eq!(inline_code("| `a`, `b` | | c |"), ["a", "b"]);
    }
}
