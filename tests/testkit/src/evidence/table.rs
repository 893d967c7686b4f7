//! What was run and what is left, as a table.

use comfy_table::{Table, presets};

use super::{Part, Results};

/// One line for each part, for a terminal.
#[must_use]
pub fn table(parts: &[Part], results: &Results) -> String {
    let mut table = Table::new();
    table.load_preset(presets::UTF8_HORIZONTAL_ONLY);
    table.set_header(["part", "slices", "passed", "failed", "left", "minutes"]);
    for part in parts {
        let outcomes: Vec<_> = part.slices.iter().filter_map(|slice| results.outcomes.get(&slice.name)).collect();
        let passed = outcomes.iter().filter(|outcome| outcome.passed).count();
        let minutes = outcomes.iter().fold(0.0, |sum, outcome| sum + outcome.seconds) / 60.0;
        table.add_row([
            part.name.to_owned(),
            part.slices.len().to_string(),
            passed.to_string(),
            (outcomes.len() - passed).to_string(),
            (part.slices.len() - outcomes.len()).to_string(),
            format!("{minutes:.1}"),
        ]);
    }
    table.to_string()
}
