//! Types returned by reads of the state. Durations are relative to the log time of the applied state.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    Attempt, EndedOutcome, FencingToken, GrantOutcome, HolderView, LeaseId, LossReason, Mode, Rejection, RequestId,
    StoredLimit,
};

/// A read-only view of a lock.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LockView {
    pub namespace: String,
    pub name: String,
    /// The holders, in grant order.
    pub holders: Vec<HolderView>,
    /// The total number of holders. `holders` may be truncated.
    pub holder_count: usize,
    /// The waiters, in queue order.
    pub waiters: Vec<WaiterView>,
    /// The total number of waiters. `waiters` may be truncated.
    pub waiter_count: usize,
    /// Log time since the oldest waiter was queued, in ms, or 0. That need not be the first in the queue.
    pub longest_wait_ms: u64,
    /// The remaining lock delay in ms of log time, or 0 if there is none.
    pub delay_left_ms: u64,
    /// The most recent loss of the lock.
    pub last_lost: Option<LossView>,
    /// The reservations, starting with the one that ends first. Truncated like `holders`.
    pub reservations: Vec<ReservationView>,
    /// Set if the cluster stores a limit for the lock.
    pub semaphore: Option<SemaphoreView>,
}

/// A stored limit, and its use (M144).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SemaphoreView {
    pub limit: StoredLimit,
    /// The permits of the holders and reservations. After the pool has shrunk, this can exceed its capacity.
    pub used_permits: u64,
    /// The lowest [`LISTED_MAX`](crate::LISTED_MAX) slots that are still in use, although they are out of service.
    pub draining_slots: Vec<u32>,
}

/// The remainder of the minimum hold of a grant that has ended (M105).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReservationView {
    /// The token of the grant.
    pub token: FencingToken,
    pub owner: String,
    pub mode: Mode,
    pub slots: Vec<u32>,
    /// The remaining time in ms of log time, at least 1.
    pub left_ms: u64,
}

/// Subtracts `ms` from a remaining lock delay. An active delay never drops below 1 ms, because it blocks the lock until
/// an applied log entry ends it.
fn delay_left_after(left_ms: u64, ms: u64) -> u64 {
    left_ms.saturating_sub(ms).max(left_ms.min(1))
}

impl LockView {
    /// Returns the view as it would be `ms` later, assuming no other changes.
    #[must_use]
    pub fn advanced_by(mut self, ms: u64) -> Self {
        for holder in &mut self.holders {
            (holder.held_ms, holder.left_ms) = (holder.held_ms + ms, holder.left_ms.saturating_sub(ms));
        }
        for waiter in &mut self.waiters {
            (waiter.waited_ms, waiter.left_ms) = (waiter.waited_ms + ms, waiter.left_ms.saturating_sub(ms));
        }
        self.longest_wait_ms += if self.waiter_count > 0 { ms } else { 0 };
        self.delay_left_ms = delay_left_after(self.delay_left_ms, ms);
        for reservation in &mut self.reservations {
            reservation.left_ms = delay_left_after(reservation.left_ms, ms);
        }
        if let Some(lost) = &mut self.last_lost {
            lost.ago_ms += ms;
        }
        self
    }
}

/// A lock with waiters. Ordered so that the lock with the longest wait sorts first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ContendedLock {
    /// The id of the waiter that has waited longest. Later waiters have greater ids.
    pub oldest_waiter_id: u64,
    /// The lock name. Breaks ties, since one request can wait for several locks.
    pub name: String,
    /// The lock's namespace. It never affects the order, because all locks of a request share a namespace.
    pub namespace: Arc<str>,
}

/// A grant together with its lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GrantView {
    pub namespace: String,
    pub name: String,
    pub holder: HolderView,
    pub waiter_count: usize,
}

/// A summary of a lock's holders, used to release by owner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HolderSummary {
    /// The lock has no holder. An acquire would succeed unless there are waiters ahead of it.
    Free,
    /// The lock has no holder but cannot be acquired until its lock delay and its reservations end.
    Delayed {
        /// The remaining time, in ms of log time.
        left_ms: u64,
    },
    /// The lock has a single holder in [`Mode::Exclusive`].
    Exclusive(ExclusiveHolder),
    /// The lock is held in shared or permit mode.
    NonExclusive {
        /// The number of holders, at least 1.
        holder_count: usize,
    },
}

impl HolderSummary {
    /// Returns the summary as it would be `ms` later, assuming no other changes.
    #[must_use]
    pub fn advanced_by(mut self, ms: u64) -> Self {
        match &mut self {
            Self::Exclusive(ExclusiveHolder { left_ms, .. }) => *left_ms = left_ms.saturating_sub(ms),
            Self::Delayed { left_ms } => *left_ms = delay_left_after(*left_ms, ms),
            Self::Free | Self::NonExclusive { .. } => {}
        }
        self
    }
}

/// See [`HolderSummary::Exclusive`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExclusiveHolder {
    /// Identifies the grant. The owner and lease do not change while the token is current.
    pub token: FencingToken,
    /// The owner, as supplied by the client.
    pub owner: String,
    pub lease: LeaseId,
    /// Whether the lease is a session rather than the grant's own lease.
    pub is_session: bool,
    /// The number of grants attached to the lease, including this one.
    pub lease_grant_count: usize,
    /// The lease's remaining TTL, in ms of log time.
    pub left_ms: u64,
    /// See [`crate::StateMachine::renewal_count`].
    pub renewal_count: u32,
    /// The version of `value`.
    pub version: u64,
    pub value: Vec<u8>,
}

/// See [`crate::SetLatch`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LatchView {
    pub result: i64,
    /// In ms of log time.
    pub left_ms: u64,
}

/// A record of how a grant ended. Conversions are not recorded as losses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossView {
    pub token: FencingToken,
    pub reason: LossReason,
    /// The reason given for a force-release; empty otherwise.
    pub note: String,
    /// Log time since the loss, in ms.
    pub ago_ms: u64,
}

/// A request in a lock's queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WaiterView {
    /// The position in the queue, starting at 1.
    pub position: u32,
    pub request: RequestId,
    /// The owner, as supplied by the client.
    pub owner: String,
    pub mode: Mode,
    /// Log time since the request was queued, in ms.
    pub waited_ms: u64,
    /// Log time until the wait's deadline, in ms.
    pub left_ms: u64,
    /// The request's session, or the lease of the grant being converted.
    pub lease: Option<LeaseId>,
    /// The task within the session, or empty if none was specified.
    pub actor: String,
    pub metadata: String,
    /// The token of the grant being converted, if any.
    pub converted_token: Option<FencingToken>,
    pub priority: i32,
    /// Whether it requests more permits than a stored limit allows, so that others pass it (M146).
    pub is_oversized: bool,
}

/// A read-only view of a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionView {
    pub session: LeaseId,
    pub namespace: String,
    pub owner: String,
    pub metadata: String,
    pub ttl_ms: u64,
    /// The remaining TTL, in ms of log time.
    pub left_ms: u64,
    /// Log time since the session was opened, in ms.
    pub open_ms: u64,
    /// The session's first [`LISTED_MAX`](crate::LISTED_MAX) grants, in token order.
    pub grants: Vec<SessionGrantView>,
    /// The total number of grants.
    pub grant_count: usize,
    /// The number of queued requests, including upgrades of the session's grants.
    pub wait_count: usize,
    /// The number of grants force-released since the session was opened.
    pub forced: u64,
}

impl SessionView {
    /// Returns the view as it would be `ms` later, assuming no other changes.
    #[must_use]
    pub fn advanced_by(mut self, ms: u64) -> Self {
        (self.open_ms, self.left_ms) = (self.open_ms + ms, self.left_ms.saturating_sub(ms));
        self
    }
}

/// A lock held by a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionGrantView {
    pub name: String,
    pub mode: Mode,
    pub token: FencingToken,
}

/// The status of a fencing token for a given lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TokenView {
    /// The token belongs to a current grant of the lock.
    Current {
        mode: Mode,
        /// The lease's remaining TTL, in ms of log time.
        left_ms: u64,
    },
    /// The token's grant has ended. If there is no record of it, the token may have belonged to another lock.
    Ended {
        /// Details of the loss, if it is still recorded.
        loss: Option<LossView>,
    },
    /// The token was never issued, or is known to belong to another lock.
    Invalid,
}

impl TokenView {
    /// Returns the view as it would be `ms` later, assuming no other changes.
    #[must_use]
    pub fn advanced_by(mut self, ms: u64) -> Self {
        match &mut self {
            Self::Current { left_ms, .. } => *left_ms = left_ms.saturating_sub(ms),
            Self::Ended { loss: Some(loss) } => loss.ago_ms += ms,
            Self::Ended { loss: None } | Self::Invalid => {}
        }
        self
    }
}

/// The status of a request id. A waiting call reads it after a snapshot is installed, because the call may have missed
/// the event that reports its outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestView {
    /// The request was never applied, was rejected, or is no longer recorded.
    Unknown,
    /// The request is queued.
    Waiting {
        /// The latest applied attempt.
        attempt: Attempt,
    },
    /// The request holds locks.
    Granted {
        /// The latest applied attempt.
        attempt: Attempt,
        /// The grants, with the current remaining TTL.
        grant: GrantOutcome,
    },
    /// The request's wait or grant has ended.
    Ended {
        /// The latest applied attempt.
        attempt: Attempt,
        outcome: EndedOutcome,
    },
    /// The request's wait was cancelled for good, and every attempt gets this rejection.
    Cancelled(Rejection),
}

/// The number of rows in the main tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TableSizes {
    /// Grants. A lock with several holders counts once per holder.
    pub grants: usize,
    /// Queued requests.
    pub waits: usize,
    /// Locks that have a holder, a waiter, a reservation or a lock delay.
    pub locks: usize,
    /// Leases, including sessions.
    pub leases: usize,
    /// Open sessions.
    pub sessions: usize,
}

impl TableSizes {
    /// Returns the total number of grants, waits and sessions, which account for most of the memory use.
    #[must_use]
    pub fn row_count(&self) -> usize {
        self.grants + self.waits + self.sessions
    }
}

/// The usage of a cluster-wide limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterUsage {
    /// The name of the limit, as it appears in rejections.
    pub limit: &'static str,
    pub used: u64,
    pub max: u64,
}

/// The lease usage of a namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamespaceUsage {
    pub namespace: Arc<str>,
    /// The number of leases, including those that the namespace's waiters will create.
    pub lease_count: u64,
    /// The namespace's effective `leases_max` limit.
    pub leases_max: u64,
}
