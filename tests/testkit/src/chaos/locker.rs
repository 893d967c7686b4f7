//! A target-independent interface for lock clients.

use std::pin::pin;
use std::time::Duration;

use anyhow::{Error, Result, bail};
use leasehold_bench::etcd::EtcdClient;
use leasehold_client::{Acquired, Acquisition, Client, ClientOptions, Renewed, Wait};
use leasehold_platform::net::Dialer;
use tokio::time::timeout;

use crate::cluster::CLUSTER_TIMEOUT;

/// Timeout for one attempt of a short call. The Leasehold client waits equally long before retrying on another node.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// TTL of preloaded locks, which are never renewed.
const PRELOAD_TTL: Duration = Duration::from_secs(3600);
/// etcd's error message for an expired or revoked lease.
const LEASE_NOT_FOUND: &str = "lease not found";

/// A client that acquires each lock under a separate lease.
pub trait Locker: Sized + Send + 'static {
    /// A handle to a granted lock.
    type Hold: Send + Sync + 'static;

    /// Connects to the nodes at `endpoints`. `number` identifies the client.
    fn connect(endpoints: &[String], dialer: &Dialer, number: usize) -> impl Future<Output = Result<Self>> + Send;

    /// Acquires a lock, waiting up to `wait`. Returns `None` if the wait ends without a grant. If the target starts the
    /// lease before the wait, `keep_lease_alive` controls whether it is renewed while waiting.
    fn lock(
        &mut self,
        name: &str,
        ttl: Duration,
        wait: Duration,
        keep_lease_alive: bool,
    ) -> impl Future<Output = Result<Option<Self::Hold>>> + Send;

    /// Acquires up to 64 locks under one lease that outlasts any measurement, and never releases them.
    fn preload(&mut self, names: Vec<String>) -> impl Future<Output = Result<()>> + Send;

    /// Renews the lock's lease. Returns `false` if the lease has ended.
    fn renew(&mut self, hold: &Self::Hold) -> impl Future<Output = Result<bool>> + Send;

    fn unlock(&mut self, hold: Self::Hold) -> impl Future<Output = Result<()>> + Send;

    /// Returns the lock's fencing token.
    fn token(hold: &Self::Hold) -> u64;
}

#[derive(Debug)]
pub struct LeaseholdLocker {
    client: Client,
}

impl Locker for LeaseholdLocker {
    type Hold = Acquired;

    async fn connect(endpoints: &[String], dialer: &Dialer, number: usize) -> Result<Self> {
        let mut options = ClientOptions::new(endpoints);
        options.owner = format!("worker-{number}");
        options.dialer = dialer.clone();
        Ok(Self { client: Client::connect(options).await? })
    }

    async fn lock(&mut self, name: &str, ttl: Duration, wait: Duration, _: bool) -> Result<Option<Acquired>> {
        let lock = self.client.lock(name).own_lease().ttl(ttl);
        match lock.acquire_raw(Wait::For(wait)).await? {
            Acquisition::Acquired(acquired) => Ok(Some(acquired)),
            Acquisition::TimedOut | Acquisition::Held(_) => Ok(None),
            Acquisition::Deadlock(cycle) => bail!("{cycle}"),
        }
    }

    async fn preload(&mut self, names: Vec<String>) -> Result<()> {
        match self.client.raw(names).ttl(PRELOAD_TTL).run(Wait::Try).await? {
            Acquisition::Acquired(_) => Ok(()),
            denied => bail!("free locks are not granted: {denied:?}"),
        }
    }

    async fn renew(&mut self, hold: &Acquired) -> Result<bool> {
        Ok(matches!(self.client.renew(&hold.lease, None).await?, Renewed::Alive { .. }))
    }

    async fn unlock(&mut self, hold: Acquired) -> Result<()> {
        self.client.release(&hold.name, hold.token).await?;
        Ok(())
    }

    fn token(hold: &Acquired) -> u64 {
        hold.token.0
    }
}

/// An etcd client that uses one node at a time and switches to the next after a failure.
#[derive(Debug)]
pub struct EtcdLocker {
    clients: Vec<EtcdClient>,
    current_index: usize,
}

/// An etcd lock with its own lease.
#[derive(Debug)]
pub struct EtcdHold {
    lease: i64,
    key: Vec<u8>,
    revision: u64,
}

impl EtcdLocker {
    /// Retries a short, idempotent call on successive nodes until one responds or `time_limit` expires.
    async fn call_with_retry<T, F>(&mut self, time_limit: Duration, call: impl Fn(EtcdClient) -> F) -> Result<T>
    where
        F: Future<Output = Result<T, String>>,
    {
        let attempts = async {
            loop {
                match timeout(ATTEMPT_TIMEOUT, call(self.clients[self.current_index].clone())).await {
                    Ok(Ok(response)) => return Ok(response),
                    Ok(Err(error)) if error.contains(LEASE_NOT_FOUND) => return Err(Error::msg(error)),
                    Ok(Err(_)) => tokio::time::sleep(RETRY_DELAY).await,
                    Err(_) => {}
                }
                self.current_index = (self.current_index + 1) % self.clients.len();
            }
        };
        timeout(time_limit, attempts).await.unwrap_or_else(|_| bail!("no node answered in time"))
    }
}

impl Locker for EtcdLocker {
    type Hold = EtcdHold;

    async fn connect(endpoints: &[String], _: &Dialer, number: usize) -> Result<Self> {
        let clients = endpoints.iter().map(|address| EtcdClient::connect_lazy(address));
        let clients = clients.collect::<Result<Vec<_>, _>>().map_err(Error::msg)?;
        let current_index = number % clients.len().max(1);
        Ok(Self { clients, current_index })
    }

    async fn lock(&mut self, name: &str, ttl: Duration, wait: Duration, keep_alive: bool) -> Result<Option<EtcdHold>> {
        // etcd TTLs are in whole seconds.
        let ttl_s = i64::try_from(ttl.as_secs())?;
        let lease = self.call_with_retry(wait, |mut etcd| async move { etcd.lease_grant(ttl_s).await }).await?;
        let mut etcd = self.clients[self.current_index].clone();
        let mut locking = pin!(timeout(wait, etcd.lock(name, lease)));
        let locked = loop {
            tokio::select! {
                locked = &mut locking => break locked,
                () = tokio::time::sleep(ttl / 3), if keep_alive => {
                    // Sessions in etcd's client library also renew while waiting. The result is ignored: an expired
                    // lease is detected when the lock is granted.
                    let renew = |mut etcd: EtcdClient| async move { etcd.lease_keep_alive(lease).await };
                    let _alive = self.call_with_retry(ttl / 3, renew).await;
                }
            }
        };
        if let Ok(Ok(locked)) = locked {
            let revision = locked.header.map_or(0, |header| header.revision.unsigned_abs());
            return Ok(Some(EtcdHold { lease, key: locked.key, revision }));
        }
        self.current_index = (self.current_index + 1) % self.clients.len();
        // Revoking the lease also cancels the wait.
        let _revoked = self.call_with_retry(wait, |mut etcd| async move { etcd.lease_revoke(lease).await }).await;
        Ok(None)
    }

    async fn preload(&mut self, names: Vec<String>) -> Result<()> {
        let ttl_s = i64::try_from(PRELOAD_TTL.as_secs())?;
        let lease =
            self.call_with_retry(CLUSTER_TIMEOUT, |mut etcd| async move { etcd.lease_grant(ttl_s).await }).await?;
        let put = |mut etcd: EtcdClient| {
            let names = &names;
            async move { etcd.put_all(names, lease).await }
        };
        self.call_with_retry(CLUSTER_TIMEOUT, put).await
    }

    async fn renew(&mut self, hold: &EtcdHold) -> Result<bool> {
        let lease = hold.lease;
        let renewed =
            self.call_with_retry(CLUSTER_TIMEOUT, |mut etcd| async move { etcd.lease_keep_alive(lease).await }).await;
        if renewed.as_ref().is_err_and(is_lease_not_found) { Ok(false) } else { renewed }
    }

    async fn unlock(&mut self, hold: EtcdHold) -> Result<()> {
        let EtcdHold { lease, key, .. } = hold;
        self.call_with_retry(CLUSTER_TIMEOUT, |mut etcd| {
            let key = key.clone();
            async move { etcd.unlock(key).await }
        })
        .await?;
        // Sessions in etcd's client library also revoke their lease when closed.
        let revoked =
            self.call_with_retry(CLUSTER_TIMEOUT, |mut etcd| async move { etcd.lease_revoke(lease).await }).await;
        if revoked.as_ref().is_err_and(is_lease_not_found) { Ok(()) } else { revoked }
    }

    fn token(hold: &EtcdHold) -> u64 {
        hold.revision
    }
}

fn is_lease_not_found(error: &Error) -> bool {
    error.to_string().contains(LEASE_NOT_FOUND)
}
