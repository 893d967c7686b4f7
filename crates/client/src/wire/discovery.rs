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

use leasehold_platform::net::NamedChannel;
use leasehold_proto::v1::{StatusRequest, StatusResponse};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::options::{ClientOptions, is_host_and_port};
use crate::runtime::{Spawner, sleep};
use crate::wire::backoff::{Backoff, jitter};
use crate::wire::endpoints::{Endpoints, Live};
use crate::wire::link;
use crate::wire::stream::Stream;
use crate::wire::transport::{self, Inbound};

/// When to ask for the first time. A client that lives for a moment, as most commands do, does not ask.
const FIRST: Duration = Duration::from_millis(500);
/// When to ask again after a call without an answer, at first: the node may have ended. Each further pause is twice as
/// long, because the way to the nodes may not let this call through.
const AGAIN: Duration = Duration::from_millis(50);
/// How long a node may wait for another one to move before it answers, while a configured endpoint serves. A node of an
/// older build answers at once, and is asked again after this time.
const REFRESH: Duration = Duration::from_secs(60);
/// How often to look whether a configured endpoint serves again.
const RETURN: Duration = Duration::from_secs(5);
/// How long to wait for one learnt endpoint before the next one is tried, too. If a node dies, each of its clients
/// should need one new connection and not several.
const TURN: Duration = Duration::from_millis(100);
/// How often to look whether a learnt endpoint is still needed.
const STILL_NEEDED: Duration = Duration::from_secs(10);

/// Asks the cluster for its nodes again and again, until `stop`.
pub(crate) async fn run(endpoints: Arc<Endpoints>, options: ClientOptions, spawner: Spawner, stop: CancellationToken) {
    let mut discovery = Discovery {
        endpoints: endpoints.clone(),
        options,
        spawner,
        stop: stop.clone(),
        cluster: String::new(),
        known: Vec::new(),
    };
    let asking = async {
        let (mut pause, mut next_pause) = (FIRST, AGAIN);
        endpoints.until(Endpoints::configured_serve).await;
        loop {
            sleep(jitter(pause)).await;
            let serves = endpoints.configured_serve();
            let asked = tokio::select! {
                asked = discovery.ask(if serves { REFRESH } else { RETURN }) => asked,
                () = endpoints.until(|endpoints| !endpoints.configured_serve()), if serves => true,
            };
            (pause, next_pause) = if asked { (FIRST, AGAIN) } else { (next_pause, (next_pause * 2).min(REFRESH)) };
        }
    };
    let _stopped = stop.run_until_cancelled(asking).await;
}

struct Discovery {
    endpoints: Arc<Endpoints>,
    options: ClientOptions,
    spawner: Spawner,
    stop: CancellationToken,
    /// The cluster that the learnt endpoints belong to.
    cluster: String,
    /// The addresses of all nodes, as they were told last.
    known: Vec<String>,
}

impl Discovery {
    /// Waits until a node has another address, for `wait` at most. Returns whether the node that was asked has answered.
    async fn ask(&mut self, wait: Duration) -> bool {
        let Some((endpoint, channel)) = self.endpoints.to_ask() else { return false };
        let wait = if self.known.is_empty() { Duration::ZERO } else { jitter(wait) };
        let wait_ms = u32::try_from(wait.as_millis()).unwrap_or(u32::MAX);
        let request = StatusRequest { wait_ms, known_addresses: self.known.clone() };
        match transport::changed_status(channel, request, self.options.connect_timeout).await {
            Ok(status) => {
                let waits = status.waits;
                self.take_in(endpoint, status);
                if !waits {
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

    fn take_in(&mut self, endpoint: usize, status: StatusResponse) {
        if status.cluster_id != self.cluster {
            // What this client holds is in the cluster that it uses now. So another one counts only after that is gone.
            if status.cluster_id.is_empty() || self.endpoints.learnt_live() {
                return;
            }
            self.endpoints.learn(BTreeSet::new(), &self.stop);
            self.cluster = status.cluster_id;
        }
        if status.leader.is_some() && status.trouble.is_empty() {
            self.endpoints.restore(endpoint);
        }
        self.known = status.nodes.into_iter().map(|node| node.address).collect();
        let addresses = self.known.iter().filter(|address| is_host_and_port(address)).cloned();
        for (index, stop) in self.endpoints.learn(addresses.collect(), &self.stop) {
            let member = Member {
                endpoints: self.endpoints.clone(),
                index,
                cluster: self.cluster.clone(),
                options: self.options.clone(),
                stop,
            };
            self.spawner.spawn(member.keep());
        }
    }
}

/// A learnt endpoint.
struct Member {
    endpoints: Arc<Endpoints>,
    index: usize,
    cluster: String,
    options: ClientOptions,
    stop: CancellationToken,
}

impl Member {
    async fn keep(self) {
        let _stopped = self.stop.run_until_cancelled(self.serve_when_needed()).await;
        self.endpoints.free(self.index);
    }

    async fn serve_when_needed(&self) {
        let mut backoff = Backoff::new();
        loop {
            self.endpoints.until(Endpoints::none_serves).await;
            sleep(TURN * self.endpoints.learnt_before(self.index)).await;
            if !self.endpoints.none_serves() {
                continue;
            }
            let (stream, operations) = Stream::new(self.index, self.options.observer.clone());
            match self.open(operations).await {
                Ok((inbound, channel)) => {
                    backoff.reset();
                    let stream = Arc::new(stream);
                    let live = Live { stream: stream.clone(), channel: Some(channel) };
                    tokio::select! {
                        () = link::hold(&self.endpoints, live, inbound, &self.options, &self.stop) => {}
                        () = self.end_when_unused(&stream) => {}
                    }
                }
                Err(problem) => self.endpoints.failed(self.index, problem),
            }
            sleep(backoff.step()).await;
        }
    }

    /// Opens a stream, if a node of the same cluster is there.
    async fn open(
        &self,
        operations: mpsc::Receiver<leasehold_proto::v1::Operation>,
    ) -> Result<(Inbound, NamedChannel), String> {
        let (dialer, bound) = (&self.options.dialer, self.options.connect_timeout);
        let address = self.endpoints.address(self.index);
        let (inbound, channel) = transport::open(dialer, &address, bound, operations).await?;
        // If another node answered this than the one with the stream, their connection broke, and so did the stream.
        let status = transport::status_over(channel.clone(), bound).await?;
        if status.cluster_id == self.cluster {
            Ok((inbound, channel))
        } else {
            Err("the node belongs to another cluster".to_owned())
        }
    }

    /// Ends the stream once configured endpoints serve again and nobody uses it. It never returns.
    async fn end_when_unused(&self, stream: &Stream) {
        loop {
            sleep(STILL_NEEDED).await;
            if self.endpoints.configured_serve() {
                stream.end_if_unused();
            }
        }
    }
}
