//! Finds the leader among the configured endpoints, because a follower adds a round trip to every operation.
//!
//! Every response reports whether its node is the leader, and a client that releases locks prefers a node that is. This
//! task only makes the idle nodes report their roles. No operation waits for it.

use std::sync::Arc;
use std::time::Duration;

use crate::connection::connector::Connector;
use crate::connection::pinned_ips;
use crate::connection::stream::PROBE_ID;
use crate::runtime::with_timeout;

/// How long to wait for an open stream to report a leader before opening new connections.
const PROBE_TIMEOUT: Duration = Duration::from_millis(250);

/// Runs each search that the pool decides on.
pub(super) async fn search_on_demand(connector: Arc<Connector>) {
    let endpoints = &connector.endpoints;
    loop {
        endpoints.search_notify.notified().await;
        endpoints.read(|table| table.streams().skip(1).for_each(|stream| stream.ping(PROBE_ID)));
        if with_timeout(PROBE_TIMEOUT, endpoints.wait_until(|table| table.pool.is_on_leader())).await.is_none() {
            endpoints.reconnect_now();
            pinned_ips::refresh_and_connect(&connector).await;
        }
    }
}
