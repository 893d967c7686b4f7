//! `serve --test-faults FILE`: connects a node's network, disk and clock to the faults of its local cluster.

use std::path::Path;

use leasehold_consensus::NodeOptions;
use leasehold_consensus::clock::ClockSkew;
use leasehold_consensus::storage::SyncFault;
use leasehold_frontend::FrontendOptions;
use leasehold_local_cluster::{DiskFault, FaultFollower};
use leasehold_platform::settings::display_path;

use super::ConfigError;

pub(super) fn apply(file: &Path, node: &mut NodeOptions, frontend: &mut FrontendOptions) -> Result<(), ConfigError> {
    let invalid = |error| ConfigError::new("test-faults", format!("{}: {error}", display_path(file)));
    let faults = FaultFollower::start(file).map_err(invalid)?;
    frontend.client_gate = faults.client_gate();
    node.dialer = faults.peer_dialer(node.dialer.clone());
    let clock_faults = faults.clone();
    let current_skew = move || ClockSkew { rate_ppm: 0, wall_offset_s: clock_faults.clock_offset_s() };
    node.clock = node.clock.clone().with_skew(current_skew);
    node.storage = node.storage.clone().with_faults(move || {
        faults.disk().map(|fault| match fault {
            DiskFault::Slow(delay) => SyncFault::Slow(delay),
            DiskFault::Hang => SyncFault::Hang,
            DiskFault::Full => SyncFault::Full,
        })
    });
    Ok(())
}
