//! Connections to the individual IP addresses of a configured host name.
//!
//! A connection by name goes to the first address that accepts it, and a hung node still accepts connections. When that
//! connection fails or leads to a follower, the client therefore opens a separate stream to each address, and adds
//! them to the pool. Unused streams are closed again.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, join_all};
use leasehold_platform::names::{Resolve, ResolveError};
use leasehold_platform::net::{Dialer, host_of};
use leasehold_proto::v1::Operation;
use tokio::sync::mpsc;

use crate::connection::backoff::Backoff;
use crate::connection::connector::{Connector, OTHER_CLUSTER_MESSAGE, OpenResult, StreamOpener};
use crate::connection::endpoint_error::EndpointError;
use crate::connection::endpoint_table::{EndpointId, EndpointTable};
use crate::connection::transport;
use crate::runtime::{sleep, with_timeout};

/// How long the first connection to a name may take before its other addresses are tried.
const FIRST_CONNECT_TIMEOUT: Duration = Duration::from_millis(250);
/// If a lookup takes longer than this, the cached addresses are used.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(250);

/// Returns whether the host of `HOST:PORT` is not an IP address.
pub(crate) fn is_host_name(address: &str) -> bool {
    host_of(address).parse::<IpAddr>().is_err()
}

/// Connects to all addresses whenever no configured endpoint is available.
pub(super) async fn connect_on_failure(connector: Arc<Connector>) {
    let endpoints = &connector.endpoints;
    with_timeout(FIRST_CONNECT_TIMEOUT, endpoints.wait_until(EndpointTable::has_tried_all_listed)).await;
    let mut backoff = Backoff::new();
    loop {
        if endpoints.read(EndpointTable::is_any_configured_up) {
            backoff.reset();
            endpoints.wait_until(|table| !table.is_any_configured_up()).await;
        }
        // No lookup is needed here, because reconnecting by name already refreshes the addresses.
        connect(&connector);
        sleep(backoff.next_delay()).await;
    }
}

/// Resolves the names again, and connects to all their addresses.
pub(super) async fn refresh_and_connect(connector: &Arc<Connector>) {
    let options = &connector.options;
    let lookups = options.endpoints.iter().map(|address| options.dialer.look_up(address));
    with_timeout(LOOKUP_TIMEOUT, join_all(lookups)).await;
    connect(connector);
}

/// For each name with several addresses, connects to those that have no connection yet.
fn connect(connector: &Arc<Connector>) {
    let Connector { endpoints, options, .. } = &**connector;
    let known = options.dialer.hosts().known();
    for address in &options.endpoints {
        let ips = known.get(&host_of(address).to_ascii_lowercase()).filter(|ips| ips.len() > 1);
        for ip in ips.into_iter().flatten() {
            if let Some(dialer) = options.dialer.with_resolver(Arc::new(FixedResolver(*ip)))
                && let Some(id) = endpoints.update(|table, _| table.add_pinned(address, *ip))
            {
                connector
                    .spawn(PinnedEndpoint { connector: connector.clone(), address: address.clone(), dialer }.run(id));
            }
        }
    }
}

struct PinnedEndpoint {
    connector: Arc<Connector>,
    address: String,
    dialer: Dialer,
}

impl PinnedEndpoint {
    /// Keeps the endpoint in the pool until its stream fails or is no longer used.
    async fn run(self, id: EndpointId) {
        self.connector.run_streams(id, &self).await;
        self.connector.endpoints.update(|table, _| table.remove(id));
    }
}

impl StreamOpener for PinnedEndpoint {
    async fn open_stream(&self, operations: mpsc::Receiver<Operation>) -> OpenResult {
        let Connector { endpoints, options, .. } = &*self.connector;
        let opened = transport::open_stream(&self.dialer, &self.address, options.connect_timeout, operations).await?;
        let is_same_cluster = endpoints.check_or_set_cluster_id(opened.0.cluster_id.as_ref());
        if is_same_cluster { Ok(opened) } else { Err(EndpointError::unavailable(OTHER_CLUSTER_MESSAGE)) }
    }
}

/// Resolves every name to one address.
struct FixedResolver(IpAddr);

impl Resolve for FixedResolver {
    fn resolve(&self, _: String) -> BoxFuture<'static, Result<Vec<IpAddr>, ResolveError>> {
        std::future::ready(Ok(vec![self.0])).boxed()
    }
}
