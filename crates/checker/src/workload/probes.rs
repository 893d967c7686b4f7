//! One client per node that uses only that node, and a lock that is held throughout the run.
//!
//! The other clients move away from a node that fails, and spend most of their time in queues. A probe stays, and calls
//! at a steady, low rate. So it finds a node that serves stale data, and shows when each node did not serve. Its locks
//! have no waiters and no lock delay, which would justify almost any denial.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use futures_util::future::join_all;
use leasehold_client::{Acquired, Acquisition, Client, ClientOptions, Error, Wait};
use tokio::sync::OnceCell;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{SETTLE_TIMEOUT, WireRecorder};
use crate::history::Record;

/// The worker number of a node's probe is this plus the node's number. The holder of the held lock has this number.
const WORKER_BASE: u32 = 1_000;
/// Short, so that a probe keeps sending new requests to a node that does not respond.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const TTL: Duration = Duration::from_secs(3);
const HOLD_TIME: Duration = Duration::from_millis(60);
/// The pauses between a probe's visits to its own lock, to that of the next node's probe, and to the held lock.
const PAUSES: [Duration; 3] = [Duration::from_millis(60), Duration::from_millis(300), Duration::from_secs(1)];
const HELD_TTL: Duration = Duration::from_secs(60);
const HELD_RENEWAL_INTERVAL: Duration = Duration::from_secs(1);

/// The running probes of a cluster.
pub struct Probes {
    scope: String,
    probes: Vec<Arc<Probe>>,
    holder: (Client, Arc<WireRecorder>),
    held: Acquired,
    tasks: JoinSet<()>,
}

impl Probes {
    /// Acquires the held lock, and starts a probe for each endpoint of `base`, even if its node is down. `scope`
    /// precedes the names of their locks.
    pub async fn start(base: &ClientOptions, scope: &str) -> Result<Self> {
        let wire = Arc::new(WireRecorder::new(WORKER_BASE));
        let holder = Client::connect(ClientOptions { observer: Some(wire.clone()), ..base.clone() }).await?;
        let name = format!("{scope}held");
        let Acquisition::Acquired(held) = holder.lock(&name).own_lease().ttl(HELD_TTL).acquire_raw(Wait::Try).await?
        else {
            bail!("the lock {name:?} is in use");
        };
        let mut tasks = JoinSet::new();
        let (client, lease) = (holder.clone(), held.lease.clone());
        tasks.spawn(async move {
            loop {
                sleep(HELD_RENEWAL_INTERVAL).await;
                let _is_recorded = client.renew(&lease, None).await;
            }
        });
        let mut probes = Vec::new();
        for (node, endpoint) in (1..).zip(&base.endpoints) {
            let probe = Arc::new(Probe::new(base, node, endpoint));
            let next = node as usize % base.endpoints.len() + 1;
            let locks = [format!("{scope}probe-{node}"), format!("{scope}probe-{next}"), name.clone()];
            for (lock, pause) in locks.into_iter().zip(PAUSES) {
                let probe = Arc::clone(&probe);
                tasks.spawn(async move {
                    loop {
                        let _is_recorded = probe.visit(&lock).await;
                        sleep(pause).await;
                    }
                });
            }
            probes.push(probe);
        }
        Ok(Self { scope: scope.to_owned(), probes, holder: (holder, wire), held, tasks })
    }

    /// Returns the number of the node that this worker's calls went to, if it is a probe.
    #[must_use]
    pub fn node_of(worker: u32) -> Option<u64> {
        worker.checked_sub(WORKER_BASE).filter(|node| *node > 0).map(u64::from)
    }

    /// Returns the token of the lock that is held throughout.
    #[must_use]
    pub fn held_token(&self) -> u64 {
        self.held.token.0
    }

    /// Succeeds if the node grants a free lock now, and serves a read of the held lock.
    pub async fn try_node(&self, node: u64) -> Result<()> {
        let probe = &self.probes[usize::try_from(node)? - 1];
        if !probe.visit(&format!("{}final-{node}", self.scope)).await? {
            bail!("an earlier attempt still holds the lock");
        }
        probe.client().await?.get(&self.held.name).await?;
        Ok(())
    }

    /// Stops the probes, releases the held lock, and returns all their calls.
    pub async fn finish(mut self) -> Vec<Record> {
        self.tasks.shutdown().await;
        let (holder, wire) = &self.holder;
        let clients = || self.probes.iter().filter_map(|probe| probe.client.get()).chain([holder]);
        let release = tokio::time::timeout(CALL_TIMEOUT, holder.release(&self.held.name, self.held.token));
        let _is_recorded = tokio::join!(release, join_all(clients().map(|client| client.settle(SETTLE_TIMEOUT))));
        clients().for_each(Client::close);
        self.probes.iter().map(|probe| &probe.wire).chain([wire]).flat_map(|wire| wire.records()).collect()
    }
}

struct Probe {
    options: ClientOptions,
    wire: Arc<WireRecorder>,
    /// Set once the node has accepted a connection. From then on, the client reconnects by itself.
    client: OnceCell<Client>,
}

impl Probe {
    fn new(base: &ClientOptions, node: u32, endpoint: &str) -> Self {
        let wire = Arc::new(WireRecorder::new(WORKER_BASE + node));
        let options = ClientOptions {
            endpoints: vec![endpoint.to_owned()],
            owner: format!("probe-{node}"),
            call_timeout: CALL_TIMEOUT,
            observer: Some(wire.clone()),
            ..base.clone()
        };
        Self { options: options.without_discovery(), wire, client: OnceCell::new() }
    }

    async fn client(&self) -> Result<&Client, Error> {
        self.client.get_or_try_init(|| Client::connect(self.options.clone())).await
    }

    /// Reads a lock and tries to acquire it, at the same time, so that a node that serves only one of the two still
    /// gets both. Releases it after a moment, and returns whether it was granted.
    async fn visit(&self, lock: &str) -> Result<bool, Error> {
        let client = self.client().await?;
        let acquire = client.lock(lock).own_lease().ttl(TTL).acquire_raw(Wait::Try);
        let (_is_recorded, acquisition) = tokio::join!(client.get(lock), Box::pin(acquire));
        let Acquisition::Acquired(acquired) = acquisition? else { return Ok(false) };
        sleep(HOLD_TIME).await;
        client.release(lock, acquired.token).await?;
        Ok(true)
    }
}
