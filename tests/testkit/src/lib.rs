//! The test kit: real clusters, recorded histories, and one checker for all of them.
//!
//! - [`cluster`] runs processes of the real binary. [`workload`] drives them through the client library and records
//!   every call on one clock ([`history`]). [`dump`] reads the nodes' logs afterwards.
//! - [`checker`] compares histories and logs with the invariants C1 to C15 of docs/correctness.md.
//! - [`sim`] runs whole nodes on one thread, with a simulated network, disks and clocks.
//! - [`chaos`] injects faults into real processes, on a schedule that follows from a seed. [`disk`], [`damage`] and
//!   [`failpoints`] are faults of a single node.
//! - [`failover`] measures how long the end of a leader interrupts service, and [`heal`] how long a lost disk takes to
//!   heal, both also with etcd. [`numbers`] are measured times.
//! - [`clients`] runs published clients of other systems.
//! - [`seeded`] breaks one rule of the product at a time, to see whether the tests notice.
//! - [`evidence`] runs everything that takes too long for each commit, in slices.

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
pub mod percentiles;
pub mod seeded;
pub mod sim;
mod token_audit;
pub mod workload;

/// Reports a test that did not run. It writes past the harness, which hides what a passing test prints.
pub fn report_skipped(reason: &str) {
    let _ = std::io::Write::write_all(&mut std::io::stderr(), format!("SKIPPED: {reason}\n").as_bytes());
}
