//! Opens the stream to an endpoint, and replaces it when it fails.

use std::sync::Arc;
use std::time::Duration;

use leasehold_platform::net::AuthChannel;
use leasehold_proto::v1::Operation;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::clock::Moment;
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
/// While another configured endpoint works, the reconnect backoff is extended by this multiple, to at most 10 s. A node
/// that has restarted then does not get the connections of all clients within one second.
const SPARE_BACKOFF_EXTENSION: u32 = 9;

pub(super) const OTHER_CLUSTER_MESSAGE: &str = "the node belongs to another cluster";

pub(super) type OpenResult = Result<(InboundStream, AuthChannel), EndpointError>;

/// One kind of endpoint: listed, pinned or discovered. The kinds differ in how they dial, and in how they check that
/// the node belongs to the client's cluster.
pub(super) trait StreamOpener {
    /// Opens a stream that sends `operations`.
    fn open_stream(&self, operations: mpsc::Receiver<Operation>) -> impl Future<Output = OpenResult> + Send;
}

/// Why an endpoint no longer has a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Disconnect {
    /// A stream was open, and has broken or was closed.
    StreamEnded,
    CannotOpen,
}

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

    /// Provides an endpoint with a stream, and replaces that stream whenever a failed request takes it out of use.
    /// Returns once the endpoint has no stream. The caller decides whether and when to connect again.
    pub(super) async fn run_streams(&self, id: EndpointId, opener: &impl StreamOpener) -> Disconnect {
        let address = self.endpoints.read(|table| table.address(id));
        loop {
            let (new_stream, operations) = Stream::new(id, address.clone(), self.options.observer.clone());
            let dialed_at = self.options.clock.now();
            let stream = match Box::pin(opener.open_stream(operations)).await {
                Ok((inbound, channel)) => self.start_stream(new_stream, inbound, channel, dialed_at),
                Err(problem) => match self.fall_back_to_previous(&new_stream, problem) {
                    Some(previous) => previous,
                    None => return Disconnect::CannotOpen,
                },
            };
            if self.endpoints.read(|table| table.is_on_demand(id)) {
                self.close_once_idle(&stream).await;
            } else {
                self.wait_until_out_of_use(&stream).await;
            }
            if !self.endpoints.read(|table| table.is_reconnecting(id)) {
                return Disconnect::StreamEnded;
            }
        }
    }

    /// Makes a stream that was just opened the one that its endpoint uses.
    fn start_stream(
        &self,
        stream: Stream,
        inbound: InboundStream,
        channel: AuthChannel,
        dialed_at: Moment,
    ) -> Arc<Stream> {
        let stream = Arc::new(stream);
        let task = StreamTask::new(self.endpoints.clone(), stream.clone(), &self.options, dialed_at);
        self.endpoints.update(|table, _| table.record_connected(stream.clone(), Some(channel)));
        // A separate task, because a replaced stream still delivers its pending responses.
        self.spawner.spawn(task.run(inbound, self.stop_token.clone()));
        stream
    }

    /// Returns the stream that `unopened` should have replaced, if that is still open. Otherwise the endpoint is now
    /// disconnected.
    ///
    /// A node may refuse new connections while it still serves the old ones. One slow request must then not cost the
    /// client its only stream.
    fn fall_back_to_previous(&self, unopened: &Stream, problem: EndpointError) -> Option<Arc<Stream>> {
        tracing::debug!(endpoint = unopened.address, problem = problem.message, "cannot open a stream");
        let previous = self.endpoints.update(|table, _| table.restore_previous(unopened.endpoint));
        if previous.is_none() {
            self.endpoints.update(|table, now| table.record_disconnected(unopened.endpoint, problem, now));
        }
        previous
    }

    /// Waits until `stream` has ended, or must be replaced.
    async fn wait_until_out_of_use(&self, stream: &Stream) {
        self.endpoints.wait_until(|table| !table.contains(stream)).await;
    }

    /// Like [`Self::wait_until_out_of_use`], but closes the stream once it is idle and requests use another endpoint.
    async fn close_once_idle(&self, stream: &Stream) {
        while with_timeout(IDLE_CHECK_INTERVAL, self.wait_until_out_of_use(stream)).await.is_none() {
            if self.endpoints.read(|table| table.pool.current() != stream.endpoint) {
                stream.close_if_idle();
            }
        }
    }

    /// Keeps an endpoint from the options connected.
    pub(super) async fn maintain_stream(self: Arc<Self>, id: EndpointId) {
        let address = self.endpoints.read(|table| table.address(id));
        let endpoint = ListedEndpoint { connector: self.clone(), address };
        let mut backoff = Backoff::new();
        loop {
            if self.run_streams(id, &endpoint).await == Disconnect::StreamEnded {
                backoff.reset();
            }
            let delay = backoff.next_delay();
            let pause = async {
                sleep(delay).await;
                let is_needed = self.endpoints.wait_until(|table| !table.is_any_configured_up());
                with_timeout(delay * SPARE_BACKOFF_EXTENSION, is_needed).await;
            };
            self.endpoints.wait_to_reconnect(pause).await;
        }
    }
}

struct ListedEndpoint {
    connector: Arc<Connector>,
    address: String,
}

impl StreamOpener for ListedEndpoint {
    /// The cached IP address of a host name may be stale, and now belong to another cluster. The client therefore
    /// accepts a different cluster only after a fresh DNS lookup.
    async fn open_stream(&self, operations: mpsc::Receiver<Operation>) -> OpenResult {
        let Connector { endpoints, options, .. } = &*self.connector;
        let dialer = &options.dialer;
        let opened = transport::open_stream(dialer, &self.address, options.connect_timeout, operations).await?;
        if endpoints.check_or_set_cluster_id(opened.0.cluster_id.as_ref()) {
            return Ok(opened);
        }
        let looked_up = dialer.look_up(&self.address).await;
        looked_up.map_err(|why| EndpointError::unavailable(format!("{OTHER_CLUSTER_MESSAGE}; {why}")))?;
        endpoints.clear_cluster_id();
        Err(EndpointError::unavailable(OTHER_CLUSTER_MESSAGE))
    }
}
