//! How long a lock service does not serve when its leader ends: the same load and the same faults for Leasehold and for
//! etcd.
//!
//! A [`Cluster`] is three nodes of a [`Target`](crate::chaos::target::Target). [`gaps`] kills leaders under a steady
//! load. [`calm`] counts elections without a fault. Whether locks stay exclusive under faults is what `chaos --workload
//! compete` checks.

mod cluster;
pub mod gaps;
mod load;
pub mod spurious_elections;
mod stages;

pub use cluster::TargetCluster;
pub use stages::FailoverStages;
