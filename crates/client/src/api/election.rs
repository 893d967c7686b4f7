//! Leader election: the holder of a lock is the leader, and other clients can read its token and value.

use std::fmt;
use std::time::Duration;

use leasehold_proto::v1;
use tokio_util::sync::CancellationToken;

use crate::api::builder::LockBuilder;
use crate::api::client::Client;
use crate::api::guard::{Guard, TryAcquire};
use crate::api::observe::Observe;
use crate::error::Error;
use crate::ids::{LeaseId, Token};
use crate::loss::Loss;
use crate::types::{Released, ValueSet};

/// The maximum number of attempts that `proclaim` makes. An attempt fails if another process with the same token has
/// changed the value concurrently.
const PROCLAIM_ATTEMPTS_MAX: u32 = 8;

/// An election; see [`Client::election`]. Candidates queue for the lock of the same name, so they become leader in
/// order of arrival. It is cheap to clone.
///
/// ```no_run
/// # async fn example(client: leasehold_client::Client) -> Result<(), leasehold_client::Error> {
/// let mut leadership = client.election("scheduler").campaign("10.0.0.7:9000").await?;
/// // … lead, and pass leadership.token() with every read and write …
/// leadership.proclaim("10.0.0.7:9001").await?;
/// leadership.resign().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Election {
    client: Client,
    name: String,
}

/// The leader of an election, as seen by other clients.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leader {
    /// The leader's fencing token. It is greater than that of every previous leader.
    pub token: Token,
    /// The leader's owner label.
    pub owner: String,
    /// The session that the leadership is attached to.
    pub lease: LeaseId,
    /// The leader's metadata.
    pub metadata: String,
    /// The value that the leader has published.
    pub value: Vec<u8>,
    /// How many times the leader has changed its value.
    pub version: u64,
}

impl Leader {
    /// Returns the exclusive holder of the lock, if any.
    pub(crate) fn from_lock(lock: v1::LockInfo) -> Option<Self> {
        let holder = lock.holders.into_iter().find(|holder| holder.mode() == v1::Mode::Exclusive)?;
        let v1::Holder { token, owner, lease, metadata, value, version, .. } = holder;
        Some(Self { token: Token(token), owner, lease: LeaseId(lease), metadata, value, version })
    }
}

impl Election {
    pub(crate) fn new(client: Client, name: String) -> Self {
        Self { client, name }
    }

    /// Returns the name of the election, which is also that of its lock.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Waits to become leader, behind earlier candidates. Dropping the future withdraws the candidacy.
    pub async fn campaign(&self, value: impl Into<Vec<u8>>) -> Result<Leadership, Error> {
        let value = value.into();
        Ok(Leadership::new(self.lock_builder(&value).acquire().await?, value))
    }

    /// Waits to become leader, with a timeout. Returns `None` if it times out.
    pub async fn campaign_timeout(
        &self,
        value: impl Into<Vec<u8>>,
        wait: Duration,
    ) -> Result<Option<Leadership>, Error> {
        let value = value.into();
        Ok(self.lock_builder(&value).acquire_timeout(wait).await?.map(|guard| Leadership::new(guard, value)))
    }

    /// Becomes leader if there is currently none.
    pub async fn try_campaign(&self, value: impl Into<Vec<u8>>) -> Result<TryAcquire<Leadership>, Error> {
        let value = value.into();
        Ok(self.lock_builder(&value).try_acquire().await?.map(|guard| Leadership::new(guard, value)))
    }

    fn lock_builder(&self, value: &[u8]) -> LockBuilder {
        self.client.lock(&self.name).value(value)
    }

    /// Returns the current leader, if any. The read is linearizable.
    pub async fn leader(&self) -> Result<Option<Leader>, Error> {
        Ok(Leader::from_lock(self.client.get(&self.name).await?))
    }

    /// Streams the leaders and their values, starting with the current one. The stream survives reconnects and
    /// failover, and never goes back to an older token or version. Rapid changes may be coalesced.
    pub fn observe(&self) -> Observe {
        Observe::without_vacancies(&self.client, &self.name)
    }

    /// Like [`observe`](Self::observe), but also yields `None` when there is no leader. The first item is therefore
    /// always the current state.
    pub fn watch_leader(&self) -> Observe<Option<Leader>> {
        Observe::with_vacancies(&self.client, &self.name)
    }
}

/// This process's leadership. It lasts until you resign, drop it or lose it.
#[must_use = "dropping this value gives up leadership"]
pub struct Leadership {
    guard: Guard,
    value: Vec<u8>,
    version: u64,
}

impl Leadership {
    fn new(guard: Guard, value: Vec<u8>) -> Self {
        Self { guard, value, version: 0 }
    }

    /// Returns the fencing token. Send it with every read and write that the leader makes.
    #[must_use]
    pub fn token(&self) -> Token {
        self.guard.token()
    }

    /// Returns the most recently published value.
    #[must_use]
    pub fn value(&self) -> &[u8] {
        &self.value
    }

    /// Returns how many times the value has changed.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns the guard of the election's lock.
    pub fn guard(&self) -> &Guard {
        &self.guard
    }

    /// Returns whether this process is still the leader, based on the client's clock and the cluster's reports.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.guard.is_held()
    }

    /// Returns why the leadership was lost, if it was.
    #[must_use]
    pub fn loss(&self) -> Option<Loss> {
        self.guard.loss()
    }

    /// Waits until the leadership is lost, and returns the reason.
    pub async fn lost(&self) -> Loss {
        self.guard.lost().await
    }

    /// Returns a token that is cancelled when the leadership is lost. Use it for work that only a leader does.
    #[must_use]
    pub fn cancellation_token(&self) -> CancellationToken {
        self.guard.cancellation_token()
    }

    /// Publishes a new value. Fails with [`Error::NotHeld`] if this process is no longer the leader.
    pub async fn proclaim(&mut self, value: impl Into<Vec<u8>>) -> Result<(), Error> {
        let value = value.into();
        for _ in 0..PROCLAIM_ATTEMPTS_MAX {
            match self.guard.set_value(self.version, value.clone()).await? {
                ValueSet::Set { version } => {
                    self.version = version;
                    self.value = value;
                    return Ok(());
                }
                // Most likely, this version was set by an earlier call whose future was dropped. This call's value is
                // newer, so retry.
                ValueSet::Conflict { version } => self.version = version,
                ValueSet::NotHeld { reason } => return Err(Error::NotHeld { reason }),
            }
        }
        Err(Error::server(format!("the value was changed by another client {PROCLAIM_ATTEMPTS_MAX} times in a row")))
    }

    /// Hands leadership to the next candidate. If you drop the future, this continues in the background.
    pub async fn resign(self) -> Result<Released, Error> {
        self.guard.release().await
    }
}

impl fmt::Debug for Leadership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Leadership").field("guard", &self.guard).field("version", &self.version).finish()
    }
}
