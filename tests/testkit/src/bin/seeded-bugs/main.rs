//! Plants each bug of `tests/testkit/seeded-bugs` in a copy of the sources and says which test notices it, and how
//! fast.
//!
//! `cargo run --release -p leasehold-testkit --bin seeded-bugs`: a table to stdout; exit code 1 when one is not
//! caught, 70 when a patch does not apply or build, or when the tests fail without one.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a program that prints what it found")]

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use leasehold_testkit::seeded::{
    Patch, ReproductionReport, ScratchWorkspace, SeededBugReport, TIERS, Tier, TierRunner, load_patches,
    select_for_commit, workspace_root,
};

const EXIT_NOT_CAUGHT: u8 = 1;
const EXIT_ERROR: u8 = 70;

/// Plants bugs, one at a time, and says which test notices.
#[derive(Debug, Parser)]
struct SeededBugsArgs {
    /// Only these, by name.
    #[arg(long, value_delimiter = ',', conflicts_with = "some")]
    only: Vec<String>,
    /// So many of those that are caught within seconds, chosen by --by.
    #[arg(long, requires = "by")]
    some: Option<usize>,
    /// A commit.
    #[arg(long)]
    by: Option<String>,
    /// Only these tiers.
    #[arg(long, value_delimiter = ',')]
    tiers: Vec<String>,
    /// Does not run the tests on clean sources first: they passed just now.
    #[arg(long)]
    trust_baseline: bool,
    /// Writes the table into a file too.
    #[arg(long)]
    markdown: Option<PathBuf>,
    /// Where copy and builds lie: kept for the next time. Default: `seeded-bugs` in the target folder.
    #[arg(long)]
    folder: Option<PathBuf>,
    /// Only what the simulation finds: the seeds that the heads name, with their fault and without it.
    #[arg(long, conflicts_with_all = ["some", "tiers", "trust_baseline"])]
    simulation: bool,
    /// Says which there are, and which rule each breaks.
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
        // Another file system, or a build that goes on there: they are built anew.
        Err(error) => eprintln!("dependencies are built anew: {error:#}"),
    }
    let runner = TierRunner::new(select_tiers(&arguments.tiers)?, &work_dir)?;
    if arguments.simulation {
        return run_reproducers(&arguments, &runner, &mut scratch, &patches).await;
    }
    if !arguments.trust_baseline {
        for (tier, elapsed) in runner.run_baseline(&mut scratch).await? {
            eprintln!("without a bug {} passes, in {:.1} s ({})", tier.name, elapsed.as_secs_f64(), tier.description);
        }
    }
    let mut report = SeededBugReport::default();
    let mut errors = Vec::new();
    for (number, patch) in patches.iter().enumerate() {
        eprint!("{:>2}/{} {} ", number + 1, patches.len(), patch.name);
        match runner.test_patch(&mut scratch, patch).await {
            Ok(verdict) => {
                match &verdict.detection {
                    Some(catch) => eprintln!("caught by {}: {}", catch.tier.name, catch.cause),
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
    ensure!(errors.is_empty(), "these cannot be tried: {}", errors.join(", "));
    Ok(report.all_caught())
}

/// Repeats what the heads say of the simulation.
async fn run_reproducers(
    arguments: &SeededBugsArgs,
    runner: &TierRunner,
    scratch: &mut ScratchWorkspace,
    patches: &[Patch],
) -> Result<bool> {
    let mut report = ReproductionReport::default();
    for patch in patches {
        for reproducer in &patch.reproducers {
            eprint!("{}: {} ", reproducer.fault, patch.name);
            let reproduction = runner.reproduce(scratch, patch, *reproducer).await?;
            match &reproduction.failure {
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

/// The patches to try, those that change the same files next to each other: fewer crates are built then.
fn select_patches(arguments: &SeededBugsArgs) -> Result<Vec<Patch>> {
    let all = load_patches()?;
    if let (Some(count), Some(commit)) = (arguments.some, &arguments.by) {
        return Ok(select_for_commit(all, count, commit));
    }
    for name in &arguments.only {
        ensure!(all.iter().any(|patch| patch.name == *name), "no planted bug is named {name}");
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

/// All that there are, or those that were asked for.
fn select_tiers(names: &[String]) -> Result<Vec<&'static Tier>> {
    if names.is_empty() { Ok(TIERS.iter().collect()) } else { names.iter().map(|name| Tier::from_name(name)).collect() }
}

/// The target folder that this program lies in: …/target/release/seeded-bugs.
fn cargo_target_dir() -> Result<PathBuf> {
    let executable = std::env::current_exe()?;
    let target = executable.ancestors().nth(2).context("this program lies in no target folder")?;
    Ok(target.to_owned())
}
