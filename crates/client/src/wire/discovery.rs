//! Learns the other nodes of the cluster, so that one reachable address is enough to survive the loss of that node.
//!
//! Nodes can move, one after the other. So the client always waits for a node to say that one has a new address: when
//! the last address that the client knew is gone, it has the new ones.
//!
//! The client may not be able to reach a learnt address, or may find something else there: a node names the address by
//! which its neighbours know it. So no connection is opened to one before it is needed, and only a node of the same
//! cluster is used.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use leasehold_platform::net::AuthChannel;
use leasehold_proto::v1::{StatusRequest, StatusResponse};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::options::{ClientOptions, is_host_and_port};
use crate::runtime::{Spawner, sleep};
use crate::wire::backoff::{Backoff, jitter};
use crate::wire::endpoints::{Endpoints, LiveStream};
use crate::wire::link;
use crate::wire::stream::Stream;
use crate::wire::transport::{self, InboundStream};

/// When to ask for the first time. A client that lives for a moment, as most commands do, does not ask.
const INITIAL_DELAY: Duration = Duration::from_millis(500);
/// When to ask again after a call without an answer, at first: the node may have ended. Each further pause is twice as
/// long, because the way to the nodes may not let this call through.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(50);
/// How long a node may wait for another one to move before it answers, while a configured endpoint serves. A node of an
/// older build answers at once, and is asked again after this time.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// How often to look whether a configured endpoint serves again.
const FAILBACK_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long to wait for one learnt endpoint before the next one is tried, too. If a node dies, each of its clients
/// should need one new connection and not several.
const CONNECT_STAGGER: Duration = Duration::from_millis(100);
/// How often to look whether a learnt endpoint is still needed.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Asks the cluster for its nodes again and again, until `stop`.
pub(crate) async fn run(endpoints: Arc<Endpoints>, options: ClientOptions, spawner: Spawner, stop: CancellationToken) {
    let mut discovery = Discovery {
        endpoints: endpoints.clone(),
        options,
        spawner,
        stop: stop.clone(),
        cluster_id: String::new(),
        known_addresses: Vec::new(),
    };
    let polling = async {
        let (mut pause, mut next_pause) = (INITIAL_DELAY, RETRY_DELAY_MIN);
        endpoints.wait_until(Endpoints::has_available_configured).await;
        loop {
            sleep(jitter(pause)).await;
            let configured_available = endpoints.has_available_configured();
            let responded = tokio::select! {
                responded = discovery.poll_members(if configured_available { REFRESH_INTERVAL } else { FAILBACK_CHECK_INTERVAL }) => responded,
                () = endpoints.wait_until(|endpoints| !endpoints.has_available_configured()), if configured_available => true,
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
    stop: CancellationToken,
    /// The cluster that the learnt endpoints belong to.
    cluster_id: String,
    /// The addresses of all nodes, as they were told last.
    known_addresses: Vec<String>,
}

impl Discovery {
    /// Waits until a node has another address, for `wait` at most. Returns whether the node that was asked has answered.
    async fn poll_members(&mut self, wait: Duration) -> bool {
        let Some((endpoint, channel)) = self.endpoints.pick_for_discovery() else { return false };
        let wait = if self.known_addresses.is_empty() { Duration::ZERO } else { jitter(wait) };
        let wait_ms = u32::try_from(wait.as_millis()).unwrap_or(u32::MAX);
        let request = StatusRequest { wait_ms, known_addresses: self.known_addresses.clone() };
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
            // What this client holds is in the cluster that it uses now. So another one counts only after that is gone.
            if status.cluster_id.is_empty() || self.endpoints.has_connected_discovered() {
                return;
            }
            self.endpoints.set_discovered(BTreeSet::new(), &self.stop);
            self.cluster_id = status.cluster_id;
        }
        if status.leader.is_some() && status.trouble.is_empty() {
            self.endpoints.clear_demotion(endpoint);
        }
        self.known_addresses = status.nodes.into_iter().map(|node| node.address).collect();
        let addresses = self.known_addresses.iter().filter(|address| is_host_and_port(address)).cloned();
        for (index, stop) in self.endpoints.set_discovered(addresses.collect(), &self.stop) {
            let discovered = DiscoveredEndpoint {
                endpoints: self.endpoints.clone(),
                index,
                cluster_id: self.cluster_id.clone(),
                options: self.options.clone(),
                stop,
            };
            self.spawner.spawn(discovered.run());
        }
    }
}

/// A learnt endpoint.
struct DiscoveredEndpoint {
    endpoints: Arc<Endpoints>,
    index: usize,
    cluster_id: String,
    options: ClientOptions,
    stop: CancellationToken,
}

impl DiscoveredEndpoint {
    async fn run(self) {
        let _stopped = self.stop.run_until_cancelled(self.connect_on_demand()).await;
        self.endpoints.free_slot(self.index);
    }

    async fn connect_on_demand(&self) {
        let mut backoff = Backoff::new();
        loop {
            self.endpoints.wait_until(Endpoints::is_none_available).await;
            sleep(CONNECT_STAGGER * self.endpoints.discovered_rank(self.index)).await;
            if !self.endpoints.is_none_available() {
                continue;
            }
            let (stream, operations) = Stream::new(self.index, self.options.observer.clone());
            match self.open(operations).await {
                Ok((inbound, channel)) => {
                    backoff.reset();
                    let stream = Arc::new(stream);
                    let live = LiveStream { stream: stream.clone(), channel: Some(channel) };
                    tokio::select! {
                        () = link::run_stream(&self.endpoints, live, inbound, &self.options, &self.stop) => {}
                        () = self.close_when_idle(&stream) => {}
                    }
                }
                Err(problem) => self.endpoints.record_failure(self.index, problem),
            }
            sleep(backoff.next_delay()).await;
        }
    }

    /// Opens a stream, if a node of the same cluster is there.
    async fn open(
        &self,
        operations: mpsc::Receiver<leasehold_proto::v1::Operation>,
    ) -> Result<(InboundStream, AuthChannel), String> {
        let (dialer, timeout) = (&self.options.dialer, self.options.connect_timeout);
        let address = self.endpoints.address(self.index);
        let (inbound, channel) = transport::open(dialer, &address, timeout, operations).await?;
        // If another node answered this than the one with the stream, their connection broke, and so did the stream.
        let status = transport::status_on_channel(channel.clone(), timeout).await?;
        if status.cluster_id == self.cluster_id {
            Ok((inbound, channel))
        } else {
            Err("the node belongs to another cluster".to_owned())
        }
    }

    /// Ends the stream once configured endpoints serve again and nobody uses it. It never returns.
    async fn close_when_idle(&self, stream: &Stream) {
        loop {
            sleep(IDLE_CHECK_INTERVAL).await;
            if self.endpoints.has_available_configured() {
                stream.close_if_idle();
            }
        }
    }
}
