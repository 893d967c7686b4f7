//! One client per node that uses only that node, and a lock that is held throughout the run.
//!
//! The other clients move away from a node that fails, and spend most of their time in queues. A probe stays, and calls
//! at a steady, low rate. So it finds a node that serves stale data, and shows when each node did not serve. Its locks
//! have no waiters and no lock delay, which would justify almost any denial.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use futures_util::future::join_all;
use leasehold_client::{Acquired, Acquisition, Client, ClientOptions, Error, Wait};
use tokio::sync::OnceCell;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{SETTLE_TIMEOUT, WireRecorder, nearest_ttl};
use crate::history::{Mode, Record};

/// The worker number of a node's probe is this plus the node's number. The holder of the held lock has this number.
const WORKER_BASE: u32 = 1_000;
/// Short, so that a probe keeps sending new requests to a node that does not respond.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const TTL: Duration = Duration::from_secs(3);
const HOLD_TIME: Duration = Duration::from_millis(60);
/// The probes take one or two of these permits, so that some of them fit together and others do not.
const PERMITS: u32 = 3;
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
    /// precedes the names of their locks, and `ttls` are those that the cluster accepts.
    pub async fn start(base: &ClientOptions, scope: &str, ttls: &RangeInclusive<Duration>) -> Result<Self> {
        let wire = Arc::new(WireRecorder::new(WORKER_BASE));
        let holder = Client::connect(ClientOptions { observer: Some(wire.clone()), ..base.clone() }).await?;
        let name = format!("{scope}held");
        let lock = holder.lock(&name).own_lease().ttl(nearest_ttl(HELD_TTL, ttls));
        let Acquisition::Acquired(held) = lock.acquire_raw(Wait::Try).await? else {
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
            let probe = Arc::new(Probe::new(base, node, endpoint, nearest_ttl(TTL, ttls)));
            let next = node as usize % base.endpoints.len() + 1;
            // Each lock, its mode, and the pause between two visits in ms.
            let visits = [
                (format!("{scope}probe-{node}"), Mode::Exclusive, 60),
                (format!("{scope}probe-{next}"), Mode::Exclusive, 300),
                (format!("{scope}probe-shared"), Mode::Shared, 300),
                (format!("{scope}probe-pool"), Mode::Permits { permits: 1 + node % 2, limit: PERMITS }, 300),
                (name.clone(), Mode::Exclusive, 1_000),
            ];
            for (lock, mode, pause_ms) in visits {
                let probe = Arc::clone(&probe);
                tasks.spawn(async move {
                    loop {
                        let _is_recorded = probe.visit(&lock, mode).await;
                        sleep(Duration::from_millis(pause_ms)).await;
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
        if !probe.visit(&format!("{}final-{node}", self.scope), Mode::Exclusive).await? {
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
    ttl: Duration,
    wire: Arc<WireRecorder>,
    /// Set once the node has accepted a connection. From then on, the client reconnects by itself.
    client: OnceCell<Client>,
}

impl Probe {
    fn new(base: &ClientOptions, node: u32, endpoint: &str, ttl: Duration) -> Self {
        let wire = Arc::new(WireRecorder::new(WORKER_BASE + node));
        let options = ClientOptions {
            endpoints: vec![endpoint.to_owned()],
            owner: format!("probe-{node}"),
            call_timeout: CALL_TIMEOUT,
            observer: Some(wire.clone()),
            ..base.clone()
        };
        Self { options: options.without_discovery(), ttl, wire, client: OnceCell::new() }
    }

    async fn client(&self) -> Result<&Client, Error> {
        self.client.get_or_try_init(|| Client::connect(self.options.clone())).await
    }

    /// Reads a lock and tries to acquire it, at the same time, so that a node that serves only one of the two still
    /// gets both. Releases it after a moment, and returns whether it was granted.
    async fn visit(&self, lock: &str, mode: Mode) -> Result<bool, Error> {
        let client = self.client().await?;
        let request = client.lock(lock).own_lease().ttl(self.ttl);
        let acquire = async {
            match mode {
                Mode::Exclusive => request.acquire_raw(Wait::Try).await,
                Mode::Shared => request.shared().acquire_raw(Wait::Try).await,
                Mode::Permits { permits, limit } => request.permits(permits, limit).acquire_raw(Wait::Try).await,
            }
        };
        let (_is_recorded, acquisition) = tokio::join!(client.get(lock), Box::pin(acquire));
        let Acquisition::Acquired(acquired) = acquisition? else { return Ok(false) };
        sleep(HOLD_TIME).await;
        client.release(lock, acquired.token).await?;
        Ok(true)
    }
}
