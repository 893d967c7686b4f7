//! Applies each bug in `tests/seeded-bugs/patches` to a copy of the sources, and reports which test catches it and how
//! quickly.
//!
//! `cargo run --release -p leasehold-seeded-bugs --bin seeded-bugs` prints a table to stdout. The exit code is 1 if a bug
//! is not caught, and 70 if a patch does not apply or build, or if the tests fail on the unpatched sources.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use leasehold_seeded_bugs::{
    Patch, ReproductionReport, SUITES, ScratchWorkspace, SeededBugReport, Suite, SuiteRunner, load_patches,
};
use leasehold_testkit::workspace_root;

const EXIT_NOT_CAUGHT: u8 = 1;
const EXIT_ERROR: u8 = 70;

/// Applies seeded bugs one at a time and reports which test catches each.
#[derive(Debug, Parser)]
struct SeededBugsArgs {
    /// Test only the bugs with these names.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Run only these suites.
    #[arg(long, value_delimiter = ',')]
    suites: Vec<String>,
    /// Skip the initial run on unpatched sources, because the tests are known to pass.
    #[arg(long)]
    trust_baseline: bool,
    /// Also write the table to this file, as Markdown.
    #[arg(long)]
    markdown: Option<PathBuf>,
    /// Directory for the source copy and its builds, reused across runs. Default: `seeded-bugs` in the target
    /// directory.
    #[arg(long)]
    folder: Option<PathBuf>,
    /// Run only the simulation seeds named in the patch headers, with and without their fault.
    #[arg(long, conflicts_with_all = ["suites", "trust_baseline"])]
    simulation: bool,
    /// List the seeded bugs and the rule that each one breaks.
    #[arg(long)]
    list: bool,
}

#[tokio::main]
async fn main() -> ExitCode {
    match run(SeededBugsArgs::parse()).await {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(EXIT_NOT_CAUGHT),
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::from(EXIT_ERROR)
        }
    }
}

async fn run(arguments: SeededBugsArgs) -> Result<bool> {
    let patches = select_patches(&arguments)?;
    if arguments.list {
        for patch in &patches {
            println!("{}\n    breaks: {}\n    so that: {}", patch.name, patch.rule, patch.impact);
        }
        return Ok(true);
    }
    let target = cargo_target_dir()?;
    let work_dir = arguments.folder.clone().unwrap_or_else(|| target.join("seeded-bugs"));
    let mut scratch = ScratchWorkspace::create_or_sync(&work_dir, &workspace_root())?;
    match scratch.link_dependencies(&target) {
        Ok(0) => {}
        Ok(files) => eprintln!("took {files} files of built dependencies from {}", target.display()),
        // Linking can fail across file systems or during a concurrent build. The dependencies are then rebuilt.
        Err(error) => eprintln!("rebuilding the dependencies: {error:#}"),
    }
    let runner = SuiteRunner::new(select_suites(&arguments.suites)?, &work_dir)?;
    if arguments.simulation {
        return run_reproducers(&arguments, &runner, &mut scratch, &patches).await;
    }
    if !arguments.trust_baseline {
        for (suite, elapsed) in runner.run_baseline(&mut scratch).await? {
            eprintln!("without a bug {} passes, in {:.1} s ({})", suite.name, elapsed.as_secs_f64(), suite.description);
        }
    }
    let mut report = SeededBugReport::default();
    let mut errors = Vec::new();
    for (number, patch) in patches.iter().enumerate() {
        eprint!("{:>2}/{} {} ", number + 1, patches.len(), patch.name);
        match runner.test_patch(&mut scratch, patch).await {
            Ok(verdict) => {
                match &verdict.detection {
                    Some(catch) => eprintln!("caught by {}: {}", catch.suite.name, catch.cause),
                    None => eprintln!("NOT CAUGHT"),
                }
                report.add(patch, verdict);
            }
            Err(error) => {
                eprintln!("ERROR\n{error:#}");
                errors.push(patch.name.as_str());
            }
        }
    }
    println!("{}", report.to_table());
    for note in report.notes() {
        println!("{note}");
    }
    println!("{}", report.summary());
    if let Some(path) = &arguments.markdown {
        std::fs::write(path, report.to_markdown()).with_context(|| format!("{}", path.display()))?;
    }
    ensure!(errors.is_empty(), "cannot test: {}", errors.join(", "));
    Ok(report.all_caught())
}

/// Runs the simulation reproducers listed in the patch headers.
async fn run_reproducers(
    arguments: &SeededBugsArgs,
    runner: &SuiteRunner,
    scratch: &mut ScratchWorkspace,
    patches: &[Patch],
) -> Result<bool> {
    let mut report = ReproductionReport::default();
    for patch in patches {
        for reproducer in &patch.reproducers {
            eprint!("{}: {} ", reproducer.fault, patch.name);
            let reproduction = runner.reproduce(scratch, patch, *reproducer).await?;
            match &reproduction.failing_seed {
                Some(failure) => eprintln!("found by seed {}: {}", failure.seed, failure.violated_invariants),
                None => eprintln!("NOT FOUND"),
            }
            report.add(patch, *reproducer, reproduction);
        }
    }
    println!("{}", report.to_table());
    report.notes().for_each(|note| println!("{note}"));
    if let Some(path) = &arguments.markdown {
        std::fs::write(path, report.to_markdown()).with_context(|| format!("{}", path.display()))?;
    }
    Ok(report.all_reproduced())
}

/// Returns the patches to test, ordered so that patches to the same files are adjacent and fewer crates need
/// rebuilding.
fn select_patches(arguments: &SeededBugsArgs) -> Result<Vec<Patch>> {
    let all = load_patches()?;
    for name in &arguments.only {
        ensure!(all.iter().any(|patch| patch.name == *name), "no seeded bug is named {name}");
    }
    let mut selected: Vec<(Vec<PathBuf>, Patch)> = Vec::new();
    for patch in all {
        if arguments.only.is_empty() || arguments.only.contains(&patch.name) {
            selected.push((patch.apply(&workspace_root())?.into_iter().map(|(path, _)| path).collect(), patch));
        }
    }
    selected.sort_by(|a, b| a.0.cmp(&b.0));
    Ok(selected.into_iter().map(|(_, patch)| patch).collect())
}

/// Returns the named suites, or all suites if `names` is empty.
fn select_suites(names: &[String]) -> Result<Vec<&'static Suite>> {
    if names.is_empty() {
        Ok(SUITES.iter().collect())
    } else {
        names.iter().map(|name| Suite::from_name(name)).collect()
    }
}

/// Returns the Cargo target directory that contains this executable (…/target/release/seeded-bugs).
fn cargo_target_dir() -> Result<PathBuf> {
    let executable = std::env::current_exe()?;
    let target = executable.ancestors().nth(2).context("cannot find the target directory")?;
    Ok(target.to_owned())
}
