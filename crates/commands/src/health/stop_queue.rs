//! Orders concurrent `cluster can-stop --wait` commands, so that two nodes cannot each stop on the assumption that the
//! other keeps running.
//!
//! All commands hold the same lock in shared mode, and the fencing tokens determine the order. A command approves a stop
//! only while its entry is a claim, and every later command counts that claim whatever becomes of the node. A
//! successful command lets its claim expire, so that it also covers the time until the node has stopped.

use std::time::Duration;

use leasehold_client::{Acquired, Acquisition, Client, ClientOptions, Error, LockMode, LockSpec, Renewed, Wait};
use leasehold_proto::stop_queue::{EntryKind, LOCK_NAME, NAMESPACE, owner, parse_owner};
use tokio::time::timeout;

/// How long a node counts as stopping after its command has exited.
pub const RESERVATION_TTL: Duration = Duration::from_secs(15);
/// Long enough to outlast an election.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Long enough for disks that take seconds per write.
const WRITE_TIMEOUT: Duration = Duration::from_secs(12);

/// The ids of the nodes that are about to stop.
#[derive(Debug, Default)]
pub(super) struct StoppingNodes {
    /// The entries that are older than this command's.
    pub(super) ahead: Vec<(u64, EntryKind)>,
    pub(super) all: Vec<u64>,
}

#[derive(Debug)]
pub(super) enum QueueError {
    /// The cluster does not let this client use the queue, for example because of its role or a limit.
    Rejected(String),
    Unavailable(String),
}

impl From<Error> for QueueError {
    fn from(error: Error) -> Self {
        match error {
            Error::Refused { .. } | Error::InvalidArgument { .. } => Self::Rejected(error.to_string()),
            _ => Self::Unavailable(error.to_string()),
        }
    }
}

/// One command's access to the queue.
pub(super) struct StopQueue {
    options: ClientOptions,
    client: Option<Client>,
    /// This command's entry, and whether it is a claim.
    entry: Option<(Acquired, bool)>,
}

impl StopQueue {
    pub(super) fn new(options: &ClientOptions) -> Self {
        let options = ClientOptions { namespace: NAMESPACE.to_owned(), ..options.clone() };
        Self { options, client: None, entry: None }
    }

    /// Reaches the queue through these nodes from now on.
    pub(super) fn use_endpoints(&mut self, endpoints: Vec<String>) {
        if !endpoints.is_empty() && endpoints != self.options.endpoints {
            (self.options.endpoints, self.client) = (endpoints, None);
        }
    }

    /// Renews this command's entry. If it has none of this kind, it takes the last position.
    pub(super) async fn enter(&mut self, node: u64, is_claim: bool) -> Result<(), QueueError> {
        with_timeout(WRITE_TIMEOUT, async {
            let client = self.connect().await?;
            if self.entry.as_ref().is_some_and(|(_, was_claim)| *was_claim == is_claim) && self.renew().await? {
                return Ok(());
            }
            self.leave().await;
            let request = client.raw([LockSpec { name: LOCK_NAME.to_owned(), mode: LockMode::Shared }]);
            let acquisition = request.ttl(RESERVATION_TTL).owner(owner(node, is_claim)).run(Wait::Try).await?;
            let Acquisition::Acquired(grant) = acquisition else {
                let reason = format!("another client holds the lock {LOCK_NAME:?} in the namespace {NAMESPACE:?}");
                return Err(QueueError::Rejected(reason));
            };
            self.entry = Some((grant, is_claim));
            Ok(())
        })
        .await
    }

    /// Returns false if this command's entry has expired.
    pub(super) async fn renew(&mut self) -> Result<bool, QueueError> {
        let Some(lease) = self.entry.as_ref().map(|(grant, _)| grant.lease.clone()) else { return Ok(true) };
        with_timeout(WRITE_TIMEOUT, async {
            Ok(matches!(self.connect().await?.renew(&lease, None).await?, Renewed::Alive { .. }))
        })
        .await
    }

    pub(super) async fn read(&mut self) -> Result<StoppingNodes, QueueError> {
        let holders =
            with_timeout(READ_TIMEOUT, async { Ok(self.connect().await?.get(LOCK_NAME).await?.holders) }).await?;
        let own_token = self.entry.as_ref().map_or(u64::MAX, |(grant, _)| grant.token.0);
        let ahead = holders.iter().filter(|holder| holder.token < own_token);
        Ok(StoppingNodes {
            ahead: ahead.filter_map(|holder| parse_owner(&holder.owner)).collect(),
            all: holders.iter().filter_map(|holder| parse_owner(&holder.owner)).map(|(node, _)| node).collect(),
        })
    }

    /// Removes this command's entry. If that fails, the entry expires.
    pub(super) async fn leave(&mut self) {
        if let Some((grant, _)) = self.entry.take() {
            let _best_effort =
                with_timeout(WRITE_TIMEOUT, async { Ok(self.connect().await?.release(LOCK_NAME, grant.token).await?) })
                    .await;
        }
    }

    async fn connect(&mut self) -> Result<Client, Error> {
        match &self.client {
            Some(client) => Ok(client.clone()),
            None => Ok(self.client.insert(Client::connect(self.options.clone()).await?).clone()),
        }
    }
}

fn with_timeout<T>(
    limit: Duration,
    operation: impl Future<Output = Result<T, QueueError>>,
) -> impl Future<Output = Result<T, QueueError>> {
    let operation = timeout(limit, Box::pin(operation));
    async { operation.await.unwrap_or_else(|_| Err(QueueError::Unavailable("the request timed out".to_owned()))) }
}
