//! How long a lock service does not serve when its leader ends: the same load and the same faults for Leasehold and for
//! etcd.
//!
//! A [`Cluster`] is three nodes of a [`Target`](crate::chaos::target::Target). [`gaps`] kills leaders under a steady
//! load. [`calm`] counts elections without a fault. Whether locks stay exclusive under faults is what `chaos --workload
//! compete` checks.

pub mod calm;
mod cluster;
pub mod gaps;
mod load;
mod stages;

pub use cluster::Cluster;
pub use stages::Stages;
