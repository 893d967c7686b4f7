//! A guard against getting slower: instructions that hot paths take on fixed inputs, against committed baselines.
//!
//! Times on shared machines are noise; the number of instructions is not. The program of this crate runs itself under
//! `valgrind --tool=callgrind`, one process per benchmark, and compares what was counted with `baselines.toml`. The
//! benchmarks are in the program and need the feature `counted`; how they are counted and judged is here, where tests
//! reach it. docs/development.md has the rules.

mod baselines;
mod callgrind;
mod comparison;

pub use baselines::{Baselines, BaselinesError, Toolchain};
pub use callgrind::{CountError, InstructionCount, count_instructions, libc_version, valgrind_version};
pub use comparison::{Verdict, compare_to_baseline, spread_percent};

/// The command that renews the baselines.
pub const RENEW_COMMAND: &str = "cargo instructions --renew";
