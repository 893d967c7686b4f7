//! Measures how long a lock service is unavailable after its leader fails, using the same load and faults for Leasehold
//! and etcd.
//!
//! A [`TargetCluster`] consists of three nodes of a [`Target`](crate::chaos::target::Target). [`gaps`] kills leaders
//! under a steady load. [`spurious_elections`] counts elections that occur without a fault. Mutual exclusion under
//! faults is checked separately, by `chaos --workload compete`.

mod cluster;
pub mod gaps;
mod load;
pub mod spurious_elections;
mod stages;

pub use cluster::TargetCluster;
pub use stages::FailoverStages;
