//! Faults on real processes. Nodes and clients run in network namespaces, the schedule follows from a seed, and the
//! checker judges what they leave behind.
//!
//! - [`run`] is one run. Its [`Testbed`](testbed::Testbed) has nodes, disks, a network and client processes.
//! - A [`Plan`] lists faults. It prefers combinations of fault, role and phase that no run has had yet ([`Coverage`]).
//! - A driver injects each fault ([`injection`]) when a lock comes into the planned phase. At the end all faults are
//!   healed.
//! - [`target`] is the lock service under test, [`etcd`] is one for comparison, and [`client_process`] is a client.
//! - [`machine`] measures how much of the machine other processes take. [`many`] makes several runs side by side.
//!
//! Faults that this machine does not allow are left out, and named ([`Capabilities`]).

pub mod batch;
pub mod capabilities;
pub mod client;
pub mod client_process;
mod competitor;
pub mod coverage;
pub mod cpu_contention;
mod driver;
pub mod etcd;
pub mod fault;
pub mod injection;
pub mod leadership;
pub mod locker;
pub mod mutual_exclusion;
pub mod net;
pub mod node;
mod observer;
mod panics;
pub mod phase;
pub mod plan;
pub mod principals;
pub mod report;
pub mod resource;
mod rollback;
pub mod run;
mod shell;
pub mod target;
pub mod testbed;
mod verify;

pub use capabilities::Capabilities;
pub use competitor::{Competitor, CompetitorProfile};
pub use coverage::Coverage;
pub use plan::FaultPlan;
pub use verify::recheck_run;

/// Prints a line to stderr for the person who watches the run.
#[expect(clippy::print_stderr, reason = "what a run does belongs to its output")]
pub fn print_progress(line: &str) {
    eprintln!("{line}");
}
