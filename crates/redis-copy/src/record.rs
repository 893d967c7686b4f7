//! The cluster's record of which side owns the locks (M130).

use std::collections::BTreeSet;

use bytes::Bytes;
use leasehold_client::{ClientOptions, OwningSide, RedisMove, SetRedisMoveRequest};
use leasehold_command_connection::connectivity::diagnose_error;
use leasehold_command_io::exit::Failure;
use leasehold_platform::random;
use rand::RngExt;
use serde::{Deserialize, Serialize};

use super::snapshot::Snapshot;
use super::{Side, rejected};

pub(super) const RESTORED_ADVICE: &str = "the cluster was restored, so the owner of the locks is unknown: run `leasehold \
                                          redis open --force` if it is the cluster, or `leasehold redis prepare --to cluster` if \
                                          it is Redis";
pub(super) const FINISHED_ADVICE: &str = "the move to the cluster is finished: to move the locks to a Redis, start with `leasehold redis prepare --to \
     redis`. If a restore has undone such a move, and Redis is open, use `prepare --to cluster --force`";
const DETAILS_BYTES_MAX: usize = 4_096;
const COUNTER_BYTES_MAX: usize = 2_048;

#[derive(Debug, Clone, Default)]
pub(super) struct Record {
    /// 0 if the cluster has no record yet.
    pub(super) version: u32,
    /// The Redis user on the nodes, or empty for the whole namespace.
    pub(super) user: String,
    /// `None` without a record, and after a restore.
    pub(super) owner: Option<Side>,
    pub(super) is_closed: bool,
    pub(super) details: Details,
}

/// Stored in the cluster, so fields can only be added.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Details {
    /// Set by `prepare`. From then on, a proxy may lead to any side that is open.
    pub(super) redis: Option<PreparedRedis>,
    /// The patterns of earlier commands, oldest first.
    pub(super) patterns: Vec<String>,
    /// Some counters of the last move. They show that a list is incomplete, even if Redis has lost its data since.
    pub(super) counters: Vec<String>,
    /// See [`super::redis_group::SafeModules`].
    pub(super) modules: BTreeSet<String>,
    /// The cluster lists a finished record like any other. An older command drops this field as it ends that state.
    pub(super) is_finished: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PreparedRedis {
    /// Identifies this record on Redis. Unlike the id of the cluster, it survives a restore.
    pub(super) id: u32,
    /// The addresses of the primary and its replicas.
    pub(super) servers: BTreeSet<String>,
    pub(super) database: u32,
    pub(super) lock_user: Option<String>,
}

impl PreparedRedis {
    /// After a failover, the primary is one of the former replicas.
    pub(super) fn is_same_as(&self, other: &Self) -> bool {
        !self.servers.is_disjoint(&other.servers)
            && (self.database, &self.lock_user) == (other.database, &other.lock_user)
    }
}

impl std::fmt::Display for PreparedRedis {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let servers = Vec::from_iter(self.servers.iter().map(String::as_str)).join(", ");
        write!(f, "the Redis at {servers} (database {}", self.database)?;
        self.lock_user.iter().try_for_each(|user| write!(f, ", user {user:?}"))?;
        f.write_str(")")
    }
}

impl Record {
    /// Returns the records of the namespace.
    pub(super) async fn load_all(options: &ClientOptions) -> Result<Vec<Self>, Failure> {
        let listed = match leasehold_client::redis_moves(options, false).await {
            Ok(listed) => listed,
            Err(error) => return Err(diagnose_error(options, error).await),
        };
        let records = listed.moves.into_iter().filter(|record| record.namespace == options.namespace);
        records.map(Self::from_message).collect()
    }

    fn from_message(message: RedisMove) -> Result<Self, Failure> {
        let owner = match message.owner() {
            OwningSide::Unspecified => None,
            OwningSide::Redis => Some(Side::Redis),
            OwningSide::Cluster => Some(Side::Cluster),
        };
        let details = serde_json::from_str(if message.details.is_empty() { "{}" } else { &message.details });
        let details = details.map_err(|error| rejected(format!("cannot read the record of the last move: {error}")))?;
        Ok(Self { version: message.version, user: message.user, owner, is_closed: message.closed, details })
    }

    pub(super) fn is_restored(&self) -> bool {
        self.version != 0 && self.owner.is_none()
    }

    pub(super) fn is_serving(&self) -> bool {
        !self.is_closed && self.owner == Some(Side::Cluster)
    }

    /// Returns the `--lock-user` of `prepare`. It names a user on Redis, and can differ from [`Self::user`].
    pub(super) fn lock_user(&self) -> Option<&str> {
        self.details.redis.as_ref()?.lock_user.as_deref()
    }

    /// Limits the record to one user, unless that would open the namespace to it or to the others.
    pub(super) fn narrow_to(&mut self, user: &str) {
        if !self.is_closed {
            user.clone_into(&mut self.user);
        }
    }

    pub(super) fn add_patterns(&mut self, patterns: &[String]) {
        self.details.patterns.retain(|pattern| !patterns.contains(pattern));
        self.details.patterns.extend_from_slice(patterns);
    }

    /// Remembers as many of the counters in use as fit.
    pub(super) fn set_counters(&mut self, listed: &BTreeSet<Bytes>, on_redis: &Snapshot) {
        let used = listed.iter().filter(|key| on_redis.counters.get(*key).is_some_and(|value| *value > 0));
        let mut bytes = 0;
        let fits = |key: &String| {
            bytes += serde_json::json!(key).to_string().len() + 1;
            bytes <= COUNTER_BYTES_MAX
        };
        self.details.counters = used.map(|key| String::from_utf8_lossy(key).into_owned()).take_while(fits).collect();
    }

    /// Replaces the cluster's record, unless another command has changed it. Raises the tokens to `token_min`.
    pub(super) async fn store(
        &mut self,
        options: &ClientOptions,
        state: (Side, bool),
        token_min: u64,
    ) -> Result<(), leasehold_client::Error> {
        self.details.is_finished = false;
        self.send(options, state, token_min).await
    }

    pub(super) async fn finish(&mut self, options: &ClientOptions) -> Result<(), leasehold_client::Error> {
        self.details.is_finished = true;
        self.send(options, (Side::Cluster, false), 0).await
    }

    async fn send(
        &mut self,
        options: &ClientOptions,
        (owner, is_closed): (Side, bool),
        token_min: u64,
    ) -> Result<(), leasehold_client::Error> {
        let to_json = |details: &Details| serde_json::to_string(details).expect("strings and numbers are valid JSON");
        while to_json(&self.details).len() > DETAILS_BYTES_MAX && !self.details.patterns.is_empty() {
            self.details.patterns.remove(0);
        }
        let version = random::rng().random_range(1..=u32::MAX);
        let record = RedisMove {
            namespace: options.namespace.clone(),
            user: self.user.clone(),
            version,
            owner: OwningSide::from(owner).into(),
            closed: is_closed,
            details: to_json(&self.details),
            ..RedisMove::default()
        };
        let request = SetRedisMoveRequest { record: Some(record), previous_version: self.version, token_min };
        if self.details.is_finished {
            leasehold_client::finish_redis_move(options, &request).await?;
        } else {
            leasehold_client::set_redis_move(options, &request).await?;
        }
        (self.version, self.owner, self.is_closed) = (version, Some(owner), is_closed);
        Ok(())
    }
}
