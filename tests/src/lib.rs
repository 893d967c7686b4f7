//! What the integration tests share: a run is a cluster, clients at work, faults, and the verdict of the checker. Pages
//! are read, and what they show is run.

mod code_blocks;
mod dev_node;
pub mod programs;
mod run;
pub mod transcript;

pub use code_blocks::{CodeBlock, code_blocks};
pub use dev_node::DevNode;
pub use run::{TestRun, acquire_cluster_permit, test_seed};
