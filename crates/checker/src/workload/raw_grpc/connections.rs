//! A per-client connection pool, like those of third-party clients.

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

/// Keeps one shared connection per node, and opens dedicated connections on demand.
pub struct ConnectionPool {
    dialer: Dialer,
    endpoints: Vec<String>,
    connect_timeout: Duration,
    shared_channels: Mutex<BTreeMap<usize, AuthChannel>>,
}

impl ConnectionPool {
    pub fn new(options: &ClientOptions) -> Self {
        Self {
            dialer: options.dialer.clone(),
            endpoints: options.endpoints.clone(),
            connect_timeout: options.connect_timeout,
            shared_channels: Mutex::default(),
        }
    }

    pub fn node_count(&self) -> usize {
        self.endpoints.len()
    }

    /// Returns a stub for a node, on the shared connection or on a dedicated one that closes with the stub. Returns
    /// `None` if the node is unreachable.
    pub async fn lock_service_client(&self, node: usize, dedicated: bool) -> Option<LockServiceClient<AuthChannel>> {
        self.channel(node, dedicated).await.map(LockServiceClient::new)
    }

    /// Like `lock_service_client`, but returns a channel for any service.
    pub async fn channel(&self, node: usize, dedicated: bool) -> Option<AuthChannel> {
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

    /// Discards the shared connection to a node, so that the next call reconnects. A connection that got no response
    /// may be dead, and one that failed authentication has a revoked token.
    pub fn evict(&self, node: usize) {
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
