//! The requests and responses of Redis and Dapr clients, independent of the API.

use leasehold_testkit::clock::Moment;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClientKind {
    RedisString,
    /// A reentrant lock with a hold count, as in Redisson.
    RedisHash,
    DaprGrpc,
    DaprHttp,
}

impl ClientKind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::RedisString => "redis-string",
            Self::RedisHash => "redis-hash",
            Self::DaprGrpc => "dapr-grpc",
            Self::DaprHttp => "dapr-http",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Lock,
    Unlock,
    Extend,
    Read,
}

#[derive(Debug, Clone)]
pub(super) struct OwnerRequest {
    /// Unique within a run, and the same for all attempts.
    pub(super) id: usize,
    pub(super) action: Action,
    pub(super) lock: String,
    pub(super) owner: String,
    /// The same for all requests of an owner, so that none shortens a lease.
    pub(super) ttl_ms: u64,
}

/// A change to a grant, with the resulting hold count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    Locked(u64),
    Unlocked(u64),
    Extended,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum OwnerResponse {
    Applied(Change),
    /// A try-lock failed.
    Denied,
    /// The owner does not hold the lock.
    NotHeld,
    /// Nobody holds the lock.
    NoHolder,
    /// The value of a string.
    HeldBy(String),
    /// The owner's field of a hash.
    HoldCount(u64),
}

#[derive(Debug, Clone)]
pub(super) struct OwnerCall {
    pub(super) kind: ClientKind,
    pub(super) request: OwnerRequest,
    pub(super) sent_at: Moment,
    /// The highest log index that any node had applied at `sent_at`.
    pub(super) sent_index: u64,
    /// The response, and the highest applied index when it arrived. `None` after an error or a timeout.
    pub(super) response: Option<(OwnerResponse, u64)>,
    /// Whether an attempt got no response, and can still take effect.
    pub(super) is_in_doubt: bool,
    /// Whether the last attempt went to a node that had not applied the owner's previous call.
    pub(super) is_on_lagging_node: bool,
}

impl OwnerCall {
    /// Returns the name under which the summary counts this call.
    pub(super) fn case(&self) -> &'static str {
        let Some((response, _)) = &self.response else { return "unknown" };
        match response {
            _ if self.request.action == Action::Read => "read",
            OwnerResponse::Applied(Change::Locked(1)) => "locked",
            OwnerResponse::Applied(Change::Locked(_)) => "reentered",
            OwnerResponse::Applied(Change::Unlocked(_)) => "unlocked",
            OwnerResponse::Applied(Change::Extended) => "extended",
            OwnerResponse::Denied => "denied",
            _ => "not-held",
        }
    }
}
