//! The test kit: real clusters, recorded histories, and a common checker.
//!
//! - [`cluster`] runs processes of the real binary. [`workload`] drives them through the client library and records
//!   every call against a shared clock ([`history`]). [`dump`] reads the nodes' logs afterwards.
//! - [`checker`] checks histories and logs against the invariants in docs/correctness.md.
//! - [`disk`], [`corruption`] and [`failpoints`] inject faults into a single node.
//! - [`third_party`] runs the clients of other systems.
//!
//! The kit depends on neither `consensus` nor `frontend`, so that an edit there does not rebuild the system tests.

pub mod access_changes;
pub mod checker;
pub mod child;
pub mod clock;
pub mod cluster;
pub mod corruption;
pub mod disk;
pub mod dump;
pub mod failpoints;
pub mod history;
pub mod percentiles;
pub mod phase;
pub mod third_party;
pub mod token_audit;

pub use leasehold_checker::workload;

use std::path::{Path, PathBuf};

/// Returns the root of the workspace that this program was built from.
#[must_use]
pub fn workspace_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Reports a skipped test. Writes directly to stderr because the test harness captures the output of passing tests.
pub fn report_skipped(reason: &str) {
    let _ = std::io::Write::write_all(&mut std::io::stderr(), format!("SKIPPED: {reason}\n").as_bytes());
}
