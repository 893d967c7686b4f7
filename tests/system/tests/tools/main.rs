//! End-to-end tests of `leasehold bench` and `leasehold chaos`. They use real time, because they measure or freeze real
//! processes.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod bench;
mod chaos;
#[path = "../../../../crates/leasehold/tests/cli/support/mod.rs"]
#[allow(dead_code, unexpected_cfgs, reason = "the tests of the other commands use the rest")]
mod support;

/// A benchmark uses every core, so it holds this lock exclusively. Two tests of `chaos` can share it, because a
/// run of debug nodes needs most of a core.
static MACHINE: tokio::sync::RwLock<()> = tokio::sync::RwLock::const_with_max_readers((), 2);

fn binary() -> &'static std::path::Path {
    leasehold_testkit::cluster::leasehold_binary().unwrap()
}
