//! Formats a summary table of completed and remaining slices.

use comfy_table::{Table, presets};

use super::{LongTier, SliceResults};

/// Returns a table for the terminal with one row per tier.
#[must_use]
pub fn summary_table(tiers: &[LongTier], results: &SliceResults) -> String {
    let mut table = Table::new();
    table.load_preset(presets::UTF8_HORIZONTAL_ONLY);
    table.set_header(["part", "slices", "passed", "failed", "left", "minutes"]);
    for tier in tiers {
        let outcomes: Vec<_> = tier.slices.iter().filter_map(|slice| results.outcomes.get(&slice.name)).collect();
        let passed = outcomes.iter().filter(|outcome| outcome.passed).count();
        let minutes = outcomes.iter().fold(0.0, |sum, outcome| sum + outcome.seconds) / 60.0;
        table.add_row([
            tier.name.to_owned(),
            tier.slices.len().to_string(),
            passed.to_string(),
            (outcomes.len() - passed).to_string(),
            (tier.slices.len() - outcomes.len()).to_string(),
            format!("{minutes:.1}"),
        ]);
    }
    table.to_string()
}
