//! Replays the saved fuzz corpora without a fuzzer. Targets for private decoders are replayed by their own crates.

#![allow(
    unreachable_pub,
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "the sources belong to the fuzz workspace"
)]

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use leasehold_testkit::dump;

#[path = "../../fuzz/src/choices.rs"]
mod choices;
#[path = "../../fuzz/src/dumps.rs"]
mod dumps;
#[path = "../../fuzz/src/redis/mod.rs"]
mod redis;
#[path = "../../fuzz/src/replay.rs"]
mod replay;
#[path = "../../fuzz/src/state_machine/mod.rs"]
mod state_machine;

/// Crates whose `src/fuzzing.rs` has targets.
const CRATES: [&str; 4] = ["consensus", "frontend", "client", "leasehold"];

fn fuzz_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz")
}

#[test]
fn state_machine_corpus_replays_without_panic() {
    replay::replay_corpus(&fuzz_dir(), state_machine::TARGETS);
}

#[test]
fn redis_corpus_replays_without_panic() {
    replay::replay_corpus(&fuzz_dir(), redis::TARGETS);
}

#[test]
fn dump_corpus_replays_without_panic() {
    replay::replay_corpus(&fuzz_dir(), dumps::TARGETS);
}

fn file_stems(dir: &str) -> BTreeSet<String> {
    let entries = std::fs::read_dir(fuzz_dir().join(dir)).expect("read the fuzz directory");
    let stem = |path: PathBuf| path.file_stem().expect("a name").to_string_lossy().into_owned();
    entries.map(|entry| stem(entry.expect("read an entry").path())).collect()
}

/// Catches targets whose corpus is never replayed, and corpora that have no target.
#[test]
fn every_fuzz_target_has_binary_corpus_and_replay_test() {
    let mut replayed: BTreeSet<String> = BTreeSet::new();
    for targets in [state_machine::TARGETS, redis::TARGETS, dumps::TARGETS] {
        replayed.extend(targets.iter().map(|(name, ..)| (*name).to_owned()));
    }
    for name in CRATES {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../crates/{name}/src/fuzzing.rs"));
        let source = std::fs::read_to_string(&path).expect("read the targets");
        let list = source.split("const TARGETS").nth(1).and_then(|rest| rest.split("];").next()).expect("a list");
        replayed.extend(list.split("(\"").skip(1).filter_map(|rest| rest.split('"').next()).map(str::to_owned));
    }
    assert!(replayed.len() >= 20, "{replayed:?}");
    assert_eq!(file_stems("targets"), replayed);
    assert_eq!(file_stems("corpus"), replayed);
    let manifest = std::fs::read_to_string(fuzz_dir().join("Cargo.toml")).expect("read Cargo.toml");
    for name in &replayed {
        assert!(manifest.contains(&format!("path = \"targets/{name}.rs\"")), "{name} is not in Cargo.toml");
    }
}
