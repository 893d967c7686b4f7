//! Runs the model check's scenarios exhaustively.
//!
//! `cargo run --release -p leasehold-model-check --bin model-check [-- [--small] [NAME…]]` prints one line for each
//! scenario whose name contains a NAME. If an invariant is violated or required coverage is missing, it prints the
//! details and exits with status 1.

use std::process::ExitCode;

use leasehold_model_check::scenarios::{ScenarioSize, all_scenarios};
use leasehold_model_check::{Scenario, check};

const USAGE_EXIT_CODE: u8 = 64;

fn main() -> ExitCode {
    let (flags, names): (Vec<String>, Vec<String>) = std::env::args().skip(1).partition(|arg| arg.starts_with("--"));
    if flags.iter().any(|flag| flag != "--small") {
        eprintln!("usage: model-check [--small] [NAME…]");
        return ExitCode::from(USAGE_EXIT_CODE);
    }
    let scenarios = all_scenarios(if flags.is_empty() { ScenarioSize::Large } else { ScenarioSize::Small });
    let scenario_names: Vec<&str> = scenarios.iter().map(|scenario| scenario.name).collect();
    let is_selected =
        |scenario: &Scenario| names.is_empty() || names.iter().any(|name| scenario.name.contains(name.as_str()));
    if !scenarios.iter().any(is_selected) {
        eprintln!("no scenario has that name; choose from: {}", scenario_names.join(", "));
        return ExitCode::from(USAGE_EXIT_CODE);
    }
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let mut passed = true;
    for scenario in scenarios.into_iter().filter(is_selected) {
        let report = check(scenario, threads);
        println!("{}", report.summary());
        passed &= report.passed();
    }
    if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
