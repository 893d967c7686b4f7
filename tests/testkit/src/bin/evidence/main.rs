//! Runs what takes too long for every commit, all of it or a part by name, and goes on where it stopped.
//!
//! `tests/run evidence`: a line for each slice, and a table at the end; exit code 1 when one failed.

#![expect(clippy::print_stdout, reason = "a program that prints what it found")]

use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, Result, bail, ensure};
use clap::Parser;
use leasehold_testkit::cluster::profile;
use leasehold_testkit::evidence::{Part, Results, Slice, of_commit, parts, run, sources, table};
use leasehold_testkit::seeded::workspace;

/// Lines of a failed slice's output that are printed.
const LINES_SHOWN: usize = 60;

/// Runs the evidence that takes long: simulation, failpoints, real faults, planted bugs, large model checks, fuzzing,
/// packages.
#[derive(Debug, Parser)]
struct Arguments {
    /// Parts, or slices of them (default: all)
    names: Vec<String>,
    /// The one slice that CI runs for the commit at HEAD
    #[arg(long, conflicts_with = "names")]
    of_commit: bool,
    /// Also what has passed on these sources before
    #[arg(long)]
    again: bool,
    /// Only says what there is, and what came of it
    #[arg(long)]
    list: bool,
}

#[tokio::main]
async fn main() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    let workspace = workspace().canonicalize()?;
    let built = profile()?;
    let folder = built.parent().context("the programs lie in no target folder")?.join("evidence");
    std::fs::create_dir_all(&folder)?;
    let parts = parts()?;
    let mut results = Results::read(&folder.join("results.json"), &sources(&workspace)?)?;
    let wanted = wanted(&arguments, &parts, &workspace)?;
    if arguments.list {
        for slice in wanted {
            let outcome = results.outcomes.get(&slice.name);
            let state = outcome.map_or("left", |outcome| if outcome.passed { "passed" } else { "FAILED" });
            println!("{state:<7} {}", slice.name);
        }
        return Ok(ExitCode::SUCCESS);
    }
    let mut failed = Vec::new();
    for slice in wanted {
        if !arguments.again && results.passed(&slice.name) {
            continue;
        }
        let log = folder.join(format!("{}.log", slice.name));
        let outcome = run(slice, &workspace, &built, &log).await?;
        let verdict = if outcome.passed { "passed" } else { "FAILED" };
        println!("{verdict} {} in {:.0} s", slice.name, outcome.seconds);
        if !outcome.passed {
            println!("{}", last_lines(&log)?);
            println!("all of its output: {}", log.display());
            println!("repeat with: tests/run evidence {}", slice.name);
            failed.push(slice.name.clone());
        }
        results.add(&slice.name, outcome)?;
    }
    println!("{}", table(&parts, &results));
    if failed.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    println!("failed: {}", failed.join(", "));
    Ok(ExitCode::FAILURE)
}

/// The slices that were asked for.
fn wanted<'a>(arguments: &Arguments, parts: &'a [Part], workspace: &Path) -> Result<Vec<&'a Slice>> {
    if arguments.of_commit {
        let count = std::process::Command::new("git")
            .args(["rev-list", "--count", "HEAD"])
            .current_dir(workspace)
            .output()
            .context("git does not start")?;
        ensure!(count.status.success(), "{}", String::from_utf8_lossy(&count.stderr));
        return Ok(vec![of_commit(parts, String::from_utf8(count.stdout)?.trim().parse()?)]);
    }
    let all = || parts.iter().flat_map(|part| part.slices.iter().map(move |slice| (part, slice)));
    for name in &arguments.names {
        if !all().any(|(part, slice)| part.name == name || slice.name == *name) {
            let names = parts.iter().map(|part| part.name).collect::<Vec<_>>().join(", ");
            bail!("no part and no slice is named {name:?}; parts: {names}; slices: --list");
        }
    }
    let asked = |part: &Part, slice: &Slice| {
        arguments.names.is_empty() || arguments.names.iter().any(|name| part.name == name || slice.name == *name)
    };
    Ok(all().filter(|(part, slice)| asked(part, slice)).map(|(_, slice)| slice).collect())
}

fn last_lines(log: &Path) -> Result<String> {
    let text = String::from_utf8_lossy(&std::fs::read(log)?).into_owned();
    let lines: Vec<&str> = text.lines().collect();
    Ok(lines[lines.len().saturating_sub(LINES_SHOWN)..].join("\n"))
}
