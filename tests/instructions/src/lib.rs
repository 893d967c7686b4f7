//! Guards against performance regressions by comparing the instruction counts of hot paths on fixed inputs with
//! checked-in baselines.
//!
//! Timings on shared machines are noisy, but instruction counts are stable. This crate's binary runs itself under
//! `valgrind --tool=callgrind`, one process per benchmark, and compares the counts with `baselines.toml`. The
//! benchmarks live in the binary and require the `counted` feature. The counting and comparison logic lives in this
//! library so that it can be tested. See tests/README.md for the policy.

mod baselines;
mod callgrind;
mod comparison;

pub use baselines::{Baselines, BaselinesError, Toolchain};
pub use callgrind::{CountError, count_instructions, libc_version, valgrind_version};
pub use comparison::{Verdict, compare_to_baseline, spread_percent};

/// The command that updates the baselines.
pub const UPDATE_COMMAND: &str = "cargo instructions --renew";
