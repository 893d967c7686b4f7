//! Finds the leader among the configured endpoints, because a follower adds a round trip to every operation.
//!
//! Every response reports whether its node is the leader, and [`Endpoints`] prefers one that does. This task only
//! makes the idle nodes respond. No operation waits for it.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::runtime::{sleep, with_timeout};
use crate::wire::endpoints::Endpoints;
use crate::wire::pinned::PinnedConnector;

/// The interval between searches. It doubles while none finds the leader.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(30);
/// How long the open streams have to report a leader before new connections are opened.
const PROBE_TIMEOUT: Duration = Duration::from_millis(250);

/// Searches whenever the node in use reports that it is a follower, until `stop`.
pub(crate) async fn track_leader(
    endpoints: Arc<Endpoints>,
    pinned: PinnedConnector,
    namespace: String,
    stop: CancellationToken,
) {
    let wait_for_leader = || endpoints.wait_until(|endpoints| endpoints.is_active_endpoint_leader() == Some(true));
    let searching = async {
        let mut interval = INTERVAL_MIN;
        loop {
            endpoints.wait_until(|endpoints| endpoints.is_active_endpoint_leader() == Some(false)).await;
            endpoints.probe_roles(&namespace);
            if with_timeout(PROBE_TIMEOUT, wait_for_leader()).await.is_none() {
                pinned.refresh_and_connect().await;
            }
            if with_timeout(interval, wait_for_leader()).await.is_some() {
                interval = INTERVAL_MIN;
                // A leader that responds to pings but fails operations must not be restored at once.
                sleep(INTERVAL_MIN).await;
            } else {
                interval = (interval * 2).min(INTERVAL_MAX);
            }
        }
    };
    let _stopped = stop.run_until_cancelled(searching).await;
}
