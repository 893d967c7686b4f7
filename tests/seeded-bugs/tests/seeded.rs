//! Checks that the patches of the seeded bugs still apply to the sources. The `seeded-bugs` binary checks whether the
//! bugs are caught.

use std::collections::BTreeSet;

use leasehold_seeded_bugs::load_patches;
use leasehold_simulation::SimFault;
use leasehold_testkit::workspace_root;

/// Minimum number of seeded bugs. Fewer would leave some rules uncovered.
const PATCHES_MIN: usize = 25;
#[test]
fn every_seeded_bug_applies_to_current_sources() {
    let patches = load_patches().unwrap();
    assert!(patches.len() >= PATCHES_MIN, "only {} seeded bugs", patches.len());
    let errors: Vec<String> =
        patches.iter().filter_map(|patch| Some(format!("{:#}", patch.apply(&workspace_root()).err()?))).collect();
    assert!(errors.is_empty(), "regenerate these patches:\n{}", errors.join("\n"));
}

#[test]
fn seeded_bugs_change_only_product_code() {
    for patch in load_patches().unwrap() {
        for (path, _) in patch.apply(&workspace_root()).unwrap() {
            let path = path.display().to_string();
            let is_source = path.starts_with("crates/") && path.split('/').nth(2) == Some("src");
            assert!(is_source || path.starts_with("deploy/fence/"), "{}: {path}", patch.name);
        }
    }
}

#[test]
fn every_seeded_bug_has_a_distinct_impact() {
    let patches = load_patches().unwrap();
    let impacts: BTreeSet<&str> = patches.iter().map(|patch| patch.impact.as_str()).collect();
    assert_eq!(impacts.len(), patches.len());
}

/// Returns the rule numbers cited in `text`, such as M12.
fn cited_rules(text: &str) -> Vec<&str> {
    let is_rule = |word: &&str| word.strip_prefix('M').is_some_and(|number| number.parse::<u32>().is_ok());
    text.split(|c: char| !c.is_ascii_alphanumeric()).filter(is_rule).collect()
}

#[test]
fn every_seeded_bug_cites_an_existing_rule() {
    let rules_text = std::fs::read_to_string(workspace_root().join("crates/state-machine/RULES.md")).unwrap();
    for patch in load_patches().unwrap() {
        let rules = cited_rules(&patch.rule);
        assert!(!rules.is_empty(), "{}: the header cites no rule in RULES.md", patch.name);
        for rule in rules {
            assert!(rules_text.contains(&format!("- **{rule}.** ")), "{}: RULES.md has no rule {rule}", patch.name);
        }
    }
}

#[test]
fn every_checked_sim_fault_reveals_a_seeded_bug() {
    let patches = load_patches().unwrap();
    let covered: BTreeSet<SimFault> =
        patches.iter().flat_map(|patch| &patch.reproducers).map(|reproducer| reproducer.fault).collect();
    // A disk pause tests when leadership changes, which `sim/failover.rs` verifies rather than the checker.
    let checked = SimFault::ALL.into_iter().filter(|fault| *fault != SimFault::DiskPause);
    let missing: Vec<SimFault> = checked.filter(|fault| !covered.contains(fault)).collect();
    assert!(missing.is_empty(), "no seeded bug covers {missing:?}");
}
