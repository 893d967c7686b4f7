//! Finds the leader among the configured endpoints, because a follower adds a round trip to every operation.
//!
//! Every response reports whether its node is the leader, and [`Endpoints`] prefers a node that is. This task only
//! pings the idle nodes so that they report their roles. No operation waits for it.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::runtime::{sleep, with_timeout};
use crate::wire::endpoints::Endpoints;
use crate::wire::pinned_ips::PinnedIpConnector;

/// The initial interval between searches. It doubles after each search that finds no leader.
const PROBE_INTERVAL_MIN: Duration = Duration::from_secs(1);
const PROBE_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// How long to wait for an open stream to report a leader before opening new connections.
const PROBE_TIMEOUT: Duration = Duration::from_millis(250);

/// Searches for the leader whenever the active endpoint reports that it is a follower, until `stop` is cancelled.
pub(crate) async fn track_leader(
    endpoints: Arc<Endpoints>,
    pinned: PinnedIpConnector,
    namespace: String,
    stop: CancellationToken,
) {
    let wait_for_leader = || endpoints.wait_until(|endpoints| endpoints.is_using_leader() == Some(true));
    let searching = async {
        let mut interval = PROBE_INTERVAL_MIN;
        loop {
            endpoints.wait_until(|endpoints| endpoints.is_using_leader() == Some(false)).await;
            endpoints.probe_roles(&namespace);
            if with_timeout(PROBE_TIMEOUT, wait_for_leader()).await.is_none() {
                pinned.refresh_and_connect().await;
            }
            if with_timeout(interval, wait_for_leader()).await.is_some() {
                interval = PROBE_INTERVAL_MIN;
                // Pause before the next search, so that a leader that responds to pings but fails operations is not
                // selected again immediately.
                sleep(PROBE_INTERVAL_MIN).await;
            } else {
                interval = (interval * 2).min(PROBE_INTERVAL_MAX);
            }
        }
    };
    let _stopped = stop.run_until_cancelled(searching).await;
}
