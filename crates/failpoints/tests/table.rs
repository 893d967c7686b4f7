//! Checks that `POINTS` matches the source code. The compiler already rejects unlisted names; this test ensures that
//! each listed name is used exactly once.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use leasehold_failpoints::{Kind, POINTS};

const CRATES: [&str; 4] = ["state-machine", "consensus", "frontend", "leasehold"];

fn collect_source_files(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).expect("the sources are readable") {
        let path = entry.expect("the sources are readable").path();
        if path.is_dir() {
            collect_source_files(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
}

/// Returns the number of uses of each failpoint name and kind.
fn count_uses_in_sources() -> BTreeMap<(String, String), usize> {
    let mut files = Vec::new();
    for name in CRATES {
        collect_source_files(&Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(name).join("src"), &mut files);
    }
    let mut used = BTreeMap::new();
    for file in files {
        let text = fs::read_to_string(file).expect("the sources are readable");
        for (at, start) in text.match_indices("failpoint!(") {
            let arguments = text[at + start.len()..].split_once(')').expect("the sources are readable").0;
            let (name, kind) = arguments.split_once(',').unwrap_or((arguments, ""));
            let name = name.trim().trim_matches('"').to_owned();
            *used.entry((name, kind.trim().to_owned())).or_default() += 1;
        }
    }
    used
}

fn macro_argument(kind: Kind) -> &'static str {
    match kind {
        Kind::Fallible => "",
        Kind::FallibleSkippable => "step",
        Kind::Skippable => "skip",
        Kind::Plain => "pass",
    }
}

#[test]
fn every_failpoint_is_listed_and_used_exactly_once() {
    let used = count_uses_in_sources();
    let listed: BTreeMap<(String, String), usize> =
        POINTS.iter().map(|point| ((point.name.to_owned(), macro_argument(point.kind).to_owned()), 1)).collect();
    assert_eq!(listed.len(), POINTS.len(), "a name is listed twice");
    let unused: Vec<_> = listed.keys().filter(|name| !used.contains_key(*name)).collect();
    assert!(unused.is_empty(), "listed but not in the sources: {unused:?}");
    let mismatched: Vec<_> = used.iter().filter(|(name, count)| listed.get(*name) != Some(count)).collect();
    assert!(mismatched.is_empty(), "not listed, or used more than once: {mismatched:?}");
    assert!(POINTS.len() >= 45, "{} failpoints", POINTS.len());
}

#[test]
fn names_consist_of_area_step_and_before_or_after() {
    for point in POINTS {
        let parts: Vec<&str> = point.name.split("::").collect();
        let ok = matches!(parts[..], [area, step, "before" | "after"] if !area.is_empty() && !step.is_empty());
        assert!(ok, "{}", point.name);
    }
}
