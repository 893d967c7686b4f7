//! The connections of one client: a pool, as others have it.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use leasehold_client::ClientOptions;
use leasehold_platform::net::{AuthChannel, Dialer};
use leasehold_proto::v1::lock_service_client::LockServiceClient;
use tokio::time::timeout;
use tonic::transport::Endpoint;

const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(3);

/// One connection to each node, which all tasks share, and others that are used once.
pub(crate) struct ConnectionPool {
    dialer: Dialer,
    endpoints: Vec<String>,
    connect_timeout: Duration,
    shared_channels: Mutex<BTreeMap<usize, AuthChannel>>,
}

impl ConnectionPool {
    pub(crate) fn new(options: &ClientOptions) -> Self {
        Self {
            dialer: options.dialer.clone(),
            endpoints: options.endpoints.clone(),
            connect_timeout: options.connect_timeout,
            shared_channels: Mutex::default(),
        }
    }

    /// How many nodes it knows.
    pub(crate) fn node_count(&self) -> usize {
        self.endpoints.len()
    }

    /// The stub of a node, on the shared connection or on one that ends with it. None: the node is not reached.
    pub(crate) async fn lock_client(&self, node: usize, dedicated: bool) -> Option<LockServiceClient<AuthChannel>> {
        self.channel(node, dedicated).await.map(LockServiceClient::new)
    }

    /// The same for any service.
    pub(crate) async fn channel(&self, node: usize, dedicated: bool) -> Option<AuthChannel> {
        let cached = || self.shared_channels.lock().unwrap_or_else(PoisonError::into_inner).get(&node).cloned();
        let channel = match cached().filter(|_| !dedicated) {
            Some(channel) => channel,
            None => self.dial(node).await?,
        };
        if !dedicated {
            self.shared_channels.lock().unwrap_or_else(PoisonError::into_inner).insert(node, channel.clone());
        }
        Some(channel)
    }

    /// A connection that gave no answer may be dead, and one that was denied has a token that has ended: the next call
    /// has a new one.
    pub(crate) fn evict(&self, node: usize) {
        self.shared_channels.lock().unwrap_or_else(PoisonError::into_inner).remove(&node);
    }

    async fn dial(&self, node: usize) -> Option<AuthChannel> {
        let bearer = self.dialer.bearer(&self.endpoints[node]).ok()?;
        let endpoint = Endpoint::from_shared(format!("http://{}", self.endpoints[node])).ok()?;
        let endpoint = endpoint
            .connect_timeout(self.connect_timeout)
            .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
            .keep_alive_while_idle(true);
        let channel = timeout(self.connect_timeout, self.dialer.connect(&endpoint)).await.ok()?.ok()?;
        Some(AuthChannel::new(channel, bearer))
    }
}
