//! Selects a few seeded bugs to test on each commit.

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;

use super::Patch;

/// Tiers whose tests finish within seconds and need almost no building beyond a normal workspace build.
const FAST_TIERS: [&str; 3] = ["state-machine", "reference", "consensus"];

/// Selects `count` of the patches that are known to be caught quickly. The selection is deterministic for a given
/// commit and covers all such patches over many commits.
#[must_use]
pub fn select_for_commit(mut patches: Vec<Patch>, count: usize, commit: &str) -> Vec<Patch> {
    patches.retain(|patch| patch.last_caught.is_some());
    patches.retain(|patch| patch.caught_by.as_ref().is_some_and(|expected| FAST_TIERS.contains(&expected.tier.name)));
    patches.shuffle(&mut StdRng::seed_from_u64(fnv1a(commit)));
    patches.truncate(count);
    patches
}

/// Hashes `text` with FNV-1a, which is stable across builds.
fn fnv1a(text: &str) -> u64 {
    text.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seeded::load_patches;

    fn selected_names(commit: &str) -> Vec<String> {
        select_for_commit(load_patches().unwrap(), 3, commit).into_iter().map(|patch| patch.name).collect()
    }

    #[test]
    fn selection_is_stable_per_commit_and_differs_between_commits() {
        assert_eq!(selected_names("0123").len(), 3);
        assert_eq!(selected_names("0123"), selected_names("0123"));
        assert_ne!(selected_names("0123"), selected_names("0124"));
    }
}
