//! The client's result types, converted from the cluster's responses.

use std::time::Duration;

use leasehold_proto::v1;

use crate::clock::Moment;
use crate::error::Deadlock;
use crate::ids::{LeaseId, Token};
use crate::loss::reason_if_known;
use crate::mode::{GrantInfo, Slots};

/// Summarizes the result of [`Client::get`](crate::Client::get).
pub trait LockInfoExt {
    /// Returns whether the lock has a holder.
    fn is_held(&self) -> bool;
    /// Returns whether the lock has no holder, waiter, reservation or lock delay.
    fn is_free(&self) -> bool;
}

impl LockInfoExt for v1::LockInfo {
    fn is_held(&self) -> bool {
        self.holder_count > 0 || !self.holders.is_empty()
    }

    fn is_free(&self) -> bool {
        !self.is_held() && self.waiter_count == 0 && self.reservations.is_empty() && self.delay_left_ms == 0
    }
}

/// Why a lock could not be acquired.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct BusyInfo {
    /// The first lock that could not be acquired.
    pub name: String,
    /// Up to 16 holders. Empty if the lock is in a lock delay, other requests are ahead in the queue, or it is reserved
    /// for a minimum hold. [`Client::get`](crate::Client::get) lists the reservations.
    pub holders: Vec<v1::Holder>,
    /// The number of queued requests.
    pub waiters: u32,
    /// Whether the requesting session is one of the holders.
    pub by_self: bool,
    /// The remaining lock delay, or zero.
    pub delay_left: Duration,
}

impl From<v1::Busy> for BusyInfo {
    fn from(busy: v1::Busy) -> Self {
        let v1::Busy { name, holders, waiters, by_self, delay_left_ms, .. } = busy;
        Self { name, holders, waiters, by_self, delay_left: Duration::from_millis(delay_left_ms) }
    }
}

/// The outcome of an acquire without a guard. The client does not renew it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Acquisition {
    /// The caller holds the locks, at least until [`Acquired::deadline`].
    Acquired(Acquired),
    /// A try-lock found a lock held.
    Busy(BusyInfo),
    /// The wait ended without a grant.
    TimedOut,
    /// Waiting would deadlock.
    Deadlock(Deadlock),
}

/// The locks that were granted.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Acquired {
    /// The name of the first lock.
    pub name: String,
    /// The fencing token of the first lock.
    pub token: Token,
    /// The lease or session that the grants are attached to. Empty if a conversion was granted after its caller timed
    /// out.
    pub lease: LeaseId,
    /// The remaining lease time, as reported by the cluster.
    pub ttl: Duration,
    /// The time until which you can rely on the lease, on the client's clock.
    pub deadline: Moment,
    /// All locks, in the order requested.
    pub grants: Vec<GrantInfo>,
    /// The minimum hold that the cluster confirmed, or zero.
    pub min_hold: Duration,
    pub(crate) slots: Slots,
    /// The number of force-released grants under the lease or session at the time of this grant.
    pub(crate) force_release_count: u64,
}

impl Acquired {
    /// Returns the slot of one of the locks; see [`Guard::slot`](crate::Guard::slot).
    #[must_use]
    pub fn slot_of(&self, name: &str) -> Option<u32> {
        self.slots.get(name)
    }

    /// Returns the slots of one of the locks; see [`Guard::slots`](crate::Guard::slots).
    #[must_use]
    pub fn slots_of(&self, name: &str) -> &[u32] {
        self.slots.all(name)
    }

    /// Creates the result from `grants`, which must not be empty.
    pub(crate) fn new(grants: Vec<GrantInfo>, lease: LeaseId, ttl: Duration, deadline: Moment) -> Self {
        let GrantInfo { name, token, .. } = grants[0].clone();
        let (min_hold, slots) = (Duration::ZERO, Slots::default());
        Self { name, token, lease, ttl, deadline, grants, min_hold, slots, force_release_count: 0 }
    }
}

/// The outcome of a renewal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Renewed {
    /// The lease or session is alive.
    Alive {
        /// The remaining time.
        ttl: Duration,
    },
    /// The lease or session has ended.
    Ended {
        /// Why it ended, if known.
        reason: Option<v1::LossReason>,
    },
}

/// The outcome of a release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Released {
    /// Whether the release ended the grant. If not, the grant had already ended.
    pub released: bool,
    /// Why the grant had already ended, if known.
    pub reason: Option<v1::LossReason>,
}

/// The outcome for one lock when several are released.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReleasedLock {
    /// The name of the lock.
    pub name: String,
    /// The token of the grant.
    pub token: Token,
    /// Whether the release ended the grant.
    pub released: bool,
    /// Why the grant had already ended, if known.
    pub reason: Option<v1::LossReason>,
    /// Whether the lock is still held, because another lock in an all-or-nothing release had already ended.
    pub still_held: bool,
}

/// The outcome of closing a lease or session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeaseClosed {
    /// Whether this call closed the lease or session. If not, it had already ended.
    pub closed: bool,
    /// The number of grants that ended with the lease or session.
    pub grants_ended: u32,
}

/// The outcome of setting the value of a grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueSet {
    /// The value was set.
    Set {
        /// The version of the value.
        version: u64,
    },
    /// The version did not match. Nothing was changed.
    Conflict {
        /// The current version.
        version: u64,
    },
    /// The grant has ended. Nothing was changed.
    NotHeld {
        /// Why it ended, if known.
        reason: Option<v1::LossReason>,
    },
}

impl From<v1::SetValueResponse> for ValueSet {
    fn from(response: v1::SetValueResponse) -> Self {
        let version = response.version;
        match (response.set, response.not_held) {
            (true, _) => Self::Set { version },
            (false, true) => Self::NotHeld { reason: reason_if_known(response.reason()) },
            (false, false) => Self::Conflict { version },
        }
    }
}

/// The direction of a conversion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Convert {
    /// From shared to exclusive.
    ToExclusive,
    /// From exclusive to shared.
    ToShared,
}
