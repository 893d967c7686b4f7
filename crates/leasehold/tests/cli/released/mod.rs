//! Opens the data directories and backups that each release wrote. tests/released/README.md describes them.

mod archive;
mod backups;
mod data_dirs;
mod handles;
mod recorded;

use std::collections::BTreeSet;

use self::archive::Archive;
use self::backups::backup_is_restored;
use self::data_dirs::{locks_and_limits_are_kept, majority_serves_without_the_third_node, principals_are_kept};
use self::handles::handle_renews_and_unlocks;

/// Declares the tests of each release, from its commit and its format level.
macro_rules! releases {
    ($($name:ident: $commit:literal at $level:literal, $($test:ident)+;)+) => {
        const COMMITS: &[&str] = &[$($commit),+];
        $(mod $name {
            $(#[test]
            fn $test() {
                super::$test(&super::Archive::unpack($commit, $level));
            })+

            #[test]
            fn majority_serves_without_the_third_node() {
                super::majority_serves_without_the_third_node(&super::Archive::unpack($commit, $level));
            }
        })+
    };
}

releases! {
    level_2: "ed8d6f3" at 2, locks_and_limits_are_kept;
    level_3: "274f214" at 3, locks_and_limits_are_kept principals_are_kept backup_is_restored;
    level_4: "26a127d" at 4, locks_and_limits_are_kept principals_are_kept backup_is_restored;
    v0_2_0: "6b07e0d" at 5, locks_and_limits_are_kept principals_are_kept backup_is_restored;
    v0_3_0: "a850115" at 6, locks_and_limits_are_kept principals_are_kept backup_is_restored;
    v0_4_0: "42da7c9" at 7, locks_and_limits_are_kept principals_are_kept backup_is_restored;
    v0_5_0: "7a25ae3" at 8, locks_and_limits_are_kept principals_are_kept backup_is_restored;
    v0_6_0: "3a26b97" at 8, locks_and_limits_are_kept principals_are_kept backup_is_restored;
    v0_7_0: "48071fe" at 9, locks_and_limits_are_kept principals_are_kept backup_is_restored handle_renews_and_unlocks;
}

#[test]
fn every_archive_is_tested() {
    let names = std::fs::read_dir(archive::DIR).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let archived: BTreeSet<String> = names.filter_map(|name| Some(name.strip_suffix(".tar.gz")?.to_owned())).collect();
    assert_eq!(archived, COMMITS.iter().map(|commit| (*commit).to_owned()).collect());
}
