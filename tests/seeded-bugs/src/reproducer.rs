//! Reproduces seeded bugs in the simulation, using a known fault and seed.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result};

use super::child::ChildOutput;
use super::report::{markdown_table, terminal_table};
use super::{Patch, ScratchWorkspace, Suite, SuiteRunner, TestSelector};
use leasehold_simulation::SimFault;

/// Number of simulation seeds that CI runs. If a simulation fault is meant to expose a bug, one of these seeds must
/// find it.
const CI_SEED_COUNT: &str = "200";
const FIRST_SEED: &str = "1";
const SIM_STEPS: &str = "10000";
/// Maximum length of a problem description in the table, if it names no invariant.
const PROBLEM_CHARS_MAX: usize = 60;

/// A `Simulation` line from a patch header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reproducer {
    /// The fault that is meant to expose the bug.
    pub fault: SimFault,
    /// The first of the seeds that CI runs to have exposed the bug.
    pub seed: u64,
}

impl Reproducer {
    /// Parses text such as `kill, seed 3`.
    pub(super) fn parse(text: &str) -> Result<Self> {
        let (fault, seed) = text.split_once(", seed ").with_context(|| format!("{text:?} is not `FAULT, seed N`"))?;
        Ok(Self { fault: fault.parse().map_err(anyhow::Error::msg)?, seed: seed.parse()? })
    }
}

/// The result of running a reproducer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reproduction {
    /// The seed that found the bug in this run, or `None` if no CI seed did.
    pub failing_seed: Option<FailingSeed>,
    /// Time spent running the simulation.
    pub elapsed: Duration,
}

/// A seed that found a bug.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailingSeed {
    pub seed: u64,
    pub violated_invariants: String,
    /// Whether the same seed also finds the bug with the fault disabled.
    pub fails_without_fault: bool,
}

impl SuiteRunner {
    /// Applies `patch` and runs the reproducer's seed. Any code change can alter what a seed does, so if that seed no
    /// longer finds the bug, this searches for the first CI seed that does.
    pub async fn reproduce(
        &self,
        scratch: &mut ScratchWorkspace,
        patch: &Patch,
        reproducer: Reproducer,
    ) -> Result<Reproduction> {
        scratch.apply_patch(patch)?;
        self.build(scratch, Suite::from_name("simulation")?, &TestSelector::default()).await?;
        let mut elapsed = Duration::ZERO;
        let known_seed = reproducer.seed.to_string();
        let mut first_failure = self.simulate(scratch, &["--seeds", "1", "--seed", &known_seed], &mut elapsed).await?;
        if first_failure.is_none() {
            let all = ["--seeds", CI_SEED_COUNT, "--seed", FIRST_SEED, "--stop-at-first"];
            first_failure = self.simulate(scratch, &all, &mut elapsed).await?;
        }
        let Some((seed, violated_invariants)) = first_failure else {
            return Ok(Reproduction { failing_seed: None, elapsed });
        };
        let (text, fault) = (seed.to_string(), reproducer.fault.to_string());
        let args = ["--seeds", "1", "--seed", &text, "--without", &fault];
        let fails_without_fault = self.simulate(scratch, &args, &mut elapsed).await?.is_some();
        Ok(Reproduction { failing_seed: Some(FailingSeed { seed, violated_invariants, fails_without_fault }), elapsed })
    }

    /// Runs the simulation. Returns the first failing seed and the invariants that it violated, if any.
    async fn simulate(
        &self,
        scratch: &ScratchWorkspace,
        args: &[&str],
        elapsed: &mut Duration,
    ) -> Result<Option<(u64, String)>> {
        let args = [&["--once", "--steps", SIM_STEPS], args].concat();
        let limit = Suite::from_name("simulation")?.timeout;
        let output = scratch.run_simulation(&args, self.output_dir(), limit).await?;
        *elapsed += output.elapsed;
        if output.succeeded() { Ok(None) } else { parse_first_failure(&output).map(Some) }
    }
}

/// Extracts the first failing seed and its violated invariants from the simulation's output.
fn parse_first_failure(output: &ChildOutput) -> Result<(u64, String)> {
    let mut lines = output.stdout.lines();
    let seed = lines.by_ref().find_map(|line| line.strip_prefix("seed ")?.strip_suffix(':')?.parse().ok());
    let seed = seed.with_context(|| format!("the simulation names no seed: {}", output.stderr.trim()))?;
    let problems = lines.map_while(|line| line.strip_prefix("  ")).filter(|line| !line.starts_with("repeat: "));
    let violated_invariants: BTreeSet<String> = problems.map(invariant_name).collect();
    Ok((seed, violated_invariants.into_iter().collect::<Vec<_>>().join(", ")))
}

/// Extracts `C4` from a problem such as `C4 (…): …`. Returns the truncated text if it names no invariant.
fn invariant_name(problem: &str) -> String {
    let name: String = problem.chars().take_while(char::is_ascii_alphanumeric).collect();
    let is_invariant = name.strip_prefix('C').is_some_and(|is_invariant| is_invariant.parse::<u8>().is_ok());
    if is_invariant { name } else { problem.chars().take(PROBLEM_CHARS_MAX).collect() }
}

/// The results of all reproducers, sorted by fault.
#[derive(Debug, Default)]
pub struct ReproductionReport(Vec<(String, Reproducer, Reproduction)>);

const COLUMN_HEADERS: [&str; 6] =
    ["fault", "seeded bug", "seed", "same seed without the fault", "what broke", "seeds, s"];

impl ReproductionReport {
    pub fn add(&mut self, patch: &Patch, reproducer: Reproducer, reproduction: Reproduction) {
        self.0.push((patch.name.clone(), reproducer, reproduction));
        self.0.sort_by_key(|(_, reproducer, _)| reproducer.fault);
    }

    /// Returns whether every bug was found by some seed.
    #[must_use]
    pub fn all_reproduced(&self) -> bool {
        self.0.iter().all(|(_, _, reproduction)| reproduction.failing_seed.is_some())
    }

    /// Formats the report for a terminal.
    #[must_use]
    pub fn to_table(&self) -> String {
        terminal_table(COLUMN_HEADERS, self.0.iter().map(row_cells))
    }

    #[must_use]
    pub fn to_markdown(&self) -> String {
        markdown_table(COLUMN_HEADERS, self.0.iter().map(row_cells))
    }

    /// Returns a note for each bug that was found by a seed other than the one in its header.
    pub fn notes(&self) -> impl Iterator<Item = String> + '_ {
        self.0.iter().filter_map(|(name, reproducer, reproduction)| {
            let failure = reproduction.failing_seed.as_ref().filter(|failure| failure.seed != reproducer.seed)?;
            let Reproducer { fault, seed } = reproducer;
            Some(format!("{name}: {fault} finds it in seed {} now, not in {seed}", failure.seed))
        })
    }
}

fn row_cells((name, reproducer, reproduction): &(String, Reproducer, Reproduction)) -> [String; 6] {
    let elapsed = format!("{:.0}", reproduction.elapsed.as_secs_f64());
    let fault = reproducer.fault.to_string();
    let name = format!("`{name}`");
    let Some(FailingSeed { seed, violated_invariants, fails_without_fault }) = &reproduction.failing_seed else {
        return [fault, name, "NOT FOUND".to_owned(), String::new(), String::new(), elapsed];
    };
    let without_fault = if *fails_without_fault { "found too" } else { "not found" };
    [fault, name, seed.to_string(), without_fault.to_owned(), violated_invariants.clone(), elapsed]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reproducer_requires_known_fault_and_seed() {
        assert_eq!(
            Reproducer::parse("power-cut, seed 17").unwrap(),
            Reproducer { fault: SimFault::PowerCut, seed: 17 }
        );
        assert!(Reproducer::parse("power-cut").is_err());
        assert!(Reproducer::parse("earthquake, seed 17").is_err());
    }

    #[test]
    fn first_failing_seed_and_its_invariants_are_parsed() {
        let stdout = "4 calls\nseed 3:\n  C4 (never early): one\n  C4 (never early): two\n  C13 (progress): x\n  \
                      repeat: cargo run\nseed 9:\n  C1: y\n";
        let output =
            ChildOutput { status: None, elapsed: Duration::ZERO, stdout: stdout.into(), stderr: String::new() };
        assert_eq!(parse_first_failure(&output).unwrap(), (3, "C13, C4".to_owned()));
        assert_eq!(invariant_name("Cannot say why"), "Cannot say why");
    }
}
