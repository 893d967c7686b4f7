//! Connections to the individual IP addresses of a configured host name.
//!
//! A connection by name goes to the first address that accepts it, and a hung node still accepts connections. When that
//! connection fails or leads to a follower, the client therefore opens a separate stream to each address, and ranks
//! them by their responses. Unused streams are closed again.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, join_all};
use leasehold_platform::names::{Resolve, ResolveError};
use leasehold_platform::net::{Dialer, host_of};
use tokio_util::sync::CancellationToken;

use crate::options::ClientOptions;
use crate::runtime::{Spawner, sleep, with_timeout};
use crate::wire::backoff::Backoff;
use crate::wire::endpoints::{Endpoints, LiveStream};
use crate::wire::stream::Stream;
use crate::wire::{stream_task, transport};

/// How long the first connection to a name may take before its other addresses are tried.
const FIRST_CONNECT_TIMEOUT: Duration = Duration::from_millis(250);
/// If a lookup takes longer than this, the cached addresses are used.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(250);
/// How often to check whether a stream is still used.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Returns whether the host of `HOST:PORT` is not an IP address.
pub(crate) fn is_host_name(address: &str) -> bool {
    host_of(address).parse::<IpAddr>().is_err()
}

#[derive(Clone)]
pub(crate) struct PinnedIpConnector {
    endpoints: Arc<Endpoints>,
    options: ClientOptions,
    spawner: Spawner,
    stop_token: CancellationToken,
}

impl PinnedIpConnector {
    pub(crate) fn new(
        endpoints: Arc<Endpoints>,
        options: ClientOptions,
        spawner: Spawner,
        stop_token: CancellationToken,
    ) -> Self {
        Self { endpoints, options, spawner, stop_token }
    }

    /// Connects to all addresses whenever no configured endpoint is available, until the client stops.
    pub(crate) async fn connect_on_failure(self) {
        let connecting = async {
            with_timeout(FIRST_CONNECT_TIMEOUT, self.endpoints.wait_until(Endpoints::has_tried_all_configured)).await;
            let mut backoff = Backoff::new();
            loop {
                if self.endpoints.is_any_configured_up() {
                    backoff.reset();
                    self.endpoints.wait_until(|endpoints| !endpoints.is_any_configured_up()).await;
                }
                // No lookup is needed here, because reconnecting by name already refreshes the addresses.
                self.connect();
                sleep(backoff.next_delay()).await;
            }
        };
        let _stopped = self.stop_token.run_until_cancelled(connecting).await;
    }

    /// Resolves the names again, and connects to all their addresses.
    pub(crate) async fn refresh_and_connect(&self) {
        let lookups = self.options.endpoints.iter().map(|address| self.options.dialer.look_up(address));
        with_timeout(LOOKUP_TIMEOUT, join_all(lookups)).await;
        self.connect();
    }

    /// For each name with several addresses, connects to those that have no connection yet.
    fn connect(&self) {
        let known = self.options.dialer.hosts().known();
        for address in &self.options.endpoints {
            let ips = known.get(&host_of(address).to_ascii_lowercase()).filter(|ips| ips.len() > 1);
            for ip in ips.into_iter().flatten() {
                if let Some(dialer) = self.options.dialer.with_resolver(Arc::new(FixedResolver(*ip)))
                    && let Some(index) = self.endpoints.reserve_ip_slot(address, *ip)
                {
                    let connector = self.clone();
                    self.spawner.spawn(async move {
                        let _stopped =
                            connector.stop_token.run_until_cancelled(connector.run_stream(index, dialer)).await;
                        connector.endpoints.free_slot(index);
                    });
                }
            }
        }
    }

    /// Makes a stream available in slot `index` until it fails or is no longer used.
    async fn run_stream(&self, index: usize, dialer: Dialer) {
        let Self { endpoints, options, stop_token, .. } = self;
        let address = endpoints.address(index);
        let (stream, operations) = Stream::new(index, options.observer.clone());
        let (inbound, channel) = match transport::open_stream(&dialer, &address, options.connect_timeout, operations)
            .await
        {
            Ok(opened) if endpoints.check_or_set_cluster_id(opened.0.cluster_id.as_ref()) => opened,
            Ok(_) => return tracing::debug!(address, "an IP address of the name belongs to another cluster"),
            Err(problem) => return tracing::debug!(address, problem, "cannot connect to an IP address of the name"),
        };
        let stream = Arc::new(stream);
        // The response reports whether this node is the leader.
        stream.ping(&options.namespace);
        let live = LiveStream { stream: stream.clone(), channel: Some(channel) };
        tokio::select! {
            () = stream_task::run_stream(endpoints, live, inbound, options, stop_token) => {}
            () = self.close_when_idle(&stream) => {}
        }
    }

    /// Closes the stream once it is idle and not the active endpoint. Never returns: closing the stream ends
    /// `stream_task::run_stream` instead.
    async fn close_when_idle(&self, stream: &Stream) {
        loop {
            sleep(IDLE_CHECK_INTERVAL).await;
            if self.endpoints.active_endpoint() != Some(stream.endpoint) {
                stream.close_if_idle();
            }
        }
    }
}

/// Resolves every name to one address.
struct FixedResolver(IpAddr);

impl Resolve for FixedResolver {
    fn resolve(&self, _: String) -> BoxFuture<'static, Result<Vec<IpAddr>, ResolveError>> {
        std::future::ready(Ok(vec![self.0])).boxed()
    }
}
