//! Runs the test suites against one seeded bug.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, bail};
use leasehold_testkit::clock::Moment;
use leasehold_testkit::cluster::last_lines;

use super::child::ChildOutput;
use super::suite::SuiteKind;
use super::{CatchingTests, Patch, ScratchWorkspace, Suite, TestSelector};

/// Time after which a build is considered hung.
const BUILD_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Maximum number of failed test names shown in a report.
const LISTED_TESTS_MAX: usize = 3;
/// Maximum number of output lines included in an error.
const ERROR_LINES_MAX: usize = 40;

/// Describes how a bug was caught.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Detection {
    pub suite: &'static Suite,
    /// The names of the failed tests, or a description of how the run ended.
    pub cause: String,
    /// Time spent in the failing tests and in all tests run before them.
    pub test_time: Duration,
}

/// The result of testing one patch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PatchVerdict {
    /// `None` if no test caught the bug.
    pub detection: Option<Detection>,
    /// Total time, including builds.
    pub total_time: Duration,
    /// Set if the patch's `Caught-by` header turned out to be wrong.
    pub note: Option<String>,
}

/// Builds and runs suites in a scratch workspace.
#[derive(Debug)]
pub struct SuiteRunner {
    /// Suites to run, in this order.
    pub suites: Vec<&'static Suite>,
    output_dir: PathBuf,
}

impl SuiteRunner {
    /// Creates a runner for `suites`. The output of the most recent command is kept in `output_dir`.
    pub fn new(suites: Vec<&'static Suite>, output_dir: &Path) -> Result<Self> {
        std::fs::create_dir_all(output_dir)?;
        Ok(Self { suites, output_dir: output_dir.to_owned() })
    }

    /// Applies `patch` and runs suites until one fails. A build failure is an error and does not count as catching the
    /// bug.
    pub async fn test_patch(&self, scratch: &mut ScratchWorkspace, patch: &Patch) -> Result<PatchVerdict> {
        scratch.apply_patch(patch)?;
        let started = Moment::now();
        let mut test_time = Duration::ZERO;
        let mut note = None;
        let expected = patch.caught_by.as_ref().filter(|expected| self.suites.contains(&expected.suite));
        if let Some(CatchingTests { suite, selector }) = expected {
            match self.run_suite(scratch, suite, selector, &mut test_time).await? {
                SuiteOutcome::Caught(cause) => {
                    let detection = Some(Detection { suite, cause, test_time });
                    return Ok(PatchVerdict { detection, total_time: started.elapsed(), note });
                }
                SuiteOutcome::Passed => note = Some(format!("`{} {selector}` did not catch it", suite.name)),
                SuiteOutcome::NoMatchingTest => note = Some(format!("there is no test `{} {selector}`", suite.name)),
            }
        }
        for suite in &self.suites {
            let outcome = self.run_suite(scratch, suite, &TestSelector::default(), &mut test_time).await?;
            if let SuiteOutcome::Caught(cause) = outcome {
                let detection = Some(Detection { suite, cause, test_time });
                return Ok(PatchVerdict { detection, total_time: started.elapsed(), note });
            }
        }
        Ok(PatchVerdict { detection: None, total_time: started.elapsed(), note })
    }

    /// Runs every suite on the unpatched sources, because a suite that already fails proves nothing. Returns the duration
    /// of each suite.
    pub async fn run_baseline(&self, scratch: &mut ScratchWorkspace) -> Result<Vec<(&'static Suite, Duration)>> {
        scratch.revert()?;
        let mut durations = Vec::new();
        for suite in &self.suites {
            let mut test_time = Duration::ZERO;
            let outcome = self.run_suite(scratch, suite, &TestSelector::default(), &mut test_time).await?;
            if let SuiteOutcome::Caught(cause) = outcome {
                bail!("{} fails without any seeded bug: {cause}\n{}", suite.name, self.stdout_tail());
            }
            durations.push((*suite, test_time));
        }
        Ok(durations)
    }

    /// Returns the directory that holds the output of the most recent command.
    pub(super) fn output_dir(&self) -> &Path {
        &self.output_dir
    }

    /// Builds the tests of `suite` that `selector` selects.
    pub(super) async fn build(&self, scratch: &ScratchWorkspace, suite: &Suite, selector: &TestSelector) -> Result<()> {
        for args in suite.build_commands(selector) {
            let built = scratch.run_cargo(&args, &self.output_dir, BUILD_TIMEOUT).await?;
            if !built.succeeded() {
                let lines: Vec<&str> = built.stderr.lines().collect();
                let errors = lines.iter().position(|line| line.starts_with("error")).unwrap_or(0);
                let shown = &lines[errors..lines.len().min(errors + ERROR_LINES_MAX)];
                bail!("`cargo {}` failed:\n{}", args.join(" "), shown.join("\n"));
            }
        }
        Ok(())
    }

    async fn run_suite(
        &self,
        scratch: &ScratchWorkspace,
        suite: &Suite,
        selector: &TestSelector,
        test_time: &mut Duration,
    ) -> Result<SuiteOutcome> {
        self.build(scratch, suite, selector).await?;
        let args = suite.run_args(selector);
        let output = match suite.kind {
            SuiteKind::Tests { .. } => scratch.run_cargo(&args, &self.output_dir, suite.timeout).await?,
            SuiteKind::Simulation => scratch.run_simulation(&args, &self.output_dir, suite.timeout).await?,
            SuiteKind::Script(_) => scratch.run_script(&args, &self.output_dir, suite.timeout).await?,
            SuiteKind::Scenario(_) => scratch.run_scenario(&args, &self.output_dir, suite.timeout).await?,
        };
        *test_time += output.elapsed;
        if matches!(suite.kind, SuiteKind::Scenario(_)) && !output.succeeded() {
            let mut lines = output.stdout.lines().chain(output.stderr.lines());
            let Some(cause) = lines.find_map(|line| line.strip_prefix("FAILED: ")) else {
                bail!("the scenario came to no verdict:\n{}", last_lines(&output.stderr, ERROR_LINES_MAX));
            };
            return Ok(SuiteOutcome::Caught(cause.to_owned()));
        }
        if !output.succeeded() {
            return Ok(SuiteOutcome::Caught(describe_failure(&output, suite)));
        }
        let matched_nothing = suite.is_cargo_test() && !selector.selects_all() && !any_test_passed(&output.stdout);
        Ok(if matched_nothing { SuiteOutcome::NoMatchingTest } else { SuiteOutcome::Passed })
    }

    /// Returns the last lines of the most recent command's stdout.
    fn stdout_tail(&self) -> String {
        let text = std::fs::read_to_string(self.output_dir.join("stdout")).unwrap_or_default();
        last_lines(&text, ERROR_LINES_MAX)
    }
}

enum SuiteOutcome {
    Passed,
    NoMatchingTest,
    Caught(String),
}

fn any_test_passed(stdout: &str) -> bool {
    stdout.lines().any(|line| line.starts_with("test ") && line.ends_with("... ok"))
}

fn describe_failure(output: &ChildOutput, suite: &Suite) -> String {
    let test_lines = || output.stdout.lines().filter_map(|line| line.strip_prefix("test "));
    let failed: Vec<&str> = test_lines().filter_map(|line| line.strip_suffix(" ... FAILED")).collect();
    if output.status.is_none() {
        let slow = test_lines().filter_map(|line| line.strip_suffix(" has been running for over 60 seconds"));
        let hung_tests: Vec<&str> = slow.take(LISTED_TESTS_MAX).collect();
        return format!("hung for {} s: {}", suite.timeout.as_secs(), hung_tests.join(", "));
    }
    if failed.is_empty() {
        // No test reported a failure. Either the process aborted (double panic, stack overflow), or this is the
        // simulation, which prints its own error.
        let last_line = |text: &str| text.lines().rev().find(|line| !line.trim().is_empty()).map(ToOwned::to_owned);
        let last = last_line(&output.stderr).or_else(|| last_line(&output.stdout)).unwrap_or_default();
        let status = output.status.map(|status| status.to_string()).unwrap_or_default();
        return format!("ended with {status}: {last}");
    }
    let (shown, more) = failed.split_at(failed.len().min(LISTED_TESTS_MAX));
    if more.is_empty() { shown.join(", ") } else { format!("{} and {} more", shown.join(", "), more.len()) }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::ExitStatus;

    use super::*;
    use crate::SUITES;

    fn child_output(status: Option<i32>, stdout: &str, stderr: &str) -> ChildOutput {
        let status = status.map(|code| ExitStatus::from_raw(code << 8));
        ChildOutput { status, elapsed: Duration::ZERO, stdout: stdout.into(), stderr: stderr.into() }
    }

    #[test]
    fn failure_description_lists_failed_tests() {
        let text = "running 3 tests\ntest a::b ... ok\ntest a::c ... FAILED\n\nfailures:\n    a::c\n";
        assert_eq!(describe_failure(&child_output(Some(101), text, ""), &SUITES[0]), "a::c");
        let many: String = (0..5).map(|number| format!("test t{number} ... FAILED\n")).collect();
        assert_eq!(describe_failure(&child_output(Some(101), &many, ""), &SUITES[0]), "t0, t1, t2 and 2 more");
    }

    #[test]
    fn failure_description_reports_hang_and_abort() {
        let hung =
            describe_failure(&child_output(None, "test a has been running for over 60 seconds\n", ""), &SUITES[0]);
        assert_eq!(hung, "hung for 300 s: a");
        let died = describe_failure(&child_output(Some(1), "", "error: test failed\nsignal: 6, SIGABRT\n"), &SUITES[0]);
        assert!(died.ends_with("signal: 6, SIGABRT"), "{died}");
    }

    #[test]
    fn run_without_matching_tests_is_detected() {
        assert!(any_test_passed("test a ... ok\n"));
        assert!(!any_test_passed("running 0 tests\ntest result: ok. 0 passed\n"));
    }
}
