//! The calls that read and watch locks and sessions. None of them writes to the log.

mod contended;
mod history;
mod lock_page;
mod locks;
mod loss_ages;
mod principal_locks;
mod revisions;
mod sessions;
mod watch;

use std::sync::Arc;

use self::principal_locks::PrincipalScanCache;
pub(crate) use self::watch::AuthorizedWatch;
use crate::calls::context::CallContext;
use crate::calls::statistics::Statistics;
use crate::error::{CallError, CallResult};
use crate::quota::FairShares;
use crate::watch::{EventBus, WatchThrottles};

/// Reads and watches locks and sessions.
pub(crate) struct ReadCalls {
    context: Arc<CallContext>,
    statistics: Arc<Statistics>,
    event_bus: Arc<EventBus>,
    watch_shares: FairShares,
    watch_throttles: WatchThrottles,
    principal_scans: PrincipalScanCache,
}

impl ReadCalls {
    pub(super) fn new(context: Arc<CallContext>, statistics: Arc<Statistics>, event_bus: Arc<EventBus>) -> Arc<Self> {
        let options = context.options();
        Arc::new(Self {
            watch_shares: FairShares::new("principal_watches_max", options.watches_max),
            watch_throttles: WatchThrottles::new(options.watch_events_per_second),
            principal_scans: PrincipalScanCache::default(),
            context,
            statistics,
            event_bus,
        })
    }

    /// Reports the loss of the leader to all watches.
    pub(crate) fn end_watches(&self) {
        self.event_bus.notify_leader_lost();
    }

    /// Waits until the event bus has the events up to a log index. An entry becomes visible in the state just before
    /// its events reach the bus.
    async fn wait_for_events(&self, index: u64) -> CallResult<()> {
        let mut applied = self.context.node().watch_applied();
        applied.wait_for(|applied| *applied >= index).await.map(drop).map_err(|_| CallError::Stopping)
    }
}
