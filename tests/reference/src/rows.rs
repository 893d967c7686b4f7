//! The model's row types.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use leasehold_state_machine::{
    Acquire, Attempt, EndedOutcome, LeaseId, LockCallId, LockRequest, Mode, OpenSession, Outcome, RequestId,
};

use crate::access::ClientIdentity;

/// Namespace and name.
pub(crate) type LockKey = (String, String);

/// A lock delay. The lock cannot be granted until after log time `ends_at`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LockDelay {
    pub(crate) ends_at: u64,
    /// Orders delays by when they started.
    pub(crate) sequence: u64,
}

/// An item with a deadline. The derived ordering breaks ties between equal deadlines.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ExpiryItem {
    Lease(LeaseId),
    Wait(u64),
    Request(RequestId),
    LowWaterMark(u64),
    /// Ordered by when the delay started.
    LockDelay(u64, LockKey),
    Reservation(u64),
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Lease {
    pub(crate) namespace: String,
    pub(crate) owner: String,
    pub(crate) ttl_ms: u64,
    pub(crate) deadline: u64,
    /// Set if the lease was granted after a wait, or was abandoned, and has not been renewed since.
    pub(crate) needs_confirmation: bool,
    /// The `Lock` calls that may have returned the grant of a hold. `None` stands for any other client.
    pub(crate) recipients: BTreeSet<Option<LockCallId>>,
    /// Capped at 1 at format levels that do not count renewals.
    pub(crate) renewal_count: u32,
    pub(crate) created_at: u64,
    /// Number of this lease's grants that were force-released.
    pub(crate) forced_releases: u64,
    /// A hold's lease ends as soon as any of its grants does.
    pub(crate) is_hold: bool,
    /// The command that opened the lease, if it is a session.
    pub(crate) session: Option<OpenSession>,
    pub(crate) grants: BTreeSet<u64>,
    pub(crate) waiters: BTreeSet<u64>,
    pub(crate) acquired_by: ClientIdentity,
    /// See [`RequestBody::principal_id`].
    pub(crate) principal_id: Option<u64>,
}

impl Lease {
    pub(crate) fn new(namespace: &str, owner: &str, ttl_ms: u64, now: u64) -> Self {
        let (namespace, owner) = (namespace.to_owned(), owner.to_owned());
        Self { namespace, owner, ttl_ms, deadline: now + ttl_ms, created_at: now, ..Self::default() }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Grant {
    pub(crate) lock: LockKey,
    pub(crate) mode: Mode,
    pub(crate) slots: Vec<u32>,
    pub(crate) lease: LeaseId,
    pub(crate) request: RequestId,
    pub(crate) granted_at: u64,
    pub(crate) owner: String,
    pub(crate) metadata: String,
    pub(crate) actor: Option<String>,
    pub(crate) principal: String,
    pub(crate) lock_delay_ms: u64,
    pub(crate) min_hold_ms: u64,
    pub(crate) version: u64,
    pub(crate) value: Bytes,
    /// The ID of the `UpdateGrant` that set `value`, or 0.
    pub(crate) update_id: u64,
    /// Whether this grant replaced another one in a conversion.
    pub(crate) is_converted: bool,
}

impl Grant {
    /// Returns the last log time of the minimum hold.
    pub(crate) fn min_hold_end(&self) -> u64 {
        self.granted_at + self.min_hold_ms
    }
}

/// The holders in token order and the waiters in queue order.
#[derive(Debug, Clone, Default)]
pub(crate) struct Lock {
    pub(crate) holders: BTreeSet<u64>,
    pub(crate) queue: VecDeque<u64>,
}

#[derive(Debug, Clone)]
pub(crate) struct Waiter {
    pub(crate) claim: Claim,
    pub(crate) queued_at: u64,
    pub(crate) deadline: u64,
    pub(crate) acquired_by: ClientIdentity,
    /// The node that sent the latest request of a hold, unless the client sent it itself.
    pub(crate) serving_node: Option<u64>,
}

/// An acquire whose session or converted grant has been resolved.
#[derive(Debug, Clone)]
pub(crate) struct Claim {
    pub(crate) request: RequestId,
    pub(crate) namespace: String,
    pub(crate) locks: Vec<LockRequest>,
    pub(crate) owner: String,
    pub(crate) metadata: String,
    pub(crate) actor: Option<String>,
    pub(crate) principal: String,
    pub(crate) lock_delay_ms: u64,
    pub(crate) min_hold_ms: u64,
    pub(crate) priority: i32,
    pub(crate) value: Bytes,
    pub(crate) lease_target: LeaseTarget,
}

/// The lease that a claim's grants will be attached to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseTarget {
    /// A new lease that ends with its last grant.
    Dedicated { ttl_ms: u64 },
    /// A dedicated lease that ends as soon as any of its grants does.
    Hold { ttl_ms: u64 },
    /// A session that is already open.
    Session(LeaseId),
    /// The lease of the grant with this token.
    Convert { token: u64, lease: LeaseId },
}

impl Claim {
    pub(crate) fn lock_keys(&self) -> impl Iterator<Item = LockKey> + '_ {
        self.locks.iter().map(|lock| (self.namespace.clone(), lock.name.clone()))
    }

    /// Returns the existing lease that the grants will use, or `None` if granting creates a new one.
    pub(crate) fn lease(&self) -> Option<LeaseId> {
        match self.lease_target {
            LeaseTarget::Dedicated { .. } | LeaseTarget::Hold { .. } => None,
            LeaseTarget::Session(lease) | LeaseTarget::Convert { lease, .. } => Some(lease),
        }
    }

    pub(crate) fn converted_token(&self) -> Option<u64> {
        match self.lease_target {
            LeaseTarget::Convert { token, .. } => Some(token),
            LeaseTarget::Dedicated { .. } | LeaseTarget::Hold { .. } | LeaseTarget::Session(_) => None,
        }
    }

    /// Returns whether this queued request stays ahead of `new`, which arrives later.
    pub(crate) fn is_ahead_of_new(&self, new: &Self) -> bool {
        new.converted_token().is_none() && (self.converted_token().is_some() || self.priority >= new.priority)
    }

    pub(crate) fn mode_for(&self, name: &str) -> Mode {
        self.locks.iter().find(|lock| lock.name == name).expect("the lock is in the request").mode
    }

    pub(crate) fn lock_delay_count(&self) -> usize {
        if self.lock_delay_ms > 0 { self.locks.len() } else { 0 }
    }
}

/// The recorded state of a request ID.
#[derive(Debug, Clone)]
pub(crate) struct RequestRecord {
    pub(crate) attempt: Attempt,
    /// Whether a duplicate was applied: of the same attempt while waiting, or of any attempt after the grant.
    pub(crate) was_resent: bool,
    /// `None` if the record was created by a cancel that arrived before the acquire.
    pub(crate) body: Option<RequestBody>,
    pub(crate) state: RequestState,
}

/// The fields that must be identical in all sends of a request.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct RequestBody {
    pub(crate) acquire: Acquire,
    /// The sender's principal ID, if any.
    pub(crate) principal_id: Option<u64>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum RequestState {
    /// Queued, with this waiter ID.
    Waiting(u64),
    /// Holds locks. Its tokens are consecutive.
    Granted { first_token: u64 },
    /// A try-lock that was denied because a lock was held.
    Denied { retention_deadline: u64 },
    /// An attempt that was permanently rejected.
    Rejected { outcome: Outcome, retention_deadline: u64 },
    /// The wait or all grants have ended, or a cancel was applied first.
    Ended { outcome: EndedOutcome, retention_deadline: u64 },
}

impl RequestState {
    pub(crate) fn retention_deadline(&self) -> Option<u64> {
        match self {
            Self::Waiting(_) | Self::Granted { .. } => None,
            Self::Denied { retention_deadline }
            | Self::Rejected { retention_deadline, .. }
            | Self::Ended { retention_deadline, .. } => Some(*retention_deadline),
        }
    }
}

/// The lowest request counter for which a client instance has no response yet.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LowWaterMark {
    pub(crate) lowest_unanswered: u64,
    pub(crate) retention_deadline: u64,
}
