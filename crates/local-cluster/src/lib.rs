//! Clusters of real processes on this machine, and their faults. Nothing here needs root.
//!
//! - A [`LocalCluster`] ends with the process that has started it. `dev`, `demo`, `bench`, `chaos` and the tests use it.
//! - A [`ClusterDir`] outlives that process. The [`Verb`]s of `deploy/local/cluster.sh` work on it.
//!
//! Both start each node as a [`LocalNode`], and both inject the same [`Faults`].

mod arguments;
mod cluster;
mod dir;
mod faults;
mod files;
mod node;
mod process;
mod temporary_secret;
mod variables;
mod verbs;

pub use self::cluster::{DEMO_STORE_NAME, LocalCluster, LocalClusterOptions, NODES_MAX, Ports, is_formed};
pub use self::dir::{ClusterDir, JournalEntry, UnrequestedExit};
pub use self::faults::follower::FaultFollower;
pub use self::faults::relay::{Chunk, relay};
pub use self::faults::{DiskFault, Fault, Faults};
pub use self::node::{LocalNode, NodeAddresses, bind_five_digit_port, leasehold_variables};
pub use self::temporary_secret::TemporarySecret;
pub use self::variables::{LocalSecret, client_variables};
pub use self::verbs::Verb;
