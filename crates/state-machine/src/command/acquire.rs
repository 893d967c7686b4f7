//! The command that acquires locks.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec::tail::tail;
use crate::{Attempt, FencingToken, LEVEL_HOLDS, LEVEL_MIN_HOLD, LEVEL_PRIORITIES, LeaseId, RequestId, text};

/// See [`crate::Operation::Acquire`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acquire {
    /// Identifies the request across all retries.
    pub request: RequestId,
    /// The attempt number, which distinguishes retries of the request. Excluded from the body hash, which detects reuse
    /// of an id for a different request.
    pub attempt: Attempt,
    /// The lowest request counter for which the client instance is still awaiting a response. From now on, requests of
    /// that instance with a lower counter are rejected.
    pub lowest_unanswered: u64,
    #[serde(deserialize_with = "text::deserialize_string")]
    pub namespace: String,
    /// Distinct locks, acquired all or none.
    pub locks: Vec<LockRequest>,
    /// Informational; visible to other clients. Under a session, an empty owner defaults to the session's owner. Must
    /// be empty for a conversion, which keeps the grant's owner and metadata.
    #[serde(deserialize_with = "text::deserialize_string")]
    pub owner: String,
    /// Informational; visible to other clients.
    #[serde(deserialize_with = "text::deserialize_string")]
    pub metadata: String,
    /// The lease that the grants will be attached to.
    pub lease: LeaseRequest,
    /// Whether and how long to wait. May differ between attempts, so it is not part of the body hash.
    pub wait: Wait,
    /// The name of the task or thread within the session that makes the request, used for deadlock detection. Not
    /// allowed with [`LeaseRequest::Dedicated`]. A conversion keeps the actor of its grant, so it must name that actor
    /// or none.
    ///
    /// An actor is assumed to wait for one thing at a time. Being blocked by any of its requests therefore counts as
    /// being blocked by the actor.
    // A `String` would enlarge `Hold`, and with it every `Command`.
    pub actor: Option<Box<str>>,
    /// The time for which each lock stays unavailable after its grant expires or is force-released, in ms of log time.
    /// Must be 0 for a conversion, which keeps the grant's lock delay.
    pub lock_delay_ms: u64,
    /// The initial value (version 0) of each grant. Must be empty for a conversion, which keeps the grant's value and
    /// version.
    pub value: Bytes,
    /// The time after the grant for which each lock stays unavailable even if the grant ends, in ms of log time (M104).
    #[serde(default, with = "crate::codec::tail::text_only", skip_serializing_if = "crate::codec::tail::is_default")]
    pub min_hold_ms: u64,
    /// The request goes ahead of all waiters with a lower priority (M148).
    #[serde(default, with = "crate::codec::tail::text_only", skip_serializing_if = "crate::codec::tail::is_default")]
    pub priority: i32,
}

tail!(Acquire {
    1 => min_hold_ms since LEVEL_MIN_HOLD,
    2 => priority since LEVEL_PRIORITIES,
});

/// The first attempt of a try-lock, without an id, locks or options. Tests start from it, so that a new field does not
/// affect them.
impl Default for Acquire {
    fn default() -> Self {
        Self {
            request: RequestId::default(),
            attempt: 1,
            lowest_unanswered: 0,
            namespace: String::new(),
            locks: Vec::new(),
            owner: String::new(),
            metadata: String::new(),
            lease: LeaseRequest::Dedicated { ttl_ms: 0 },
            wait: Wait::Try,
            actor: None,
            lock_delay_ms: 0,
            value: Bytes::new(),
            min_hold_ms: 0,
            priority: 0,
        }
    }
}

impl Acquire {
    pub(super) fn required_level(&self) -> u32 {
        if let LeaseRequest::Hold { .. } = self.lease {
            return LEVEL_HOLDS;
        }
        let plain = matches!(self.lease, LeaseRequest::Dedicated { .. })
            && self.locks.iter().all(|lock| lock.mode == Mode::Exclusive)
            && self.actor.is_none()
            && self.lock_delay_ms == 0
            && self.value.is_empty();
        if plain { 1 } else { 2 }
    }
}

/// One of the locks requested by an acquire.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LockRequest {
    /// The lock name within the acquire's namespace.
    #[serde(deserialize_with = "text::deserialize_string")]
    pub name: String,
    pub mode: Mode,
}

/// The mode in which a lock is held. [`Mode::is_compatible_with`] determines which modes can coexist.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Mode {
    /// Excludes all other holders.
    Exclusive,
    /// Coexists with other shared holders.
    Shared,
    /// A counting semaphore. Coexists with other permit holders as long as the total does not exceed the limit.
    Permits {
        /// The number of permits, from 1 to `limit`.
        permits: u32,
        /// Must be the same for all requests that hold or wait for permits of the lock. The first request sets it.
        /// It does not count while the cluster stores a limit for the lock (M144).
        limit: u32,
    },
}

/// The lease to which the grants of an acquire are attached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseRequest {
    /// A new lease that is created with the grant and ends with its last lock.
    #[serde(rename = "Own")]
    Dedicated {
        /// Time to live, in ms of log time.
        ttl_ms: u64,
    },
    /// An open session in the acquire's namespace. A session of another namespace is rejected as invalid.
    Session { session: LeaseId },
    /// The lease of the grant with this token. The grant is converted from shared to exclusive or vice versa without
    /// releasing the lock, and gets a new token. The acquire must name exactly one lock. A downgrade always succeeds.
    /// An upgrade jumps the queue, and a second concurrent upgrade is reported as a deadlock.
    Convert {
        /// The token of the grant to convert.
        token: FencingToken,
    },
    /// Like [`Self::Dedicated`], but the lease ends as soon as any of its locks ends. See [`crate::Hold`]. An actor name
    /// identifies the same actor across all holds.
    Hold {
        /// Time to live, in ms of log time.
        ttl_ms: u64,
    },
}

/// The behavior of an acquire when a lock is unavailable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Wait {
    /// Fails immediately.
    Try,
    /// Waits for up to `wait_ms` from the entry that applies the acquire. Bounded by the `wait_ms_max` limit.
    For {
        /// Milliseconds of log time.
        wait_ms: u64,
    },
}
