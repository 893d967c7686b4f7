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

use leasehold_platform::net::AuthChannel;
use leasehold_proto::v1::{Operation, StatusRequest, StatusResponse};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::options::{ClientOptions, is_host_and_port};
use crate::runtime::{Spawner, sleep};
use crate::wire::backoff::{Backoff, jitter};
use crate::wire::endpoints::{Endpoints, LiveStream};
use crate::wire::stream::Stream;
use crate::wire::stream_task;
use crate::wire::transport::{self, InboundStream};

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
/// How often to check whether a discovered endpoint is still needed.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Polls the cluster for its nodes' addresses until `stop` is cancelled.
pub(crate) async fn run(endpoints: Arc<Endpoints>, options: ClientOptions, spawner: Spawner, stop: CancellationToken) {
    let mut discovery = Discovery {
        endpoints: endpoints.clone(),
        options,
        spawner,
        stop_token: stop.clone(),
        cluster_id: String::new(),
        known_addresses: Vec::new(),
    };
    let polling = async {
        let (mut pause, mut next_pause) = (INITIAL_DELAY, RETRY_DELAY_MIN);
        endpoints.wait_until(Endpoints::is_any_configured_up).await;
        loop {
            sleep(jitter(pause)).await;
            let configured_available = endpoints.is_any_configured_up();
            let responded = tokio::select! {
                responded = discovery.poll_members(if configured_available { REFRESH_INTERVAL } else { FAILBACK_CHECK_INTERVAL }) => responded,
                () = endpoints.wait_until(|endpoints| !endpoints.is_any_configured_up()), if configured_available => true,
            };
            (pause, next_pause) = if responded {
                (INITIAL_DELAY, RETRY_DELAY_MIN)
            } else {
                (next_pause, (next_pause * 2).min(REFRESH_INTERVAL))
            };
        }
    };
    let _stopped = stop.run_until_cancelled(polling).await;
}

struct Discovery {
    endpoints: Arc<Endpoints>,
    options: ClientOptions,
    spawner: Spawner,
    stop_token: CancellationToken,
    /// The cluster that the discovered endpoints belong to.
    cluster_id: String,
    /// The addresses of all nodes, as last reported.
    known_addresses: Vec<String>,
}

impl Discovery {
    /// Waits up to `wait` for a node's address to change. Returns whether the polled node responded.
    async fn poll_members(&mut self, wait: Duration) -> bool {
        let Some((endpoint, channel)) = self.endpoints.pick_for_discovery() else { return false };
        let wait = if self.known_addresses.is_empty() { Duration::ZERO } else { jitter(wait) };
        let wait_ms = u32::try_from(wait.as_millis()).unwrap_or(u32::MAX);
        let request = StatusRequest { wait_ms, known_addresses: self.known_addresses.clone(), ..Default::default() };
        match transport::long_poll_status(channel, request, self.options.connect_timeout).await {
            Ok(status) => {
                let is_long_poll = status.waits;
                self.apply_status(endpoint, status);
                if !is_long_poll {
                    sleep(wait).await;
                }
            }
            Err(problem) => {
                tracing::debug!(endpoint = self.endpoints.address(endpoint), problem, "node discovery failed");
                return false;
            }
        }
        true
    }

    fn apply_status(&mut self, endpoint: usize, status: StatusResponse) {
        if status.cluster_id != self.cluster_id {
            // The node reports a different cluster. This client's locks are in the current one, so switch only once no
            // discovered node of the current cluster is connected.
            if status.cluster_id.is_empty() || self.endpoints.is_any_discovered_connected() {
                return;
            }
            self.endpoints.update_discovered_nodes(BTreeSet::new(), &self.stop_token);
            self.cluster_id = status.cluster_id;
        }
        if status.leader.is_some() && status.trouble.is_empty() {
            self.endpoints.clear_demotion(endpoint);
        }
        self.known_addresses = status.nodes.into_iter().map(|node| node.address).collect();
        let addresses = self.known_addresses.iter().filter(|address| is_host_and_port(address)).cloned();
        for (index, stop_token) in self.endpoints.update_discovered_nodes(addresses.collect(), &self.stop_token) {
            let discovered = DiscoveredEndpoint {
                endpoints: self.endpoints.clone(),
                index,
                cluster_id: self.cluster_id.clone(),
                options: self.options.clone(),
                stop_token,
            };
            self.spawner.spawn(discovered.run());
        }
    }
}

struct DiscoveredEndpoint {
    endpoints: Arc<Endpoints>,
    index: usize,
    cluster_id: String,
    options: ClientOptions,
    stop_token: CancellationToken,
}

impl DiscoveredEndpoint {
    async fn run(self) {
        let _stopped = self.stop_token.run_until_cancelled(self.connect_on_demand()).await;
        self.endpoints.free_slot(self.index);
    }

    async fn connect_on_demand(&self) {
        let mut backoff = Backoff::new();
        loop {
            self.endpoints.wait_until(Endpoints::are_all_unavailable).await;
            sleep(CONNECT_STAGGER * self.endpoints.discovered_rank(self.index)).await;
            if !self.endpoints.are_all_unavailable() {
                continue;
            }
            let (stream, operations) = Stream::new(self.index, self.options.observer.clone());
            match self.open_stream(operations).await {
                Ok((inbound, channel)) => {
                    backoff.reset();
                    let stream = Arc::new(stream);
                    let live = LiveStream { stream: stream.clone(), channel: Some(channel) };
                    tokio::select! {
                        () = stream_task::run_stream(&self.endpoints, live, inbound, &self.options, &self.stop_token) => {}
                        () = self.close_when_idle(&stream) => {}
                    }
                }
                Err(problem) => self.endpoints.record_failure(self.index, problem),
            }
            sleep(backoff.next_delay()).await;
        }
    }

    /// Opens a stream, provided that the node belongs to the same cluster.
    async fn open_stream(&self, operations: mpsc::Receiver<Operation>) -> Result<(InboundStream, AuthChannel), String> {
        let (dialer, timeout) = (&self.options.dialer, self.options.connect_timeout);
        let address = self.endpoints.address(self.index);
        let (inbound, channel) = transport::open_stream(dialer, &address, timeout, operations).await?;
        // The status call uses the stream's connection, so it reaches the same node. It could reach another only if
        // that connection broke, which also ends the stream.
        let status = transport::status_on_channel(channel.clone(), timeout).await?;
        if status.cluster_id == self.cluster_id {
            Ok((inbound, channel))
        } else {
            Err("the node belongs to another cluster".to_owned())
        }
    }

    /// Closes the stream once it is idle and a configured endpoint is available again. Never returns.
    async fn close_when_idle(&self, stream: &Stream) {
        loop {
            sleep(IDLE_CHECK_INTERVAL).await;
            if self.endpoints.is_any_configured_up() {
                stream.close_if_idle();
            }
        }
    }
}
