//! Extracts the fenced code blocks of a Markdown page, so that tests can run them verbatim.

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
}

/// Returns all fenced code blocks of a page.
#[must_use]
pub fn code_blocks(page: &str) -> Vec<CodeBlock> {
    let (mut blocks, mut heading, mut preceding_line) = (Vec::new(), "", "");
    let mut lines = page.lines();
    while let Some(line) = lines.next() {
        if let Some(language) = line.strip_prefix("```") {
            let text =
                lines.by_ref().take_while(|line| *line != "```").fold(String::new(), |text, line| text + line + "\n");
            let [heading, preceding_line, language] = [heading, preceding_line, language].map(str::to_owned);
            blocks.push(CodeBlock { heading, preceding_line, language, text });
        } else if line.starts_with('#') {
            heading = line.trim_start_matches('#').trim();
        } else if !line.is_empty() {
            preceding_line = line;
        }
    }
    blocks
}

#[test]
fn code_blocks_record_heading_and_preceding_line() {
    let page = "# A\nText\n\n```sh\n# no heading\nb\n```\n## C\nMore\n```python\nd\n```\n";
    let found: Vec<[String; 4]> =
        code_blocks(page).into_iter().map(|it| [it.heading, it.preceding_line, it.language, it.text]).collect();
    assert_eq!(found, [["A", "Text", "sh", "# no heading\nb\n"], ["C", "More", "python", "d\n"]]);
}
