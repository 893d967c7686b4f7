//! The rows of the tables.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use leasehold_state_machine::{
    Acquire, Attempt, EndedOutcome, LeaseId, LockRequest, Mode, OpenSession, Outcome, RequestId,
};

use crate::access::ClientIdentity;

/// Namespace and name.
pub(crate) type LockKey = (String, String);

/// A lock that cannot be granted until then.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LockDelay {
    pub(crate) until: u64,
    /// In which order they began.
    pub(crate) sequence: u64,
}

/// What has a deadline. Its order decides between equal deadlines.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ExpiryItem {
    Lease(LeaseId),
    Wait(u64),
    Request(RequestId),
    LowWaterMark(u64),
    /// In the order in which they began.
    LockDelay(u64, LockKey),
}

#[derive(Debug, Clone)]
pub(crate) struct Lease {
    pub(crate) namespace: String,
    pub(crate) owner: String,
    pub(crate) ttl_ms: u64,
    pub(crate) deadline: u64,
    /// Its grant ended a wait, and it has not been renewed since.
    pub(crate) needs_confirmation: bool,
    /// How often it was renewed, as far as that is counted.
    pub(crate) renewal_count: u32,
    pub(crate) created_at: u64,
    /// Grants of it that were ended by force.
    pub(crate) forced_releases: u64,
    /// It ends with the first of its grants that ends.
    pub(crate) is_hold: bool,
    /// How it was opened, if it is a session.
    pub(crate) session: Option<OpenSession>,
    pub(crate) grants: BTreeSet<u64>,
    pub(crate) waiters: BTreeSet<u64>,
    pub(crate) acquired_by: ClientIdentity,
    /// See [`RequestBody::sender`].
    pub(crate) principal_id: Option<u64>,
}

#[derive(Debug, Clone)]
pub(crate) struct Grant {
    pub(crate) lock: LockKey,
    pub(crate) mode: Mode,
    pub(crate) lease: LeaseId,
    pub(crate) request: RequestId,
    pub(crate) granted_at: u64,
    pub(crate) owner: String,
    pub(crate) metadata: String,
    pub(crate) actor: Option<String>,
    pub(crate) principal: String,
    pub(crate) lock_delay_ms: u64,
    pub(crate) version: u64,
    pub(crate) value: Bytes,
    /// It took the place of another grant.
    pub(crate) is_converted: bool,
}

/// Holders by token, waiters in queue order.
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
}

/// An acquire whose session or grant was looked up.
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
    pub(crate) value: Bytes,
    pub(crate) grant_lease: GrantLease,
}

/// The lease that grants will hang on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GrantLease {
    /// A lease of their own.
    Dedicated {
        ttl_ms: u64,
    },
    /// The same, which ends with the first of its grants that ends.
    Hold {
        ttl_ms: u64,
    },
    Session(LeaseId),
    /// The lease of the grant with this token.
    Convert {
        token: u64,
        lease: LeaseId,
    },
}

impl Claim {
    pub(crate) fn lock_keys(&self) -> impl Iterator<Item = LockKey> + '_ {
        self.locks.iter().map(|lock| (self.namespace.clone(), lock.name.clone()))
    }

    /// The lease, if it exists before the grant.
    pub(crate) fn lease(&self) -> Option<LeaseId> {
        match self.grant_lease {
            GrantLease::Dedicated { .. } | GrantLease::Hold { .. } => None,
            GrantLease::Session(lease) | GrantLease::Convert { lease, .. } => Some(lease),
        }
    }

    /// The token that it converts.
    pub(crate) fn converted_token(&self) -> Option<u64> {
        match self.grant_lease {
            GrantLease::Convert { token, .. } => Some(token),
            GrantLease::Dedicated { .. } | GrantLease::Hold { .. } | GrantLease::Session(_) => None,
        }
    }

    pub(crate) fn mode_for(&self, name: &str) -> Mode {
        self.locks.iter().find(|lock| lock.name == name).expect("the request names the lock").mode
    }

    pub(crate) fn lock_delay_count(&self) -> usize {
        if self.lock_delay_ms > 0 { self.locks.len() } else { 0 }
    }
}

/// What is known of a request id.
#[derive(Debug, Clone)]
pub(crate) struct RequestRecord {
    pub(crate) attempt: Attempt,
    /// Another send was applied: of the same attempt while it waits, or of any after its grant.
    pub(crate) resent: bool,
    /// None: a cancel came first.
    pub(crate) body: Option<RequestBody>,
    pub(crate) state: RequestState,
}

/// What all sends of one request must have in common.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct RequestBody {
    pub(crate) acquire: Acquire,
    /// The number of the caller, if it has one.
    pub(crate) principal_id: Option<u64>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum RequestState {
    Waiting(u64),
    Granted {
        first_token: u64,
    },
    /// A try that was refused because a lock is held.
    Held {
        retention_deadline: u64,
    },
    /// An attempt that was refused for good.
    Rejected {
        outcome: Outcome,
        retention_deadline: u64,
    },
    Ended {
        ended: EndedOutcome,
        retention_deadline: u64,
    },
}

impl RequestState {
    pub(crate) fn retention_deadline(&self) -> Option<u64> {
        match self {
            Self::Waiting(_) | Self::Granted { .. } => None,
            Self::Held { retention_deadline }
            | Self::Rejected { retention_deadline, .. }
            | Self::Ended { retention_deadline, .. } => Some(*retention_deadline),
        }
    }
}

/// The lowest counter that a client instance has no answer for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LowWaterMark {
    pub(crate) lowest_unanswered: u64,
    pub(crate) retention_deadline: u64,
}
