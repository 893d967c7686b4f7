//! Opens the stream to an endpoint, and replaces it when it fails.

use std::sync::Arc;
use std::time::Duration;

use leasehold_platform::net::AuthChannel;
use leasehold_proto::v1::Operation;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::connection::backoff::Backoff;
use crate::connection::endpoint_error::EndpointError;
use crate::connection::endpoint_table::EndpointId;
use crate::connection::endpoints::Endpoints;
use crate::connection::stream::Stream;
use crate::connection::stream_task::StreamTask;
use crate::connection::transport::{self, InboundStream};
use crate::options::ClientOptions;
use crate::runtime::{Spawner, sleep, with_timeout};

/// How often to check whether the stream of a pinned or discovered endpoint is still used.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(2);

pub(super) const OTHER_CLUSTER_MESSAGE: &str = "the node belongs to another cluster";

pub(super) type OpenResult = Result<(InboundStream, AuthChannel), EndpointError>;

/// What the tasks of a `Connection` share. Unlike the `Connection`, it does not keep the client running.
pub(super) struct Connector {
    pub(super) endpoints: Arc<Endpoints>,
    pub(super) options: ClientOptions,
    pub(super) spawner: Spawner,
    pub(super) stop_token: CancellationToken,
}

impl Connector {
    /// Runs `task` until it ends or the client stops.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let (stop, task) = (self.stop_token.clone(), Box::pin(task));
        self.spawner.spawn(async move {
            stop.run_until_cancelled(task).await;
        });
    }

    /// Keeps an endpoint from the options connected.
    pub(super) async fn maintain_stream(self: Arc<Self>, id: EndpointId) {
        let address = self.endpoints.read(|table| table.address(id));
        let mut backoff = Backoff::new();
        loop {
            if self.run_streams(id, false, |operations| self.open_listed(&address, operations)).await {
                backoff.reset();
            }
            sleep(backoff.next_delay()).await;
        }
    }

    /// The cached IP address of a host name may be stale, and now belong to another cluster. The client therefore
    /// accepts a different cluster only after a fresh DNS lookup.
    async fn open_listed(&self, address: &str, operations: mpsc::Receiver<Operation>) -> OpenResult {
        let dialer = &self.options.dialer;
        let opened = transport::open_stream(dialer, address, self.options.connect_timeout, operations).await?;
        if self.endpoints.check_or_set_cluster_id(opened.0.cluster_id.as_ref()) {
            return Ok(opened);
        }
        let looked_up = dialer.look_up(address).await;
        looked_up.map_err(|why| EndpointError::unavailable(format!("{OTHER_CLUSTER_MESSAGE}; {why}")))?;
        self.endpoints.clear_cluster_id();
        Err(EndpointError::unavailable(OTHER_CLUSTER_MESSAGE))
    }

    /// Provides an endpoint with streams from `open`, until one ends or cannot be opened. Returns false in the latter
    /// case. If `is_on_demand`, a stream also ends once it is idle and requests use another endpoint.
    pub(super) async fn run_streams<F: Future<Output = OpenResult>>(
        &self,
        id: EndpointId,
        is_on_demand: bool,
        open: impl Fn(mpsc::Receiver<Operation>) -> F,
    ) -> bool {
        let Self { endpoints, options, spawner, stop_token } = self;
        let address = endpoints.read(|table| table.address(id));
        loop {
            let (stream, operations) = Stream::new(id, address.clone(), options.observer.clone());
            let started_at = options.clock.now();
            let stream = match Box::pin(open(operations)).await {
                Ok((inbound, channel)) => {
                    let stream = Arc::new(stream);
                    let task = StreamTask::new(endpoints.clone(), stream.clone(), options, started_at);
                    endpoints.update(|table, _| table.record_connected(stream.clone(), Some(channel)));
                    // A separate task, because a replaced stream still delivers its pending responses.
                    spawner.spawn(task.run(inbound, stop_token.clone()));
                    stream
                }
                Err(problem) => {
                    tracing::debug!(endpoint = address, problem = problem.message, "cannot open a stream");
                    let Some(previous) = endpoints.update(|table, _| table.restore_previous(id)) else {
                        endpoints.update(|table, now| table.record_disconnected(id, problem, now));
                        return false;
                    };
                    previous
                }
            };
            let is_unused = || endpoints.wait_until(|table| !table.contains(&stream));
            while is_on_demand && with_timeout(IDLE_CHECK_INTERVAL, is_unused()).await.is_none() {
                if endpoints.read(|table| table.pool.current() != id) {
                    stream.close_if_idle();
                }
            }
            is_unused().await;
            if !endpoints.read(|table| table.is_reconnecting(id)) {
                return true;
            }
        }
    }
}
