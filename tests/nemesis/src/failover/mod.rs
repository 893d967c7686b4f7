//! Measures how long the cluster is unavailable after its leader fails.
//!
//! [`gaps`] kills leaders under a steady load. [`spurious_elections`] counts elections that occur without a fault.

pub mod gaps;
pub mod spurious_elections;
mod stages;

use std::time::Duration;

use anyhow::{Context, Result};
use leasehold_testkit::cluster::Cluster;

use crate::load::LoadProfile;
pub use stages::FailoverStages;

const LOAD_PROFILE: LoadProfile =
    LoadProfile { ttl: Duration::from_secs(10), call_timeout: Duration::from_secs(1), renews: false };

/// Returns the current term, which increases with every election.
async fn current_term(cluster: &Cluster) -> Result<u64> {
    let leader = cluster.wait_until_caught_up().await?;
    Ok(cluster.status(leader).await.context("the leader does not respond")?.term)
}
