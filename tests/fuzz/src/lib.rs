//! Code shared by the fuzz targets, and the targets for public APIs. Targets for private decoders live in the `fuzzing`
//! module of their crate.

// Compiles the testkit's dump parser into this crate, under the module name that it has in the testkit.
#[path = "../../testkit/src/dump.rs"]
#[allow(dead_code)]
mod dump;

mod choices;
pub mod dumps;
pub mod redis;
#[allow(dead_code)]
mod replay;
pub mod state_machine;

use std::alloc::System;

use cap::Cap;
use replay::FuzzTarget;

/// Heap limit for one input. Larger than any valid message, snapshot row or log entry, but far smaller than the size
/// that a corrupt length field can specify.
const HEAP_BYTES_MAX: usize = 256 << 20;

/// An allocation beyond the limit fails and aborts the process, so the fuzzer saves the input.
#[global_allocator]
static HEAP: Cap<System> = Cap::new(System, HEAP_BYTES_MAX);

/// Returns the targets of all crates.
pub fn targets() -> Vec<FuzzTarget> {
    let lists = [
        state_machine::TARGETS,
        redis::TARGETS,
        dumps::TARGETS,
        leasehold_consensus::fuzzing::TARGETS,
        leasehold_frontend::fuzzing::TARGETS,
        leasehold_client::fuzzing::TARGETS,
        leasehold::fuzzing::TARGETS,
    ];
    lists.concat()
}

/// Returns the entry point of the target called `name`. The lookup happens at compile time, so that a binary contains
/// no code from other targets.
///
/// # Panics
///
/// Panics if there is no such target.
#[must_use]
pub const fn entry_point(targets: &[FuzzTarget], name: &str) -> fn(&[u8]) -> bool {
    let mut index = 0;
    while index < targets.len() {
        if bytes_eq(targets[index].0.as_bytes(), name.as_bytes()) {
            return targets[index].1;
        }
        index += 1;
    }
    panic!("unknown fuzz target")
}

const fn bytes_eq(one: &[u8], other: &[u8]) -> bool {
    let mut index = 0;
    while index < one.len() && index < other.len() && one[index] == other[index] {
        index += 1;
    }
    index == one.len() && index == other.len()
}

/// Defines the fuzzer binary for one target.
#[macro_export]
macro_rules! fuzz_main {
    ($targets:path, $name:literal) => {
        const RUN: fn(&[u8]) -> bool = $crate::entry_point($targets, $name);
        libfuzzer_sys::fuzz_target!(|data: &[u8]| {
            RUN(data);
        });
    };
}
