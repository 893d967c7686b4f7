//! Orders concurrent `cluster can-stop --wait` commands, so that two nodes cannot each stop on the assumption that the
//! other keeps running.
//!
//! All commands hold the same lock in shared mode, each with its node as the owner, and the fencing tokens determine
//! the order. A successful command lets its grant expire, so that the grant also covers the time until the node has
//! stopped.

use std::time::Duration;

use leasehold_client::{Acquired, Acquisition, Client, ClientOptions, LockMode, LockSpec, Renewed, Wait};
use tokio::time::timeout;

const NAMESPACE: &str = "leasehold";
const LOCK_NAME: &str = "stopping";
const OWNER_PREFIX: &str = "node ";
/// How long a node counts as stopping after its command has exited.
pub(super) const TTL: Duration = Duration::from_secs(15);
/// The timeout for each operation on the queue, long enough to outlast an election.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(5);

/// The ids of the nodes that are about to stop.
#[derive(Debug, Default)]
pub(super) struct StoppingNodes {
    /// The nodes that were queued before this command.
    pub(super) queued_ahead: Vec<u64>,
    pub(super) all: Vec<u64>,
}

/// One command's entry in the queue.
pub(super) struct StopQueueEntry {
    options: ClientOptions,
    client: Option<Client>,
    grant: Option<Acquired>,
}

impl StopQueueEntry {
    pub(super) fn new(options: &ClientOptions) -> Self {
        let options = ClientOptions { namespace: NAMESPACE.to_owned(), ..options.clone() };
        Self { options, client: None, grant: None }
    }

    /// Enqueues `node` or renews its entry, then reads the queue.
    pub(super) async fn update(&mut self, node: u64) -> anyhow::Result<StoppingNodes> {
        timeout(UPDATE_TIMEOUT, Box::pin(self.renew_and_read(node))).await?
    }

    /// Removes the entry. If that fails, the entry expires.
    pub(super) async fn leave(&self) {
        if let (Some(client), Some(grant)) = (&self.client, &self.grant) {
            let _best_effort = timeout(UPDATE_TIMEOUT, Box::pin(client.release(LOCK_NAME, grant.token))).await;
        }
    }

    async fn renew_and_read(&mut self, node: u64) -> anyhow::Result<StoppingNodes> {
        let client = match &self.client {
            Some(client) => client,
            None => &*self.client.insert(Client::connect(self.options.clone()).await?),
        };
        let token = match &self.grant {
            Some(grant) if matches!(client.renew(&grant.lease, None).await?, Renewed::Alive { .. }) => grant.token,
            _ => {
                let request = client.raw([LockSpec { name: LOCK_NAME.to_owned(), mode: LockMode::Shared }]).ttl(TTL);
                let request = request.owner(format!("{OWNER_PREFIX}{node}"));
                let Acquisition::Acquired(grant) = request.run(Wait::Try).await? else {
                    anyhow::bail!("another client holds the lock {LOCK_NAME:?} in the namespace {NAMESPACE:?}");
                };
                self.grant.insert(grant).token
            }
        };
        let mut stopping = StoppingNodes::default();
        for holder in client.get(LOCK_NAME).await?.holders {
            let id = holder.owner.strip_prefix(OWNER_PREFIX).and_then(|id| id.parse::<u64>().ok());
            stopping.all.extend(id);
            stopping.queued_ahead.extend(id.filter(|_| holder.token < token.0));
        }
        Ok(stopping)
    }
}
