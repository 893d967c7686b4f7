//! Operator settings that must be the same on all nodes, and are therefore replicated (M112).

use serde::{Deserialize, Serialize};

/// The highest Redis database that can be mapped to a namespace.
pub const REDIS_DATABASE_MAX: u32 = 255;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Setting {
    /// Redis clients that select `database` use `namespace`.
    RedisDatabase { database: u32, namespace: String },
}

/// See [`crate::Operation::ChangeSetting`]. Both changes are idempotent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeSetting {
    Set(Setting),
    /// Has no effect unless exactly this setting exists.
    Remove(Setting),
}
