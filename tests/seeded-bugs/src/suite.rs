//! The suites of fast tests that must catch seeded bugs, cheapest first.

use std::fmt;
use std::time::Duration;

use anyhow::{Context, Result, bail};

/// A group of tests that are built and run together.
#[derive(Debug, PartialEq, Eq)]
pub struct Suite {
    /// The name used on the command line and in patch headers.
    pub name: &'static str,
    pub description: &'static str,
    /// Arguments of an additional cargo command that builds a binary for the suite. Empty if none is needed.
    extra_build_args: &'static [&'static str],
    pub(super) kind: SuiteKind,
    /// Time after which a run is considered hung. About ten times the normal duration on two cores.
    pub timeout: Duration,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum SuiteKind {
    /// Runs `cargo test` on the given targets of a package.
    Tests { package: &'static str, targets: &'static [&'static str] },
    /// Runs the simulation over a range of seeds.
    Simulation,
    /// Runs `tests/run` with these arguments. The script must report a violation with an `AssertionError`.
    Script(&'static [&'static str]),
    /// Runs a scenario in `deploy/local` with these arguments. Only the verdict "failed" counts as catching the bug.
    Scenario(&'static [&'static str]),
}

const SECONDS_PER_MINUTE: u64 = 60;
/// Cargo arguments that select unit and integration tests, but not doctests.
const LIB_AND_TEST_TARGETS: &[&str] = &["--lib", "--tests"];
/// Number of simulation seeds. Each seed is an independent run, so more seeds find more bugs. About half of them have
/// three nodes.
const SIM_SEED_COUNT: &str = "40";
const SIM_STEPS: &str = "10000";
/// The first simulation seed. It is fixed, so that a bug that was caught once is caught again.
const FIRST_SEED: &str = "1";

/// All suites, cheapest first.
pub static SUITES: [Suite; 11] = [
    Suite {
        name: "state-machine",
        description: "the state machine, its storage, and what failed elsewhere",
        extra_build_args: &[],
        kind: SuiteKind::Tests { package: "leasehold-state-machine", targets: LIB_AND_TEST_TARGETS },
        timeout: Duration::from_secs(5 * SECONDS_PER_MINUTE),
    },
    Suite {
        name: "reference",
        description: "random logs against the reference model",
        extra_build_args: &[],
        kind: SuiteKind::Tests { package: "leasehold-reference", targets: LIB_AND_TEST_TARGETS },
        timeout: Duration::from_secs(10 * SECONDS_PER_MINUTE),
    },
    Suite {
        name: "consensus",
        description: "the log store, the clock, nodes in one process",
        extra_build_args: &[],
        kind: SuiteKind::Tests { package: "leasehold-consensus", targets: LIB_AND_TEST_TARGETS },
        timeout: Duration::from_secs(10 * SECONDS_PER_MINUTE),
    },
    Suite {
        name: "client",
        description: "the client library against scripted nodes",
        extra_build_args: &[],
        kind: SuiteKind::Tests { package: "leasehold-client", targets: LIB_AND_TEST_TARGETS },
        timeout: Duration::from_secs(10 * SECONDS_PER_MINUTE),
    },
    Suite {
        name: "frontend",
        description: "calls and APIs of a real node",
        extra_build_args: &[],
        kind: SuiteKind::Tests { package: "leasehold-frontend", targets: LIB_AND_TEST_TARGETS },
        timeout: Duration::from_secs(10 * SECONDS_PER_MINUTE),
    },
    Suite {
        name: "commands",
        description: "the command line, with real nodes and a real Redis",
        extra_build_args: &[],
        kind: SuiteKind::Tests { package: "leasehold", targets: &["--test", "cli"] },
        timeout: Duration::from_secs(10 * SECONDS_PER_MINUTE),
    },
    Suite {
        name: "fence",
        description: "the rules of the fence on SQLite",
        extra_build_args: &[],
        kind: SuiteKind::Script(&["faults/fence", "--takeovers", "0", "sqlite"]),
        timeout: Duration::from_secs(10 * SECONDS_PER_MINUTE),
    },
    Suite {
        name: "model-check",
        description: "every state of small scenarios",
        extra_build_args: &[],
        kind: SuiteKind::Tests { package: "leasehold-model-check", targets: &["--test", "scenarios"] },
        timeout: Duration::from_secs(15 * SECONDS_PER_MINUTE),
    },
    Suite {
        name: "faults",
        description: "three processes under load, killed and paused, and the checker",
        extra_build_args: &["build", "-p", "leasehold", "--bin", "leasehold"],
        kind: SuiteKind::Tests { package: "leasehold-system-tests", targets: &["--test", "cluster"] },
        timeout: Duration::from_secs(20 * SECONDS_PER_MINUTE),
    },
    Suite {
        name: "simulation",
        description: "whole nodes in one thread, with network, disk and clock from a seed",
        extra_build_args: &["build", "-p", "leasehold-simulation", "--bin", "sim"],
        kind: SuiteKind::Simulation,
        timeout: Duration::from_secs(20 * SECONDS_PER_MINUTE),
    },
    Suite {
        name: "scenario",
        description: "`cluster.sh check` under each fault of a local cluster, as a user would run it",
        extra_build_args: &["build", "-p", "leasehold", "--bin", "leasehold"],
        kind: SuiteKind::Scenario(&["deploy/local/random-faults.sh", "120", "7"]),
        timeout: Duration::from_secs(15 * SECONDS_PER_MINUTE),
    },
];

impl Suite {
    pub fn from_name(name: &str) -> Result<&'static Self> {
        let names = || SUITES.iter().map(|suite| suite.name).collect::<Vec<_>>().join(", ");
        SUITES
            .iter()
            .find(|suite| suite.name == name)
            .with_context(|| format!("no suite is named {name:?}: {}", names()))
    }

    /// Returns the arguments of each cargo command needed to build the tests that `selector` selects.
    #[must_use]
    pub fn build_commands<'a>(&self, selector: &'a TestSelector) -> Vec<Vec<&'a str>> {
        let mut commands = Vec::new();
        if !self.extra_build_args.is_empty() {
            commands.push(self.extra_build_args.to_vec());
        }
        if let SuiteKind::Tests { package, targets } = self.kind {
            commands.push(
                ["test", "--no-run", "-p", package].into_iter().chain(selector.effective_targets(targets)).collect(),
            );
        }
        commands
    }

    /// Returns the arguments for cargo, the simulation or the script that run the tests that `selector` selects.
    #[must_use]
    pub fn run_args<'a>(&self, selector: &'a TestSelector) -> Vec<&'a str> {
        match self.kind {
            SuiteKind::Tests { package, targets } => {
                let filter = (!selector.filter.is_empty()).then_some(selector.filter.as_str());
                let targets = selector.effective_targets(targets);
                ["test", "-p", package].into_iter().chain(targets).chain(["--"]).chain(filter).collect()
            }
            SuiteKind::Script(args) | SuiteKind::Scenario(args) => args.to_vec(),
            SuiteKind::Simulation => {
                let seed = selector.filter.as_str();
                let [count, first] = if seed.is_empty() { [SIM_SEED_COUNT, FIRST_SEED] } else { ["1", seed] };
                let args = ["--seeds", count, "--seed", first, "--steps", SIM_STEPS, "--once", "--stop-at-first"];
                args.into_iter().chain(selector.targets.iter().map(String::as_str)).collect()
            }
        }
    }

    #[must_use]
    pub fn is_cargo_test(&self) -> bool {
        matches!(self.kind, SuiteKind::Tests { .. })
    }
}

/// Selects a subset of a suite's tests, usually from one test binary so that no others need building. For the
/// simulation, it selects one seed. The default selects everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TestSelector {
    /// Cargo target selection arguments, or options of the simulation. Empty selects all targets.
    targets: Vec<String>,
    /// A substring of the test names. Empty selects all tests.
    filter: String,
}

impl TestSelector {
    /// Parses text such as `--test cluster killed_leaders`, `--lib clock`, `clock` or `--steps 1 17`.
    pub fn parse(text: &str) -> Result<Self> {
        let args: Vec<&str> = text.split_whitespace().collect();
        let (targets, filter) = match args.as_slice() {
            ["--test", program, rest @ ..] => (vec!["--test".to_owned(), (*program).to_owned()], rest),
            ["--lib", rest @ ..] => (vec!["--lib".to_owned()], rest),
            [options @ .., seed] if text.starts_with("--") && seed.parse::<u64>().is_ok() => {
                (options.iter().map(ToString::to_string).collect(), std::slice::from_ref(seed))
            }
            rest => (Vec::new(), rest),
        };
        match filter {
            [] => Ok(Self { targets, filter: String::new() }),
            [filter] => Ok(Self { targets, filter: (*filter).to_owned() }),
            _ => bail!("{text:?} names more than one part of the names of tests"),
        }
    }

    #[must_use]
    pub fn selects_all(&self) -> bool {
        *self == Self::default()
    }

    fn effective_targets<'a>(&'a self, all: &'static [&'static str]) -> impl Iterator<Item = &'a str> {
        let all = all.iter().copied().take(if self.targets.is_empty() { all.len() } else { 0 });
        self.targets.iter().map(String::as_str).chain(all)
    }
}

impl fmt::Display for TestSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.targets.join(" "), self.filter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selector_limits_build_and_run_to_selected_tests() {
        let suite = Suite::from_name("consensus").unwrap();
        let selector = TestSelector::parse("--test nodes two_processes").unwrap();
        assert_eq!(
            suite.build_commands(&selector),
            [["test", "--no-run", "-p", "leasehold-consensus", "--test", "nodes"]]
        );
        let run = suite.run_args(&selector).join(" ");
        assert_eq!(run, "test -p leasehold-consensus --test nodes -- two_processes");
        let all = suite.run_args(&TestSelector::default()).join(" ");
        assert_eq!(all, "test -p leasehold-consensus --lib --tests --");
        assert!(TestSelector::parse("one two").is_err());
        let seed = Suite::from_name("simulation").unwrap().run_args(&TestSelector::parse("17").unwrap()).join(" ");
        assert!(seed.contains("--seeds 1 --seed 17 "), "{seed}");
        let short = TestSelector::parse("--steps 1 17").unwrap();
        let short = Suite::from_name("simulation").unwrap().run_args(&short).join(" ");
        assert_eq!(short, format!("{seed} --steps 1"));
    }
}
