//! Defines the tiers (kinds of long-running test) and divides each into slices that can run separately. A scheduled
//! slice should take about a minute on two cores, or longer if it needs its own build.

use anyhow::Result;
use leasehold_model_check::scenarios::{ScenarioSize, all_scenarios};
use leasehold_testkit::workspace_root;

use crate::load_patches;

/// One kind of long-running test.
#[derive(Debug)]
pub struct LongTier {
    /// The name used on the command line.
    pub name: &'static str,
    /// The separately runnable parts of the tier. The scheduled workflow rotates through them.
    pub slices: Vec<Slice>,
}

/// A portion of a tier that takes a few minutes.
#[derive(Debug)]
pub struct Slice {
    /// The name in the form `tier/slice`.
    pub name: String,
    /// The commands, which run in order until one fails.
    pub steps: Vec<SliceStep>,
    /// Whether the slice is part of the rotation. Other slices need too much time or memory for CI.
    pub is_scheduled: bool,
}

/// A command in a slice.
#[derive(Debug)]
pub enum SliceStep {
    /// Runs cargo with these arguments.
    Cargo(Vec<String>),
    /// Runs a previously built workspace program with these arguments.
    Program(&'static str, Vec<String>),
    /// Runs a script, given by its path in the workspace.
    Script(&'static str, Vec<String>),
}

/// Total number of simulation seeds. Each seed is run twice, and the two runs are compared.
const SIM_SEED_COUNT: usize = 2000;
const SEEDS_PER_SLICE: usize = 10;
/// Number of slices into which the short nemesis runs are divided.
const NEMESIS_SLICE_COUNT: usize = 100;
const NEMESIS_RUNS_PER_SLICE: usize = 4;
const MOVE_SEQUENCE_COUNT: usize = 300;
const SEQUENCES_PER_SLICE: usize = 50;
/// With the ignored tests of `manual`, these slices fit into one scheduled run.
const PROCEDURE_SEQUENCE_COUNT: usize = 40;
const PROCEDURE_SEQUENCES_PER_SLICE: usize = 5;
const PATCHES_PER_SLICE: usize = 2;
/// The most slices of one tier that a scheduled run executes.
const SLICES_PER_RUN: usize = 10;
/// Total time for all fuzz targets of a slice.
const FUZZ_SECONDS: &str = "60";
/// More than any tier uses, so that no two scheduled runs share a seed.
const SEEDS_PER_RUN: usize = 100_000;

/// Returns the first seed of the scheduled run with this number. A run by hand has the number 0.
#[must_use]
pub fn first_seed(run_number: usize) -> usize {
    1 + run_number * SEEDS_PER_RUN
}

pub fn long_tiers(seed: usize) -> Result<Vec<LongTier>> {
    Ok(vec![
        simulation_tier(seed),
        seeded_bugs_tier()?,
        instruction_counts_tier(),
        failpoints_tier(),
        nemesis_tier(seed),
        lasting_faults_tier(seed),
        sim_faults_tier(),
        model_check_tier(),
        fuzz_tier(),
        ignored_tests_tier("waiters", "cluster", ""),
        ignored_tests_tier("sim-cases", "sim", ""),
        // Each test keeps two cores busy. Side by side, they exceed the libraries' own timeouts.
        ignored_tests_tier("libraries", "interop", "--test-threads 1"),
        runbooks_tier(seed),
        moves_tier(seed),
        zoo_tier(seed)?,
        fence_tier(),
        released_tier(),
        packages_tier(),
        rustdoc_tier(),
        portability_tier(),
    ])
}

impl LongTier {
    /// Returns the slices for the scheduled run with this number. Consecutive runs cover all scheduled slices.
    #[must_use]
    pub fn slices_for_run(&self, run_number: usize) -> Vec<&Slice> {
        let scheduled: Vec<&Slice> = self.slices.iter().filter(|slice| slice.is_scheduled).collect();
        let run_count = scheduled.len().div_ceil(SLICES_PER_RUN);
        scheduled.chunks(SLICES_PER_RUN).nth(run_number % run_count).unwrap_or_default().to_vec()
    }
}

fn split_args(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

fn new_slice(tier: &str, name: &str, steps: Vec<SliceStep>) -> Slice {
    Slice { name: format!("{tier}/{name}"), steps, is_scheduled: true }
}

/// Returns a step that builds `programs`. It passes `--workspace`, as the tests do, so that the compiled dependencies
/// are shared.
fn build_step(programs: &str) -> SliceStep {
    SliceStep::Cargo(split_args(&format!("build --locked --workspace {programs}")))
}

fn build_and_run(program: &'static str, args: Vec<String>) -> Vec<SliceStep> {
    vec![build_step(&format!("--bin {program}")), SliceStep::Program(program, args)]
}

fn simulation_tier(first_seed: usize) -> LongTier {
    let slices = (first_seed..first_seed + SIM_SEED_COUNT).step_by(SEEDS_PER_SLICE).map(|first| {
        let run = format!("--seeds {SEEDS_PER_SLICE} --steps 10000 --seed {first}");
        new_slice("simulation", &format!("seed-{first}"), build_and_run("sim", split_args(&run)))
    });
    // Long enough for the cluster to discard its records of old holds. At distant sites, one client would make too
    // little progress.
    let long =
        split_args(&format!("--seeds 4 --seed {} --steps 75000 --clients 1 --round-trip 0 --once", first_seed + 5));
    let long = new_slice("simulation", "long", build_and_run("sim", long));
    LongTier { name: "simulation", slices: slices.chain([long]).collect() }
}

fn seeded_bugs_tier() -> Result<LongTier> {
    let names: Vec<String> = load_patches()?.into_iter().map(|patch| patch.name).collect();
    let slices = names.chunks(PATCHES_PER_SLICE).map(|names| {
        let run = format!("--trust-baseline --only {}", names.join(","));
        new_slice("seeded-bugs", &names[0], build_and_run("seeded-bugs", split_args(&run)))
    });
    Ok(LongTier { name: "seeded-bugs", slices: slices.collect() })
}

/// Slices of the failpoint sweep, each with its name and its space-separated test name filters.
const FAILPOINT_TEST_FILTERS: [(&str, &str); 9] = [
    ("serving-odd", "serving_node_odd"),
    ("serving-even", "serving_node_even"),
    ("elections", "election log_truncation corrupt every_failpoint"),
    ("clusters", "new_cluster"),
    ("members", "rejoin during_restore"),
    ("snapshots", "snapshot"),
    ("starts", "startup_and_shutdown disk"),
    ("power-cuts", "power_cut compaction"),
    ("deferral", "deferral"),
];

fn failpoints_tier() -> LongTier {
    let slices = FAILPOINT_TEST_FILTERS.into_iter().map(|(name, tests)| {
        let run = "test --locked --workspace --features leasehold-system-tests/failpoints --test failpoints --";
        new_slice("failpoints", name, vec![SliceStep::Cargo(split_args(&format!("{run} {tests}")))])
    });
    LongTier { name: "failpoints", slices: slices.collect() }
}

fn nemesis_tier(first_seed: usize) -> LongTier {
    let steps = |run: String| {
        vec![build_step("--bin leasehold --bin nemesis"), SliceStep::Program("nemesis", split_args(&run))]
    };
    let short = (0..NEMESIS_SLICE_COUNT).map(|number| {
        let seed = first_seed + number * NEMESIS_RUNS_PER_SLICE;
        let size = if number % 3 == 2 { "--nodes 5 --at-once 2" } else { "--at-once 4" };
        let run =
            format!("--short --runs {NEMESIS_RUNS_PER_SLICE} {size} --seed {seed} --out target/nemesis/seed-{seed}");
        new_slice("nemesis", &format!("seed-{seed}"), steps(run))
    });
    let tokens = steps(format!("--short --workload tokens --seed {first_seed} --out target/nemesis/tokens"));
    LongTier { name: "nemesis", slices: short.chain([new_slice("nemesis", "tokens", tokens)]).collect() }
}

fn model_check_tier() -> LongTier {
    let search = |name: &str, args| new_slice("model-check", name, build_and_run("model-check", args));
    let small = search("small", split_args("--small"));
    let large = all_scenarios(ScenarioSize::Large).into_iter().map(|scenario| {
        let slice = search(&scenario.name.replace(' ', "-"), vec![scenario.name.to_owned()]);
        Slice { is_scheduled: false, ..slice }
    });
    LongTier { name: "model-check", slices: std::iter::once(small).chain(large).collect() }
}

fn instruction_counts_tier() -> LongTier {
    let steps = vec![SliceStep::Script("tests/scripts/measure/instructions", Vec::new())];
    LongTier { name: "instruction-counts", slices: vec![new_slice("instruction-counts", "all", steps)] }
}

/// Returns a tier that runs the tests of `rig` that are too slow to run for every commit.
fn ignored_tests_tier(name: &'static str, rig: &str, options: &str) -> LongTier {
    let run = format!("test --locked --workspace --test {rig} -- --ignored {options}");
    LongTier { name, slices: vec![new_slice(name, "all", vec![SliceStep::Cargo(split_args(&run))])] }
}

fn fuzz_tier() -> LongTier {
    let slices = ["0", "1", "2", "3"].map(|quarter| {
        let args = split_args(&format!("{FUZZ_SECONDS} {quarter}/4"));
        new_slice("fuzz", quarter, vec![SliceStep::Script("tests/fuzz/quick", args)])
    });
    LongTier { name: "fuzz", slices: slices.into() }
}

/// Returns a slice that builds the product in `profile`, and passes `script` with its arguments to `tests/run`.
fn script_slice(tier: &str, name: &str, profile: &str, script: &str) -> Slice {
    let build = build_step(&format!("--profile {profile} --bin leasehold"));
    new_slice(tier, name, vec![build, SliceStep::Script("tests/run", split_args(script))])
}

/// These checks have limits in real time, which a shared machine can miss.
fn lasting_faults_tier(seed: usize) -> LongTier {
    let slices = [
        ("sick-nodes-3", "faults/sick-nodes"),
        ("sick-nodes-5", "faults/sick-nodes --nodes 5"),
        ("sick-nodes-dead-follower", "faults/sick-nodes --nodes 5 --dead-follower"),
        ("five-sites", &format!("faults/distant-sites --seed {seed}")),
        ("three-sites", &format!("faults/distant-sites --seed {seed} --sites 2+2+1")),
        ("mixed-versions", "check/released failover"),
        ("mixed-versions-distant", "check/released failover --round-trip 150"),
        ("slow-locks", &format!("faults/slow-locks --seed {seed}")),
        ("monitoring", "deploy/monitoring"),
    ]
    .map(|(name, script)| script_slice("lasting-faults", name, "release", script));
    LongTier { name: "lasting-faults", slices: slices.into() }
}

fn sim_faults_tier() -> LongTier {
    let steps = build_and_run("seeded-bugs", split_args("--simulation"));
    LongTier { name: "sim-faults", slices: vec![new_slice("sim-faults", "all", steps)] }
}

fn runbooks_tier(first_seed: usize) -> LongTier {
    let mut tier = ignored_tests_tier("runbooks", "manual", "");
    let first_seeds = (first_seed..first_seed + PROCEDURE_SEQUENCE_COUNT).step_by(PROCEDURE_SEQUENCES_PER_SLICE);
    tier.slices.extend(first_seeds.map(|first| {
        let script = format!("deploy/procedures --seed {first} --sequences {PROCEDURE_SEQUENCES_PER_SLICE}");
        script_slice("runbooks", &format!("seed-{first}"), "release", &script)
    }));
    tier
}

fn moves_tier(first_seed: usize) -> LongTier {
    let slices = (first_seed..first_seed + MOVE_SEQUENCE_COUNT).step_by(SEQUENCES_PER_SLICE).map(|first| {
        let seeds = format!("--config env.LEASEHOLD_MOVE_SEEDS='{first}..{}'", first + SEQUENCES_PER_SLICE);
        let run = format!("test --locked --workspace {seeds} --test interop careless_operator -- --nocapture");
        new_slice("moves", &format!("seed-{first}"), vec![SliceStep::Cargo(split_args(&run))])
    });
    LongTier { name: "moves", slices: slices.collect() }
}

fn zoo_tier(first_seed: usize) -> Result<LongTier> {
    let mut slices = Vec::new();
    for entry in std::fs::read_dir(workspace_root().join("tests/scripts/lib/zoo/programs"))? {
        let file = entry?.file_name().to_string_lossy().into_owned();
        let name = file.split_once('.').map(|(name, _)| name).filter(|name| *name != "ledger");
        slices.extend(
            name.map(|name| script_slice("zoo", name, "dev", &format!("faults/zoo --first-seed {first_seed} {name}"))),
        );
    }
    slices.sort_by_key(|slice| slice.name.clone());
    Ok(LongTier { name: "zoo", slices })
}

fn fence_tier() -> LongTier {
    // The packages of MySQL and MariaDB conflict, and the nightly job has MySQL.
    let slices = ["sqlite", "postgresql", "pgbouncer", "mysql", "mariadb"].map(|database| Slice {
        is_scheduled: database != "mariadb",
        ..script_slice("fence", database, "dev", &format!("faults/fence {database}"))
    });
    LongTier { name: "fence", slices: slices.into() }
}

fn released_tier() -> LongTier {
    let slices = ["clients", "server"].map(|side| {
        new_slice("released", side, vec![SliceStep::Script("tests/scripts/check/released", split_args(side))])
    });
    LongTier { name: "released", slices: slices.into() }
}

fn packages_tier() -> LongTier {
    let steps = vec![SliceStep::Script("deploy/package/check", split_args("--profile dev"))];
    LongTier { name: "packages", slices: vec![new_slice("packages", "all", steps)] }
}

fn rustdoc_tier() -> LongTier {
    let run = "doc --locked --workspace --no-deps --config build.rustdocflags=['-Dwarnings']";
    LongTier { name: "rustdoc", slices: vec![new_slice("rustdoc", "all", vec![SliceStep::Cargo(split_args(run))])] }
}

fn portability_tier() -> LongTier {
    let type_check = |system| SliceStep::Script("tests/scripts/check/portability", split_args(system));
    let tests = "test --locked --workspace --features leasehold/posix-fallbacks --test cli --test tools -- \
                 chaos:: demo:: dev_ lock:: lock_descendants:: lock_killed:: lock_stop:: lock_terminal:: \
                 lock_transparency:: --skip each_group_is_attacked";
    let slices = [
        ("macos", vec![type_check("macos")]),
        ("oldest-rust", vec![type_check("linux")]),
        // Without this build, the tests of `chaos` would build a binary that lacks the feature.
        (
            "fallbacks",
            vec![
                build_step("--features leasehold/posix-fallbacks --bin leasehold"),
                SliceStep::Cargo(split_args(tests)),
            ],
        ),
    ];
    let slices = slices.map(|(name, steps)| new_slice("portability", name, steps));
    LongTier { name: "portability", slices: slices.into() }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::*;

    #[test]
    fn every_failpoint_test_is_in_a_slice() {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../system/tests/failpoints");
        let filters: Vec<&str> =
            FAILPOINT_TEST_FILTERS.iter().flat_map(|(_, tests)| tests.split_whitespace()).collect();
        let mut tests = 0;
        for file in std::fs::read_dir(dir).unwrap() {
            let text = std::fs::read_to_string(file.unwrap().path()).unwrap();
            let lines = text.lines().collect::<Vec<_>>();
            for pair in lines.windows(2).filter(|pair| pair[0].starts_with("#[tokio::test") || pair[0] == "#[test]") {
                assert!(filters.iter().any(|word| pair[1].contains(word)), "in no slice: {}", pair[1]);
                tests += 1;
            }
        }
        assert!(tests >= 10, "only {tests} tests were found");
    }

    #[test]
    fn consecutive_runs_cover_every_scheduled_slice() {
        for tier in long_tiers(1).unwrap() {
            let names: BTreeSet<&str> = tier.slices.iter().map(|slice| slice.name.as_str()).collect();
            assert_eq!(names.len(), tier.slices.len(), "slice names are unique");
            let runs = 1_000..1_000 + tier.slices.len().div_ceil(SLICES_PER_RUN);
            let seen: BTreeSet<&String> =
                runs.flat_map(|number| tier.slices_for_run(number)).map(|slice| &slice.name).collect();
            let scheduled = tier.slices.iter().filter(|slice| slice.is_scheduled);
            assert_eq!(seen, scheduled.map(|slice| &slice.name).collect());
        }
    }

    #[test]
    fn scheduled_runs_never_repeat_a_seeded_slice() {
        let mut seen = BTreeSet::new();
        for number in 1..=50 {
            let mut tiers = long_tiers(first_seed(number)).unwrap();
            tiers.retain(|tier| ["simulation", "nemesis", "runbooks", "moves", "zoo"].contains(&tier.name));
            assert_eq!(tiers.len(), 5);
            let slices = tiers.iter().flat_map(|tier| tier.slices_for_run(number));
            for slice in slices.filter(|slice| slice.name != "runbooks/all") {
                assert!(seen.insert(format!("{:?}", slice.steps)), "run {number} repeats {}", slice.name);
            }
        }
    }

    #[test]
    fn scheduled_workflow_lists_every_tier() {
        let path = workspace_root().join(".github/workflows/scheduled.yml");
        let workflow = std::fs::read_to_string(path).unwrap();
        let after_key = workflow.lines().map(str::trim).skip_while(|line| *line != "tier:").skip(1);
        let listed: Vec<&str> = after_key.map_while(|line| line.strip_prefix("- ")).collect();
        assert_eq!(listed, long_tiers(1).unwrap().iter().map(|tier| tier.name).collect::<Vec<_>>());
    }
}
