//! The APIs that a history covers.

use serde::{Deserialize, Serialize};

/// The API through which a call was made.
///
/// `LockService` has one record for all attempts of an acquire. The other two repeat a request under an id, and have
/// one record for each call. Their request lasts until it is released, whatever each of its calls has returned.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Api {
    /// Unary calls and the stream of lock.proto.
    #[default]
    LockService,
    /// `Lock`, `Renew` and `Unlock`.
    MutexService,
    /// Holds over the WebSocket.
    Hold,
}

impl Api {
    pub const ALL: [Self; 3] = [Self::MutexService, Self::Hold, Self::LockService];

    /// Returns the name that the manual uses.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::LockService => "LockService",
            Self::MutexService => "MutexService",
            Self::Hold => "holds",
        }
    }
}
