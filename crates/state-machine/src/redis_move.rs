//! Which side owns the locks of a namespace that takes part in a move from or to a Redis (M130 to M133).

use std::hash::Hasher;

use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

use crate::{LEVEL_FINISHED_MOVES, LEVEL_REDIS_MOVES};

/// Records of moves in the cluster. From format level 8 on, 128 more are reserved for namespaces with fewer than 4.
pub const REDIS_MOVES_MAX: usize = 256;
pub(crate) const REDIS_MOVES_RESERVED: usize = 128;
pub(crate) const REDIS_MOVES_PER_NAMESPACE_MIN: usize = 4;
/// Length of [`RedisMove::user`], in bytes.
pub const REDIS_USER_BYTES_MAX: usize = 256;
/// Length of [`RedisMove::details`], in bytes.
pub const REDIS_MOVE_DETAILS_BYTES_MAX: usize = 4_096;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OwningSide {
    /// The cluster was restored, so a later move may be missing from its record.
    Unknown,
    Redis,
    Cluster,
    /// The cluster, also after a restore, because no client can reach the Redis any more.
    Finished,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct RedisMove {
    pub namespace: String,
    /// The Redis user that the record applies to. If empty, it applies to all users without a record of their own.
    pub user: String,
    /// Random, never 0, and different after each change.
    pub version: u32,
    pub owner: OwningSide,
    pub is_closed: bool,
    /// What `leasehold redis` has to remember between its commands. Opaque to the cluster.
    pub details: String,
}

impl RedisMove {
    /// Returns whether the cluster owns the locks, and is open.
    #[must_use]
    pub fn is_serving(&self) -> bool {
        matches!(self.owner, OwningSide::Cluster | OwningSide::Finished) && !self.is_closed
    }

    pub(crate) fn required_level(&self) -> u32 {
        if self.owner == OwningSide::Finished { LEVEL_FINISHED_MOVES } else { LEVEL_REDIS_MOVES }
    }

    /// Explains to a client or an operator why the namespace is closed.
    #[must_use]
    pub fn describe_closure(namespace: &str, owner: OwningSide) -> String {
        let reason = match owner {
            OwningSide::Redis => {
                "Redis owns its locks: `leasehold redis move` moves them, and completes or reverses an interrupted move"
            }
            OwningSide::Cluster | OwningSide::Finished => {
                "the cluster owns its locks, and is moving them to Redis: if that was interrupted, run the command again"
            }
            OwningSide::Unknown => {
                "the cluster was restored, and Redis may own its locks: see \"Closed namespaces\" in docs/runbook.md"
            }
        };
        format!("namespace {namespace:?} is closed to Redis clients, because {reason}")
    }
}

/// See [`crate::Operation::SetRedisMove`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetRedisMove {
    pub record: RedisMove,
    /// The version of the record that now applies to `record.user`, or 0 if none does.
    pub previous_version: u32,
}

/// Marks a command that arrived on a Redis port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RedisSender {
    /// See [`Self::hash_user`].
    pub user_hash: u64,
    /// For the copy of a move, the version of the record that it works under. 0 for all other clients.
    pub copy_version: u32,
}

impl RedisSender {
    /// The hash is stored in the log, so it must never change.
    #[must_use]
    pub fn hash_user(user: &str) -> u64 {
        let mut hasher = SipHasher13::new();
        hasher.write(user.as_bytes());
        hasher.finish()
    }
}
