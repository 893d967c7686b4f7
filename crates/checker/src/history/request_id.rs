//! The identity of a request across its retries.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The `RequestId` of lock.proto.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestId {
    pub client: u64,
    pub counter: u64,
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{}", self.client, self.counter)
    }
}

/// The attempt number of a request, starting at 1.
pub type Attempt = u32;
