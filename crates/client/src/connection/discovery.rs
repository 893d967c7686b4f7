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
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::connection::backoff::{Backoff, jitter};
use crate::connection::connector::{Connector, OTHER_CLUSTER_MESSAGE, OpenResult};
use crate::connection::endpoint_table::{EndpointId, EndpointTable};
use crate::connection::transport;
use crate::options::is_host_and_port;
use crate::runtime::sleep;

/// The delay before the first poll, so that short-lived clients, such as most CLI commands, never poll.
const INITIAL_DELAY: Duration = Duration::from_millis(500);
/// The initial delay after a failed poll. It is short because the node may have died, so that another should be polled
/// soon. It doubles with each failure, because something on the network path may be blocking the status call.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(50);
/// The long-poll timeout while a configured endpoint is available. Older nodes respond immediately, and are polled
/// again after this interval.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// How often to check whether a configured endpoint is available again.
const FAILBACK_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long to wait for one discovered endpoint before also trying the next. When a node dies, each of its clients
/// should open one new connection rather than several.
const CONNECT_STAGGER: Duration = Duration::from_millis(100);

/// Polls the cluster for its nodes' addresses.
pub(super) async fn run(connector: Arc<Connector>) {
    let endpoints = connector.endpoints.clone();
    let mut discovery = Discovery { connector, cluster_id: String::new(), known_addresses: Vec::new() };
    let (mut pause, mut next_pause) = (INITIAL_DELAY, RETRY_DELAY_MIN);
    endpoints.wait_until(|table| table.streams().next().is_some()).await;
    loop {
        sleep(jitter(pause)).await;
        let configured_available = endpoints.read(EndpointTable::is_any_configured_up);
        let wait = if configured_available { REFRESH_INTERVAL } else { FAILBACK_CHECK_INTERVAL };
        let responded = tokio::select! {
            responded = discovery.poll_members(wait) => responded,
            () = endpoints.wait_until(|table| !table.is_any_configured_up()), if configured_available => true,
        };
        (pause, next_pause) = if responded {
            (INITIAL_DELAY, RETRY_DELAY_MIN)
        } else {
            (next_pause, (next_pause * 2).min(REFRESH_INTERVAL))
        };
    }
}

struct Discovery {
    connector: Arc<Connector>,
    /// The cluster that the discovered endpoints belong to.
    cluster_id: String,
    /// The addresses of all nodes, as last reported.
    known_addresses: Vec<String>,
}

impl Discovery {
    /// Waits up to `wait` for a node's address to change. Returns whether the polled node responded.
    async fn poll_members(&mut self, wait: Duration) -> bool {
        let Some((endpoint, channel)) = self.connector.endpoints.read(EndpointTable::pick_for_discovery) else {
            return false;
        };
        let wait = if self.known_addresses.is_empty() { Duration::ZERO } else { jitter(wait) };
        let wait_ms = u32::try_from(wait.as_millis()).unwrap_or(u32::MAX);
        let request = StatusRequest { wait_ms, known_addresses: self.known_addresses.clone(), ..Default::default() };
        match transport::long_poll_status(channel, request, self.connector.options.connect_timeout).await {
            Ok(status) => {
                let is_long_poll = status.waits;
                self.apply_status(endpoint, status);
                if !is_long_poll {
                    sleep(wait).await;
                }
            }
            Err(problem) => {
                let address = self.connector.endpoints.read(|table| table.address(endpoint));
                tracing::debug!(endpoint = address, problem, "node discovery failed");
                return false;
            }
        }
        true
    }

    fn apply_status(&mut self, endpoint: EndpointId, status: StatusResponse) {
        let endpoints = &self.connector.endpoints;
        if status.cluster_id != self.cluster_id {
            // The node reports a different cluster. This client's locks are in the current one, so switch only once no
            // discovered node of the current cluster is connected.
            if status.cluster_id.is_empty() || endpoints.read(EndpointTable::is_any_discovered_connected) {
                return;
            }
            endpoints.update(|table, _| table.set_discovered(BTreeSet::new()));
            self.cluster_id = status.cluster_id;
        }
        if status.leader.is_some() && status.trouble.is_empty() {
            endpoints.update(|table, _| table.record_recovery(endpoint));
        }
        self.known_addresses = status.nodes.into_iter().map(|node| node.address).collect();
        let addresses = self.known_addresses.iter().filter(|address| is_host_and_port(address)).cloned();
        for (id, stop) in endpoints.update(|table, _| table.set_discovered(addresses.collect())) {
            let (connector, cluster_id) = (self.connector.clone(), self.cluster_id.clone());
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
            if self.connector.run_streams(self.id, true, |operations| self.open_stream(operations)).await {
                backoff.reset();
            }
            sleep(backoff.next_delay()).await;
        }
    }

    /// Opens a stream, provided that the node belongs to the same cluster.
    async fn open_stream(&self, operations: mpsc::Receiver<Operation>) -> OpenResult {
        let Connector { endpoints, options, .. } = &*self.connector;
        let (address, timeout) = (endpoints.read(|table| table.address(self.id)), options.connect_timeout);
        let (inbound, channel) = transport::open_stream(&options.dialer, &address, timeout, operations).await?;
        // The status call uses the stream's connection, so it reaches the same node. It could reach another only if
        // that connection broke, which also ends the stream.
        let status = transport::status_on_channel(channel.clone(), timeout).await?;
        if status.cluster_id == self.cluster_id {
            Ok((inbound, channel))
        } else {
            Err(OTHER_CLUSTER_MESSAGE.to_owned())
        }
    }
}
