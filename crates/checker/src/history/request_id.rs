//! The identity of a request across its retries.

use std::fmt;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The `RequestId` of lock.proto.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestId {
    pub client: u64,
    pub counter: u64,
}

impl RequestId {
    /// Returns the id under which a node logs the hold or `Lock` with these 32 lower-case hexadecimal digits.
    pub(crate) fn of_hold(secret: &str) -> Self {
        let hash = Sha256::digest(format!("leasehold hold {secret}"));
        let number = |bytes: &[u8]| bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
        Self { client: number(b"lholds") << 16 | number(&hash[6..8]), counter: number(&hash[8..16]).max(1) }
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{}", self.client, self.counter)
    }
}

/// The attempt number of a request, starting at 1.
pub type Attempt = u32;
