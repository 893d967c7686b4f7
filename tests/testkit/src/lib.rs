//! The test kit: real clusters, recorded histories, and a common checker.
//!
//! - [`cluster`] runs processes of the real binary. [`workload`] drives them through the client library and records
//!   every call against a shared clock ([`history`]). [`dump`] reads the nodes' logs afterwards.
//! - [`checker`] checks histories and logs against the invariants in docs/correctness.md.
//! - [`sim`] runs whole nodes on one thread, with a simulated network, disks and clocks.
//! - [`chaos`] injects faults into real processes, on a schedule derived from a seed. [`disk`], [`corruption`] and
//!   [`failpoints`] inject faults into a single node.
//! - [`failover`] measures the outage after a leader failure, and [`heal`] measures recovery from a lost disk.
//!   [`percentiles`] summarizes the measured durations.
//! - [`clients`] runs third-party clients of other systems.
//! - [`seeded`] breaks one rule of the product at a time, to verify that the tests catch it.
//! - [`evidence`] runs the tests that are too slow for every commit, in slices.

mod access_changes;
pub mod chaos;
pub mod checker;
mod child;
pub mod clients;
pub mod clock;
pub mod cluster;
pub mod corruption;
mod cpu;
pub mod disk;
pub mod dump;
pub mod evidence;
pub mod failover;
pub mod failpoints;
pub mod heal;
pub mod history;
mod load;
pub mod percentiles;
pub mod seeded;
pub mod sim;
mod token_audit;
pub mod workload;

/// Reports a skipped test. Writes directly to stderr because the test harness captures the output of passing tests.
pub fn report_skipped(reason: &str) {
    let _ = std::io::Write::write_all(&mut std::io::stderr(), format!("SKIPPED: {reason}\n").as_bytes());
}
