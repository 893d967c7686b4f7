//! Formats the results of testing seeded bugs as a table.

use comfy_table::{ContentArrangement, Table, presets};

use super::{Patch, PatchVerdict};

/// The verdict for each patch, in the order tested.
#[derive(Debug, Default)]
pub struct SeededBugReport {
    rows: Vec<(Patch, PatchVerdict)>,
}

const COLUMN_HEADERS: [&str; 5] = ["seeded bug", "rule", "caught by", "tests, s", "with builds, s"];

impl SeededBugReport {
    pub fn add(&mut self, patch: &Patch, verdict: PatchVerdict) {
        self.rows.push((patch.clone(), verdict));
    }

    #[must_use]
    pub fn all_caught(&self) -> bool {
        self.rows.iter().all(|(_, verdict)| verdict.detection.is_some())
    }

    /// Returns one line stating how many of the bugs were caught.
    #[must_use]
    pub fn summary(&self) -> String {
        let caught = self.rows.iter().filter(|(_, verdict)| verdict.detection.is_some()).count();
        format!("{caught} of {} seeded bugs were caught", self.rows.len())
    }

    /// Formats the report for a terminal.
    #[must_use]
    pub fn to_table(&self) -> String {
        terminal_table(COLUMN_HEADERS, self.rows.iter().map(row_cells))
    }

    #[must_use]
    pub fn to_markdown(&self) -> String {
        markdown_table(COLUMN_HEADERS, self.rows.iter().map(row_cells))
    }

    /// Returns a note for each patch whose `Caught-by` header turned out to be wrong.
    pub fn notes(&self) -> impl Iterator<Item = String> + '_ {
        self.rows.iter().filter_map(|(patch, verdict)| Some(format!("{}: {}", patch.name, verdict.note.as_ref()?)))
    }
}

pub(super) fn terminal_table<const N: usize>(headers: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let mut table = Table::new();
    table.load_style(presets::UTF8_HORIZONTAL_ONLY).set_content_arrangement(ContentArrangement::Dynamic);
    table.set_header(headers).add_rows(rows).to_string()
}

pub(super) fn markdown_table<const N: usize>(headers: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let mut text = format!("| {} |\n|{}\n", headers.join(" | "), " --- |".repeat(N));
    text.extend(rows.map(|cells| format!("| {} |\n", cells.map(|cell| cell.replace('|', "\\|")).join(" | "))));
    text
}

fn row_cells((patch, verdict): &(Patch, PatchVerdict)) -> [String; 5] {
    let (by, tests) = match &verdict.detection {
        Some(catch) => {
            (format!("{}: {}", catch.suite.name, catch.cause), format!("{:.1}", catch.test_time.as_secs_f64()))
        }
        None => (format!("NOT CAUGHT (expected of {})", patch.suite.name), String::new()),
    };
    [patch.name.clone(), patch.rule.clone(), by, tests, format!("{:.0}", verdict.total_time.as_secs_f64())]
}
