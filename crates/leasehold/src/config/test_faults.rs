//! `serve --test-faults FILE`: connects a node's network, disk and clock to the faults of its local cluster.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use leasehold_consensus::NodeOptions;
use leasehold_consensus::clock::{Clock, TimeSource};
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
    node.clock = Clock::new(Arc::new(SteppedTime { inner: node.clock.clone(), faults: faults.clone() }));
    node.storage = node.storage.clone().with_faults(move || {
        faults.disk().map(|fault| match fault {
            DiskFault::Slow(delay) => SyncFault::Slow(delay),
            DiskFault::Hang => SyncFault::Hang,
            DiskFault::Full => SyncFault::Full,
        })
    });
    Ok(())
}

struct SteppedTime {
    inner: Clock,
    faults: FaultFollower,
}

impl TimeSource for SteppedTime {
    fn monotonic(&self) -> Duration {
        self.inner.monotonic()
    }

    fn unix_time(&self) -> Duration {
        let (time, offset_s) = (self.inner.unix_time(), self.faults.clock_offset_s());
        let offset = Duration::from_secs(offset_s.unsigned_abs());
        if offset_s < 0 { time.saturating_sub(offset) } else { time.saturating_add(offset) }
    }
}
