//! The commands behind hold counts on the Redis port (M109 to M111).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::FencingToken;

/// See [`crate::Operation::UpdateGrant`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateGrant {
    pub namespace: String,
    pub name: String,
    pub token: FencingToken,
    /// The expected version of the grant's value.
    pub version: u64,
    pub change: GrantChange,
    /// Stored if, and only if, the change takes effect.
    pub latch: Option<SetLatch>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GrantChange {
    /// Replaces the value and renews the lease.
    Keep {
        /// A random nonzero number that identifies resends. The value cannot: a lagging node computes the same hold
        /// count for a second re-entry as for the first.
        update_id: u64,
        value: Bytes,
        /// The exact remaining TTL, or `None` to keep the deadline.
        ttl_ms: Option<u64>,
    },
    Release,
}

/// A short-lived record from which a client that retries an update can read its result. It is not a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetLatch {
    pub name: String,
    pub result: i64,
    /// Capped at [`crate::LATCH_TTL_MS_MAX`].
    pub ttl_ms: u64,
}

/// See [`crate::Operation::DeleteLatch`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteLatch {
    pub namespace: String,
    pub name: String,
}
