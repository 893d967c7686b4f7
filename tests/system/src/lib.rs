//! Shared code for the integration tests: runs that combine a cluster, a workload, faults and the checker, and
//! utilities for running the examples in the documentation.

mod dev_node;
pub mod programs;
mod run;
pub mod transcript;

pub use dev_node::{DevNode, lock_default_ports};
pub use leasehold_markdown::{CodeBlock, code_blocks};
pub use run::{TestRun, acquire_all_cluster_permits, acquire_cluster_permit, test_seed};
