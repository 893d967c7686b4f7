//! What there is to run, cut into slices. One that CI runs should take about a minute on two cores. Those that need a
//! build of their own take longer.

use anyhow::Result;
use leasehold_model_check::worlds::{Size, all};

use crate::seeded::patches;

/// One kind of evidence.
#[derive(Debug)]
pub struct Part {
    /// How it is called on the command line.
    pub name: &'static str,
    /// What is run for each commit in turn.
    pub slices: Vec<Slice>,
}

/// Some minutes of it.
#[derive(Debug)]
pub struct Slice {
    /// Its part's name, and its own.
    pub name: String,
    /// What is run, one after the other, until one fails.
    pub steps: Vec<Step>,
    /// Whether it is one of those that CI runs in turn. The others take too long, or more memory than CI has.
    pub for_ci: bool,
}

/// Something to run.
#[derive(Debug)]
pub enum Step {
    /// Cargo, with these words.
    Cargo(Vec<String>),
    /// A program of this workspace that was built before, with these words.
    Program(&'static str, Vec<String>),
    /// A script, by its path in the workspace.
    Script(&'static str, Vec<String>),
}

/// Seeds of the simulation in all, and in a slice. Each is run twice, and the runs are compared.
const SEEDS: u64 = 2000;
const SEEDS_AT_ONCE: u64 = 10;
/// Short runs of real faults: slices, and runs in each.
const CHAOS: u64 = 100;
const CHAOS_RUNS: u64 = 4;
/// Planted bugs in a slice.
const PATCHES_AT_ONCE: usize = 2;
/// Seconds that the fuzz targets of a slice have together.
const FUZZING: &str = "60";

/// All of it.
pub fn parts() -> Result<Vec<Part>> {
    Ok(vec![
        simulation(),
        planted()?,
        instruction_counts(),
        failpoints(),
        chaos(),
        model_check(),
        fuzz(),
        waiters(),
        packages(),
        rustdoc(),
    ])
}

/// The slice for the commit that so many led to: each part in its turn, and of each part slice after slice, so that all
/// come round.
#[must_use]
pub fn of_commit(parts: &[Part], number: usize) -> &Slice {
    let part = &parts[number % parts.len()];
    let slices: Vec<&Slice> = part.slices.iter().filter(|slice| slice.for_ci).collect();
    slices[number / parts.len() % slices.len()]
}

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

fn slice(part: &str, name: &str, steps: Vec<Step>) -> Slice {
    Slice { name: format!("{part}/{name}"), steps, for_ci: true }
}

/// Programs are built as the tests are: so they share all other people's crates.
fn build(programs: &str) -> Step {
    Step::Cargo(words(&format!("build --locked --workspace {programs}")))
}

fn simulation() -> Part {
    let slices = (1..=SEEDS).step_by(usize::try_from(SEEDS_AT_ONCE).unwrap_or(usize::MAX)).map(|first| {
        let run = format!("--seeds {SEEDS_AT_ONCE} --steps 10000 --seed {first}");
        slice("simulation", &format!("seed-{first}"), vec![build("--bin sim"), Step::Program("sim", words(&run))])
    });
    // Long enough for the cluster to forget holds.
    let long = words("--seeds 4 --seed 6 --steps 75000 --clients 1 --once");
    let long = slice("simulation", "long", vec![build("--bin sim"), Step::Program("sim", long)]);
    Part { name: "simulation", slices: slices.chain([long]).collect() }
}

fn planted() -> Result<Part> {
    let names: Vec<String> = patches()?.into_iter().map(|patch| patch.name).collect();
    let slices = names
        .chunks(PATCHES_AT_ONCE)
        .map(|names| {
            let run = format!("--trust-baseline --only {}", names.join(","));
            let steps = vec![build("--bin seeded-bugs"), Step::Program("seeded-bugs", words(&run))];
            slice("seeded-bugs", &names[0], steps)
        })
        .collect();
    Ok(Part { name: "seeded-bugs", slices })
}

/// Slices of the sweep of failpoints: each takes the tests that have one of these words in their names.
const FAILPOINT_TESTS: [(&str, &str); 8] = [
    ("serving-odd", "serving_node_odd"),
    ("serving-even", "serving_node_even"),
    ("elections", "election cutting_the_log_back damaged every_failpoint"),
    ("clusters", "new_cluster"),
    ("members", "joining_again of_a_restore"),
    ("snapshots", "snapshot"),
    ("starts", "start_and_of_a_stop disk"),
    ("power-cuts", "power_cut written_anew"),
];

fn failpoints() -> Part {
    let slices = FAILPOINT_TESTS.into_iter().map(|(name, tests)| {
        let run = "test --locked --workspace --features leasehold-tests/failpoints --test failpoints --";
        slice("failpoints", name, vec![Step::Cargo(words(&format!("{run} {tests}")))])
    });
    Part { name: "failpoints", slices: slices.collect() }
}

fn chaos() -> Part {
    let steps = |run: String| vec![build("--bin leasehold --bin chaos"), Step::Program("chaos", words(&run))];
    let short = (0..CHAOS).map(|number| {
        let seed = 1 + number * CHAOS_RUNS;
        let run = format!("--short --runs {CHAOS_RUNS} --at-once 4 --seed {seed} --out target/chaos/seed-{seed}");
        slice("chaos", &format!("seed-{seed}"), steps(run))
    });
    let tokens = steps("--minutes 1 --workload tokens --seed 1 --out target/chaos/tokens".to_owned());
    Part { name: "chaos", slices: short.chain([slice("chaos", "tokens", tokens)]).collect() }
}

fn model_check() -> Part {
    let search = |name: &str, words: Vec<String>| {
        slice("model-check", name, vec![build("--bin model-check"), Step::Program("model-check", words)])
    };
    let small = search("small", words("--small"));
    let large = all(Size::Large).into_iter().map(|world| {
        let slice = search(&world.name.replace(' ', "-"), vec![world.name.to_owned()]);
        Slice { for_ci: false, ..slice }
    });
    Part { name: "model-check", slices: std::iter::once(small).chain(large).collect() }
}

fn instruction_counts() -> Part {
    let steps = vec![Step::Script("tests/scripts/instructions", Vec::new())];
    Part { name: "instruction-counts", slices: vec![slice("instruction-counts", "all", steps)] }
}

fn waiters() -> Part {
    let run = "test --locked --workspace --test cluster -- --ignored ten_thousand_waiters";
    Part { name: "waiters", slices: vec![slice("waiters", "ten-thousand", vec![Step::Cargo(words(run))])] }
}

fn fuzz() -> Part {
    let slices = ["0", "1", "2", "3"]
        .into_iter()
        .map(|quarter| {
            slice("fuzz", quarter, vec![Step::Script("tests/fuzz/quick", words(&format!("{FUZZING} {quarter}/4")))])
        })
        .collect();
    Part { name: "fuzz", slices }
}

fn packages() -> Part {
    let steps = vec![Step::Script("deploy/package/check", words("--profile dev"))];
    Part { name: "packages", slices: vec![slice("packages", "all", steps)] }
}

fn rustdoc() -> Part {
    let run = "doc --locked --workspace --no-deps --config build.rustdocflags=['-Dwarnings']";
    Part { name: "rustdoc", slices: vec![slice("rustdoc", "all", vec![Step::Cargo(words(run))])] }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::*;

    #[test]
    fn every_test_of_failpoints_is_in_a_slice() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/failpoints");
        let words: Vec<&str> = FAILPOINT_TESTS.iter().flat_map(|(_, tests)| tests.split_whitespace()).collect();
        let mut tests = 0;
        for file in std::fs::read_dir(folder).unwrap() {
            let text = std::fs::read_to_string(file.unwrap().path()).unwrap();
            let lines = text.lines().collect::<Vec<_>>();
            for pair in lines.windows(2).filter(|pair| pair[0].starts_with("#[tokio::test") || pair[0] == "#[test]") {
                assert!(words.iter().any(|word| pair[1].contains(word)), "in no slice: {}", pair[1]);
                tests += 1;
            }
        }
        assert!(tests >= 10, "only {tests} tests were found");
    }

    #[test]
    fn every_slice_comes_round_and_neighbours_are_of_different_kinds() {
        let parts = parts().unwrap();
        let slices = || parts.iter().flat_map(|part| &part.slices);
        let names: BTreeSet<&str> = slices().map(|slice| slice.name.as_str()).collect();
        assert_eq!(names.len(), slices().count(), "no two have one name");
        let longest = parts.iter().map(|part| part.slices.len()).max().unwrap();
        let seen: BTreeSet<&str> =
            (0..longest * parts.len()).map(|number| of_commit(&parts, 1000 + number).name.as_str()).collect();
        let for_ci: BTreeSet<&str> = slices().filter(|slice| slice.for_ci).map(|slice| slice.name.as_str()).collect();
        assert_eq!(seen, for_ci);
        let kind = |number| of_commit(&parts, number).name.split('/').next().map(str::to_owned);
        assert_ne!(kind(1), kind(2));
    }
}
