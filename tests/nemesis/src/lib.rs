//! Fault injection on real processes. Nodes and clients run in network namespaces, the fault schedule is derived from a
//! seed, and the checker verifies the resulting histories and logs.
//!
//! - [`run`] performs one run. Its [`Testbed`](testbed::Testbed) owns the nodes, disks, network and client processes.
//! - A [`FaultPlan`] lists the faults. It prefers combinations of fault, role and phase that no run has hit yet
//!   ([`Coverage`]).
//! - A driver injects each fault ([`injection`]) when a lock enters the planned phase. All faults are healed at the
//!   end.
//! - [`target`] is the binary under test, and [`client_process`] is the client.
//! - [`cpu_contention`] measures the CPU time used by unrelated processes. [`batch`] executes several runs
//!   concurrently.
//!
//! Faults that this machine does not support are skipped and reported ([`Capabilities`]).
//!
//! [`failover`] measures the outage after a leader failure, and [`heal`] the recovery from a lost disk.

pub mod batch;
pub mod capabilities;
pub mod client;
pub mod client_process;
pub mod coverage;
mod cpu;
pub mod cpu_contention;
mod driver;
pub mod failover;
pub mod fault;
pub mod heal;
pub mod injection;
pub mod leadership;
mod load;
pub mod net;
mod node;
mod observer;
mod panics;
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
pub use coverage::Coverage;
pub use plan::FaultPlan;
pub use verify::recheck_run;

/// Prints a progress message to stderr.
pub fn print_progress(line: &str) {
    eprintln!("{line}");
}

fn to_millis(time: std::time::Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
