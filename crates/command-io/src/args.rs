//! Flags and value parsers that several subcommands share.

mod duration;

use clap::Args;

pub use self::duration::{parse_duration, parse_nonzero_duration};
use crate::output::Format;

#[derive(Debug, Clone, Args)]
pub struct OutputArgs {
    /// Output format
    #[arg(short, long, value_enum, ignore_case = true, default_value_t = Format::Table)]
    pub output: Format,
}

/// Returns the candidate whose `name` is fewest edits away from `typed`, if that takes at most `edits_max`.
pub fn nearest_by_name<T>(
    typed: &str,
    edits_max: usize,
    candidates: impl IntoIterator<Item = T>,
    name: impl Fn(&T) -> String,
) -> Option<T> {
    let with_edits = |candidate| {
        let name = name(&candidate);
        // Comparing the lengths first bounds the work for a long input.
        let is_short_enough = typed.chars().nth(name.len() + edits_max).is_none();
        let edits = is_short_enough.then(|| strsim::damerau_levenshtein(&name, typed))?;
        (edits <= edits_max).then_some((edits, candidate))
    };
    candidates.into_iter().filter_map(with_edits).min_by_key(|(edits, _)| *edits).map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nearest_name_is_the_closest_within_the_bound() {
        let nearest = |typed| nearest_by_name(typed, 2, ["billing", "filling"], ToString::to_string);
        assert_eq!(["fillign", "billingxx"].map(nearest), [Some("filling"), Some("billing")]);
        assert_eq!(["billingxxx", "bill", ""].map(nearest), [None; 3]);
    }
}
