//! The connections of one client: a pool, as others have it.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use leasehold_client::ClientOptions;
use leasehold_platform::net::{Dialer, NamedChannel};
use leasehold_proto::v1::lock_service_client::LockServiceClient;
use tokio::time::timeout;
use tonic::transport::Endpoint;

const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(3);

/// One connection to each node, which all tasks share, and others that are used once.
pub(crate) struct Connections {
    dialer: Dialer,
    endpoints: Vec<String>,
    patience: Duration,
    shared: Mutex<BTreeMap<usize, NamedChannel>>,
}

impl Connections {
    pub(crate) fn new(through: &ClientOptions) -> Self {
        Self {
            dialer: through.dialer.clone(),
            endpoints: through.endpoints.clone(),
            patience: through.connect_timeout,
            shared: Mutex::default(),
        }
    }

    /// How many nodes it knows.
    pub(crate) fn nodes(&self) -> usize {
        self.endpoints.len()
    }

    /// The stub of a node, on the shared connection or on one that ends with it. None: the node is not reached.
    pub(crate) async fn to(&self, node: usize, alone: bool) -> Option<LockServiceClient<NamedChannel>> {
        self.channel(node, alone).await.map(LockServiceClient::new)
    }

    /// The same for any service.
    pub(crate) async fn channel(&self, node: usize, alone: bool) -> Option<NamedChannel> {
        let known = || self.shared.lock().unwrap_or_else(PoisonError::into_inner).get(&node).cloned();
        let channel = match known().filter(|_| !alone) {
            Some(channel) => channel,
            None => self.dial(node).await?,
        };
        if !alone {
            self.shared.lock().unwrap_or_else(PoisonError::into_inner).insert(node, channel.clone());
        }
        Some(channel)
    }

    /// A connection that gave no answer may be dead, and one that was denied has a token that has ended: the next call
    /// has a new one.
    pub(crate) fn forget(&self, node: usize) {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner).remove(&node);
    }

    async fn dial(&self, node: usize) -> Option<NamedChannel> {
        let bearer = self.dialer.bearer(&self.endpoints[node]).ok()?;
        let endpoint = Endpoint::from_shared(format!("http://{}", self.endpoints[node])).ok()?;
        let endpoint = endpoint
            .connect_timeout(self.patience)
            .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
            .keep_alive_while_idle(true);
        let channel = timeout(self.patience, self.dialer.connect(&endpoint)).await.ok()?.ok()?;
        Some(NamedChannel::new(channel, bearer))
    }
}
