//! Discovers the other nodes of the cluster, so that a client with one reachable address survives the loss of that
//! node.
//!
//! Nodes can change their addresses one after another. The client therefore long-polls for address changes, so that it
//! has the new addresses before the last old one disappears.
//!
//! A discovered address is the one that the node's peers use, so it may be unreachable from the client or lead to a
//! different server. The client therefore connects to it only on demand, and uses it only if the node belongs to the
//! same cluster.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use leasehold_proto::v1::{Operation, StatusRequest, StatusResponse};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::connection::backoff::{Backoff, jitter};
use crate::connection::connector::{Connector, Disconnect, OTHER_CLUSTER_MESSAGE, OpenResult, StreamOpener};
use crate::connection::endpoint_error::EndpointError;
use crate::connection::endpoint_table::{EndpointId, EndpointTable};
use crate::connection::transport;
use crate::options::is_host_and_port;
use crate::runtime::{sleep, with_timeout};

/// The delay before each poll. Short-lived clients, such as most CLI commands, therefore poll only if their node fails.
const POLL_DELAY: Duration = Duration::from_millis(500);
/// The initial delay after a failed poll. It is short because the node may have died, so that another should be polled
/// soon. It doubles with each failure, because something on the network path may be blocking the status call.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(50);
/// The long-poll timeout. A node with too many long polls responds immediately, and is polled again after this
/// interval.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// How often to check whether a configured endpoint is available again.
const FAILBACK_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long to wait for one discovered endpoint before also trying the next. When a node dies, each of its clients
/// should open one new connection rather than several.
const CONNECT_STAGGER: Duration = Duration::from_millis(100);

/// Polls the cluster for its nodes' addresses, and returns to a configured endpoint once it has recovered.
pub(super) async fn run(connector: Arc<Connector>) {
    let discovery = Discovery { connector, cluster_id: Mutex::default(), known_addresses: Mutex::default() };
    tokio::join!(discovery.follow_members(), discovery.check_failback());
}

struct Discovery {
    connector: Arc<Connector>,
    /// The cluster that the discovered endpoints belong to.
    cluster_id: Mutex<String>,
    /// The addresses of all nodes, as last reported.
    known_addresses: Mutex<Vec<String>>,
}

impl Discovery {
    /// Long-polls the node that requests use. Another one may be cut off, and never learn of a new member.
    async fn follow_members(&self) {
        let endpoints = &self.connector.endpoints;
        endpoints.wait_until(|table| table.selected().is_some()).await;
        with_timeout(jitter(POLL_DELAY), endpoints.wait_until(EndpointTable::are_all_unavailable)).await;
        let mut retry_delay = RETRY_DELAY_MIN;
        loop {
            let selected = endpoints.read(EndpointTable::selected);
            let poll = async {
                let Some(endpoint) = selected else { return std::future::pending().await };
                let has_responded = self.poll_members(endpoint).await;
                sleep(jitter(if has_responded { POLL_DELAY } else { retry_delay })).await;
                has_responded
            };
            let has_failed = tokio::select! {
                biased;
                () = endpoints.wait_until(|table| table.selected() != selected) => false,
                has_responded = poll => !has_responded,
            };
            retry_delay = if has_failed { (retry_delay * 2).min(REFRESH_INTERVAL) } else { RETRY_DELAY_MIN };
        }
    }

    /// Waits for a node to join or to change its address. Returns whether the polled node responded.
    async fn poll_members(&self, endpoint: EndpointId) -> bool {
        let known_addresses = self.known_addresses.lock().clone();
        let wait = if known_addresses.is_empty() { Duration::ZERO } else { jitter(REFRESH_INTERVAL) };
        let wait_ms = u32::try_from(wait.as_millis()).unwrap_or(u32::MAX);
        let status =
            self.request_status(endpoint, StatusRequest { wait_ms, known_addresses, ..Default::default() }).await;
        let is_long_poll = status.as_ref().map(|status| status.waits);
        if let Some(status) = status {
            self.apply_status(endpoint, status);
        }
        self.connector.endpoints.update(|table, _| table.awaits_discovery = false);
        if is_long_poll == Some(false) {
            sleep(wait).await;
        }
        is_long_poll.is_some()
    }

    /// No request reaches a configured endpoint while a discovered one is in use, so only its status shows a recovery.
    async fn check_failback(&self) {
        let endpoints = &self.connector.endpoints;
        loop {
            endpoints.wait_until(|table| !table.is_any_configured_up()).await;
            sleep(jitter(FAILBACK_CHECK_INTERVAL)).await;
            if let Some(endpoint) = endpoints.read(EndpointTable::first_configured)
                && let Some(status) = self.request_status(endpoint, StatusRequest::default()).await
            {
                self.apply_health(endpoint, &status);
            }
        }
    }

    async fn request_status(&self, endpoint: EndpointId, request: StatusRequest) -> Option<StatusResponse> {
        let Connector { endpoints, options, .. } = &*self.connector;
        let (address, channel) = endpoints.read(|table| (table.address(endpoint), table.channel(endpoint)));
        let status = transport::long_poll_status(channel?, request, options.connect_timeout).await;
        status
            .inspect_err(|error| tracing::debug!(endpoint = address, problem = error.message, "node discovery failed"))
            .ok()
    }

    fn apply_health(&self, endpoint: EndpointId, status: &StatusResponse) {
        if status.leader.is_some() && status.trouble.is_empty() && status.cluster_id == *self.cluster_id.lock() {
            self.connector.endpoints.update(|table, _| table.record_recovery(endpoint));
        }
    }

    fn apply_status(&self, endpoint: EndpointId, status: StatusResponse) {
        let endpoints = &self.connector.endpoints;
        if status.cluster_id != *self.cluster_id.lock() {
            // The node reports a different cluster. This client's locks are in the current one, so switch only once no
            // discovered node of the current cluster is connected.
            if status.cluster_id.is_empty() || endpoints.read(EndpointTable::is_any_discovered_connected) {
                return;
            }
            endpoints.update(|table, _| table.set_discovered(BTreeSet::new()));
            self.cluster_id.lock().clone_from(&status.cluster_id);
        }
        self.apply_health(endpoint, &status);
        let addresses: Vec<_> = status.nodes.into_iter().map(|node| node.address).collect();
        let usable = addresses.iter().filter(|address| is_host_and_port(address)).cloned().collect();
        *self.known_addresses.lock() = addresses;
        for (id, stop) in endpoints.update(|table, _| table.set_discovered(usable)) {
            let (connector, cluster_id) = (self.connector.clone(), status.cluster_id.clone());
            self.connector.spawn(DiscoveredEndpoint { connector, id, cluster_id }.run(stop));
        }
    }
}

struct DiscoveredEndpoint {
    connector: Arc<Connector>,
    id: EndpointId,
    cluster_id: String,
}

impl DiscoveredEndpoint {
    async fn run(self, stop: CancellationToken) {
        stop.run_until_cancelled(self.connect_on_demand()).await;
        self.connector.endpoints.update(|table, _| table.remove(self.id));
    }

    async fn connect_on_demand(&self) {
        let endpoints = &self.connector.endpoints;
        let mut backoff = Backoff::new();
        loop {
            endpoints.wait_until(EndpointTable::are_all_unavailable).await;
            sleep(CONNECT_STAGGER * endpoints.read(|table| table.discovered_rank(self.id))).await;
            if !endpoints.read(EndpointTable::are_all_unavailable) {
                continue;
            }
            if self.connector.run_streams(self.id, self).await == Disconnect::StreamEnded {
                backoff.reset();
            }
            endpoints.wait_to_reconnect(sleep(backoff.next_delay())).await;
        }
    }
}

impl StreamOpener for DiscoveredEndpoint {
    /// Opens a stream, provided that the node belongs to the same cluster.
    async fn open_stream(&self, operations: mpsc::Receiver<Operation>) -> OpenResult {
        let Connector { endpoints, options, .. } = &*self.connector;
        let (address, timeout) = (endpoints.read(|table| table.address(self.id)), options.connect_timeout);
        let (inbound, channel) = transport::open_stream(&options.dialer, &address, timeout, operations).await?;
        let cluster_id = match inbound.cluster_id.clone() {
            Some(cluster_id) => cluster_id,
            // The status call uses the stream's connection, so it reaches the same node. It could reach another only if
            // that connection broke, which also ends the stream.
            None => transport::status_on_channel(channel.clone(), timeout).await?.cluster_id,
        };
        if cluster_id == self.cluster_id {
            Ok((inbound, channel))
        } else {
            Err(EndpointError::unavailable(OTHER_CLUSTER_MESSAGE))
        }
    }
}
