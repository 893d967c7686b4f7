//! The planted bugs stay plantable. Whether they are caught, `--bin seeded-bugs` finds out.

use std::collections::BTreeSet;

use leasehold_testkit::seeded::{patches, workspace};
use leasehold_testkit::sim::SimFault;

/// Fewer would leave rules out.
const PATCHES_MIN: usize = 25;
#[test]
fn every_planted_bug_applies_to_the_sources_as_they_are() {
    let patches = patches().unwrap();
    assert!(patches.len() >= PATCHES_MIN, "{} planted bugs", patches.len());
    let refused: Vec<String> =
        patches.iter().filter_map(|patch| Some(format!("{:#}", patch.apply(&workspace()).err()?))).collect();
    assert!(refused.is_empty(), "make these patches anew:\n{}", refused.join("\n"));
}

#[test]
fn planted_bugs_change_the_product_and_nothing_else() {
    for patch in patches().unwrap() {
        for (path, _) in patch.apply(&workspace()).unwrap() {
            let path = path.display().to_string();
            let product = ["platform", "state-machine", "consensus", "frontend", "client", "redis", "leasehold"];
            assert!(
                product.iter().any(|name| path.starts_with(&format!("crates/{name}/src/"))),
                "{}: {path}",
                patch.name
            );
        }
    }
}

#[test]
fn every_planted_bug_breaks_another_rule_or_breaks_it_in_another_way() {
    let patches = patches().unwrap();
    let harms: BTreeSet<&str> = patches.iter().map(|patch| patch.harm.as_str()).collect();
    assert_eq!(harms.len(), patches.len());
}

/// The numbers of rules that a text cites, such as M12.
fn cited(text: &str) -> Vec<&str> {
    let is_rule = |word: &&str| word.strip_prefix('M').is_some_and(|number| number.parse::<u32>().is_ok());
    text.split(|c: char| !c.is_ascii_alphanumeric()).filter(is_rule).collect()
}

#[test]
fn every_planted_bug_breaks_a_rule_of_the_model() {
    let model = std::fs::read_to_string(workspace().join("crates/state-machine/RULES.md")).unwrap();
    for patch in patches().unwrap() {
        let rules = cited(&patch.rule);
        assert!(!rules.is_empty(), "{}: its head cites no rule of RULES.md", patch.name);
        for rule in rules {
            assert!(model.contains(&format!("- **{rule}.** ")), "{}: RULES.md has no rule {rule}", patch.name);
        }
    }
}

#[test]
fn faults_of_the_simulation_are_there_for_planted_bugs() {
    let patches = patches().unwrap();
    let there: BTreeSet<SimFault> =
        patches.iter().flat_map(|patch| &patch.simulation).map(|sighting| sighting.fault).collect();
    // Disks that pause are there to show that leaders stay. No checker judges that, but a test in `sim.rs` does.
    let judged = SimFault::ALL.into_iter().filter(|fault| *fault != SimFault::DiskPause);
    let missing: Vec<SimFault> = judged.filter(|fault| !there.contains(fault)).collect();
    assert!(missing.is_empty(), "no planted bug is there for {missing:?}");
}
