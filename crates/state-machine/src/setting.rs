//! Operator settings that must be the same on all nodes, and are therefore replicated (M112).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{LEVEL_DAPR_APP_IDS, LEVEL_METRICS_KEY, LEVEL_SETTINGS, LEVEL_STORED_LIMITS};

/// The highest Redis database that can be mapped to a namespace.
pub const REDIS_DATABASE_MAX: u32 = 255;
/// Names and prefixes that are tracked.
pub const TRACKED_PATTERNS_MAX: usize = 128;
/// Names and prefixes that the admins of one namespace can track.
pub const TRACKED_PATTERNS_PER_NAMESPACE_MAX: usize = 16;
/// Tracked names and prefixes in the cluster, beyond which only cluster admins can add more.
pub const DELEGATED_PATTERNS_MAX: usize = 96;
/// Principals that have a rate limit.
pub const RATE_LIMITS_MAX: usize = 256;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Setting {
    /// Redis clients that select `database` use `namespace`.
    RedisDatabase { database: u32, namespace: String },
    /// The cluster records the history of these locks (M113).
    Tracked(TrackedPattern),
    /// Each node accepts this many new acquires per second from the principal.
    RateLimit { principal: String, per_second: u32 },
    /// The key from which nodes compute the opaque labels in `/metrics`. The first one that is set stays.
    MetricsKey([u8; 32]),
    /// Dapr calls without an app id are rejected, unless the node has one configured. Only the first entry of a new
    /// cluster sets this, because the clients of an older cluster may hold locks under the id `default`.
    DaprAppIdRequired,
    /// The limit of a semaphore (M144). Unlike the other settings, it is stored in a row of its own.
    Semaphore { namespace: String, name: String, limit: StoredLimit },
}

/// See [`Setting::Semaphore`].
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StoredLimit {
    /// The slots are numbered from 0 to one less than this.
    pub slot_count: u32,
    /// The slots that are out of service.
    pub excluded: BTreeSet<u32>,
}

impl StoredLimit {
    /// Returns the number of permits that can be granted.
    #[must_use]
    pub fn capacity(&self) -> u32 {
        self.slot_count.saturating_sub(u32::try_from(self.excluded.len()).unwrap_or(u32::MAX))
    }
}

impl Setting {
    /// Returns the lowest format level at which the setting can be stored.
    #[must_use]
    pub fn required_level(&self) -> u32 {
        match self {
            Self::RedisDatabase { .. } | Self::Tracked(_) | Self::RateLimit { .. } => LEVEL_SETTINGS,
            Self::MetricsKey(_) => LEVEL_METRICS_KEY,
            Self::DaprAppIdRequired => LEVEL_DAPR_APP_IDS,
            Self::Semaphore { .. } => LEVEL_STORED_LIMITS,
        }
    }

    /// Returns whether both settings configure the same database, pattern, principal or semaphore.
    #[must_use]
    pub fn has_same_subject(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::RedisDatabase { database: a, .. }, Self::RedisDatabase { database: b, .. }) => a == b,
            (Self::Tracked(a), Self::Tracked(b)) => a.namespace == b.namespace && a.pattern == b.pattern,
            (Self::RateLimit { principal: a, .. }, Self::RateLimit { principal: b, .. }) => a == b,
            (Self::MetricsKey(_), Self::MetricsKey(_)) | (Self::DaprAppIdRequired, Self::DaprAppIdRequired) => true,
            (Self::Semaphore { namespace: a, name: x, .. }, Self::Semaphore { namespace: b, name: y, .. }) => {
                (a, x) == (b, y)
            }
            _ => false,
        }
    }
}

/// See [`Setting::Tracked`]. The thresholds are only reported; 0 means none.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TrackedPattern {
    pub namespace: String,
    /// A lock name, or a prefix followed by `*`.
    pub pattern: String,
    /// The wall-clock time of the request that first set the pattern.
    pub since_unix_ms: u64,
    /// The longest expected time between two grants, and between two successes.
    pub expect_every_ms: u64,
    pub held_max_ms: u64,
    pub wait_max_ms: u64,
    /// Keeps the locks' names out of `/metrics`.
    pub without_metrics: bool,
}

impl TrackedPattern {
    #[must_use]
    pub fn prefix(&self) -> Option<&str> {
        self.pattern.strip_suffix('*')
    }

    #[must_use]
    pub fn matches(&self, namespace: &str, name: &str) -> bool {
        self.namespace == namespace && self.prefix().map_or(name == self.pattern, |prefix| name.starts_with(prefix))
    }
}

/// What a backup keeps about a [`TrackedPattern`] besides its options (M128).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PatternState {
    pub namespace: String,
    pub pattern: String,
    /// Whether an admin of the namespace set the pattern, rather than a cluster admin (M127).
    pub is_delegated: bool,
    /// The locks that the pattern applies to, each with whether it is confidential. Omits a lock that is tracked by
    /// name, unless it is confidential.
    pub locks: BTreeMap<String, bool>,
}

/// See [`crate::Operation::ChangeSetting`]. Both changes are idempotent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeSetting {
    /// Replaces a pattern, rate limit or semaphore with the same subject.
    Set(Setting),
    /// Removes the setting with the same subject. For a Redis database, the namespace must also match.
    Remove(Setting),
}
