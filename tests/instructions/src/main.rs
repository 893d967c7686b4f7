//! Counts the instructions of the benchmarks under callgrind and compares them with the checked-in baselines.
//!
//! Exits with 0 if no count exceeds the tolerance or the baselines are not comparable, 1 if a benchmark regressed, and
//! 2 if counting failed.

mod benchmarks;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, anyhow, bail, ensure};
use benchmarks::{BENCHMARKS, Benchmark};
use clap::Parser;
use leasehold_instructions::{
    Baselines, Toolchain, UPDATE_COMMAND, compare_to_baseline, count_instructions, libc_version, spread_percent,
    valgrind_version,
};

/// The same allocator as in the `leasehold` binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Maximum difference between repeated counts of one benchmark, in percent. The counts vary only because the
/// allocator's behavior depends on memory addresses.
const SPREAD_PERCENT_MAX: f64 = 0.1;

/// Counts instructions per operation and compares them with the baselines.
#[derive(Debug, Parser)]
struct Arguments {
    /// Writes the measured counts to the baselines file.
    #[arg(long)]
    renew: bool,
    /// Runs each benchmark this many times, and fails if the counts differ by more than 0.1%.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100))]
    times: u32,
    /// Path of the baselines file.
    #[arg(long, default_value = concat!(env!("CARGO_MANIFEST_DIR"), "/baselines.toml"))]
    baselines: PathBuf,
    /// Runs one benchmark in this process and prints its operation count.
    #[arg(long, value_name = "BENCHMARK", hide = true, exclusive = true)]
    run: Option<String>,
    /// Counts only these benchmarks.
    benchmark: Vec<String>,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let result = match &arguments.run {
        Some(name) => find_benchmark(name).and_then(run_benchmark),
        None => measure_benchmarks(&arguments),
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("instructions: {error:#}");
            ExitCode::from(2)
        }
    }
}

/// Runs a benchmark on its own thread, so that the count is reproducible. The main thread's stack address depends on
/// the program path and the environment, and the cost of copying memory depends on alignment. That changes the count of
/// `decode/batch` by 0.7%.
fn run_benchmark(benchmark: &'static Benchmark) -> anyhow::Result<bool> {
    let operations = std::thread::spawn(benchmark.run).join();
    println!("operations {}", operations.map_err(|_| anyhow!("benchmark {} panicked", benchmark.name))?);
    Ok(true)
}

fn find_benchmark(name: &str) -> anyhow::Result<&'static Benchmark> {
    let found = BENCHMARKS.iter().find(|benchmark| benchmark.name == name);
    found.with_context(|| {
        let names = BENCHMARKS.iter().map(|benchmark| benchmark.name).collect::<Vec<_>>().join(", ");
        format!("there is no benchmark {name:?}; there are: {names}")
    })
}

/// Counts the selected benchmarks, then checks or updates the baselines. Returns false if the check failed.
fn measure_benchmarks(arguments: &Arguments) -> anyhow::Result<bool> {
    let made_with = Toolchain {
        rustc: env!("MADE_WITH_RUSTC").to_owned(),
        target: env!("MADE_FOR").to_owned(),
        cc: env!("MADE_WITH_CC").to_owned(),
        libc: libc_version(),
        valgrind: valgrind_version().context("valgrind cannot be started; it counts (apt-get install valgrind)")?,
    };
    let selected = match arguments.benchmark.as_slice() {
        [] => BENCHMARKS.iter().collect(),
        names => names.iter().map(|name| find_benchmark(name)).collect::<anyhow::Result<Vec<_>>>()?,
    };
    let program = std::env::current_exe().context("the path of this program")?;
    let mut counts = Vec::with_capacity(selected.len());
    for benchmark in selected {
        counts.push((benchmark, measure_benchmark(&program, benchmark, arguments.times)?));
    }
    if arguments.renew {
        return update_baselines(arguments, made_with, &counts);
    }
    compare_with_baselines(&arguments.baselines, &made_with, &counts)
}

/// Counts one benchmark `times` times and returns the minimum.
fn measure_benchmark(program: &Path, benchmark: &Benchmark, times: u32) -> anyhow::Result<f64> {
    let name = benchmark.name;
    let counts = (0..times).map(|_| count_instructions(program, name)).collect::<Result<Vec<_>, _>>()?;
    let min = counts.iter().copied().fold(f64::INFINITY, f64::min);
    print!("{name:<28} {min:>12.1} per {}", benchmark.unit);
    let spread = spread_percent(&counts);
    if times > 1 {
        print!(", {times} times, {spread:.4} % apart");
    }
    println!();
    ensure!(spread <= SPREAD_PERCENT_MAX, "{name}: counts differ by more than {SPREAD_PERCENT_MAX} %: {counts:?}");
    // The baselines file stores one decimal place.
    Ok((min * 10.0).round() / 10.0)
}

fn compare_with_baselines(path: &Path, made_with: &Toolchain, counts: &[(&Benchmark, f64)]) -> anyhow::Result<bool> {
    let baselines = Baselines::read(path)?;
    let differences = baselines.made_with.differences(made_with);
    if !baselines.made_with.is_comparable(made_with) {
        println!("\nNOT COMPARED with the baselines, because another compiler made this program:");
        differences.iter().for_each(|difference| println!("    {difference}"));
        println!("    Baselines for this one: {UPDATE_COMMAND}");
        return Ok(true);
    }
    let tolerance = baselines.tolerance_percent;
    let mut failed = 0;
    println!();
    for (benchmark, measured) in counts {
        let baseline = baselines.instructions_per_operation.get(benchmark.name).copied();
        let verdict = compare_to_baseline(baseline, *measured, tolerance);
        if let Some(message) = verdict.message(benchmark.name, baseline, *measured, tolerance) {
            println!("{message}");
        }
        failed += usize::from(verdict.is_failure());
    }
    // A baseline without a benchmark guards nothing, so report it as stale.
    let names = baselines.instructions_per_operation.keys();
    for name in names.filter(|name| BENCHMARKS.iter().all(|benchmark| benchmark.name != **name)) {
        println!("FAILED {name}: there is a baseline, and no such benchmark. Renew: {UPDATE_COMMAND}");
        failed += 1;
    }
    if failed > 0 && !differences.is_empty() {
        println!("Some of it may come from what is not the same here:");
        differences.iter().for_each(|difference| println!("    {difference}"));
    }
    let measured = counts.len();
    println!("{measured} benchmarks against {}: {failed} failed", path.display());
    Ok(failed == 0)
}

fn update_baselines(arguments: &Arguments, made_with: Toolchain, counts: &[(&Benchmark, f64)]) -> anyhow::Result<bool> {
    let path = &arguments.baselines;
    let mut baselines = if path.exists() { Baselines::read(path)? } else { Baselines::default() };
    if baselines.tolerance_percent <= 0.0 {
        baselines.tolerance_percent = 3.0;
    }
    if arguments.benchmark.is_empty() {
        baselines.instructions_per_operation.clear();
    } else if !baselines.made_with.is_comparable(&made_with) {
        let rustc = &baselines.made_with.rustc;
        bail!("the baselines were made with {rustc}: with another compiler all of them are renewed");
    }
    baselines.made_with = made_with;
    let counts = counts.iter().map(|(benchmark, measured)| (benchmark.name.to_owned(), *measured));
    baselines.instructions_per_operation.extend(counts);
    baselines.write(path)?;
    println!("\nwrote {}: commit it, and say in the message why what became more did", path.display());
    Ok(true)
}
