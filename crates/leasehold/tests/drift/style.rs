//! Checks the documentation style rules: one line per paragraph, and no dates.

use anyhow::Result;

use crate::ensure_no_problems;
use crate::page::prose_lines;
use crate::repository::CHECKOUT;

/// Returns whether `line` contains a date in the form YYYY-MM-DD.
fn has_date(line: &str) -> bool {
    let is_date = |text: &[u8]| {
        let fits = |(at, byte): (usize, &u8)| if [4, 7].contains(&at) { *byte == b'-' } else { byte.is_ascii_digit() };
        text.starts_with(b"20") && text.iter().enumerate().all(fits)
    };
    line.as_bytes().windows(10).any(is_date)
}

fn is_list_item(line: &str) -> bool {
    let marker = line.trim_start_matches(|c: char| c.is_ascii_digit()).split(' ').next();
    marker.is_some_and(|marker| ["-", "*", "."].contains(&marker))
}

/// Returns the style violations in a page, with their line numbers.
fn find_problems(page: &str) -> Vec<(usize, &'static str)> {
    let mut problems = Vec::new();
    let mut paragraph_lines = 0;
    for (number, line) in prose_lines(page) {
        let text = line.trim_start();
        paragraph_lines = match text.chars().next() {
            None | Some('#' | '|' | '>' | '<') => 0,
            Some(_) if is_list_item(text) => 1,
            Some(_) => paragraph_lines + 1,
        };
        if paragraph_lines == 2 {
            problems.push((number, "this paragraph has several lines: put it into one"));
        }
        // Headings are exempt because the changelog puts release dates there.
        if has_date(line) && !line.starts_with('#') {
            problems.push((number, "a date: say what is true now"));
        }
    }
    problems
}

#[test]
fn pages_follow_style_rules() -> Result<()> {
    let problems = CHECKOUT.markdown_pages().flat_map(|(page, text)| {
        find_problems(text).into_iter().map(move |(number, problem)| format!("{page}:{number}: {problem}"))
    });
    ensure_no_problems(&problems.collect::<Vec<_>>())
}

#[test]
fn wrapped_paragraphs_and_dates_are_detected() {
    let lines = |page: &str| find_problems(page).into_iter().map(|(number, _)| number).collect::<Vec<_>>();
    let valid = "# A\n## 0.1.0 - 2000-01-31\ntext\n\n- one\n- two\n1. one\n\n| a |\n| - |\n```sh\na\nb\n```\nmore\n";
    assert_eq!(lines(valid), [0; 0]);
    assert_eq!(lines("one\ntwo\nthree\n\n- one\n  two\n"), [2, 6]);
    assert_eq!(lines("It was so on 2000-01-31.\n"), [1]);
}
