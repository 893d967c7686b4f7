//! Lock modes: marker types for modes known at compile time, and values for modes chosen at run time.

use leasehold_proto::v1;

use crate::ids::Token;

/// The mode of a lock with a single holder, [`Guard<Exclusive>`](crate::Guard). The default for a lock builder.
#[derive(Debug, Clone, Copy)]
pub enum Exclusive {}

/// The mode of a lock that many holders can share, [`Guard<Shared>`](crate::Guard).
#[derive(Debug, Clone, Copy)]
pub enum Shared {}

/// The mode of a lock with a limited number of permits, [`Guard<Permits>`](crate::Guard).
#[derive(Debug, Clone, Copy)]
pub enum Permits {}

/// The lock is attached to a session. The default for a lock builder.
#[derive(Debug, Clone, Copy)]
pub enum InSession {}

/// The lock has its own lease, with its own TTL and renewals.
#[derive(Debug, Clone, Copy)]
pub enum OwnLease {}

/// How a lock is requested or held.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum LockMode {
    /// The lock has a single holder.
    Exclusive,
    /// Others can share the lock.
    Shared,
    /// The lock is a counting semaphore.
    Permits {
        /// The number of permits to acquire, at least 1.
        permits: u32,
        /// The total number of permits. The first request for the lock sets it, and all holders and waiters must use
        /// the same value.
        limit: u32,
    },
}

impl LockMode {
    /// Returns whether a lock can be held in this mode while it has holders in the modes `others`.
    pub fn is_compatible_with(self, others: impl IntoIterator<Item = Self>) -> bool {
        let mut used = 0;
        others.into_iter().all(|other| match (self, other) {
            (Self::Shared, Self::Shared) => true,
            (Self::Permits { permits, limit }, Self::Permits { permits: held, .. }) => {
                used += u64::from(held);
                used + u64::from(permits) <= u64::from(limit)
            }
            _ => false,
        })
    }

    fn from_wire(mode: v1::Mode, permits: u32, limit: u32) -> Self {
        match mode {
            v1::Mode::Shared => Self::Shared,
            v1::Mode::Permits => Self::Permits { permits, limit },
            v1::Mode::Exclusive | v1::Mode::Unspecified => Self::Exclusive,
        }
    }
}

impl From<&v1::Holder> for LockMode {
    fn from(holder: &v1::Holder) -> Self {
        Self::from_wire(holder.mode(), holder.permits, holder.limit)
    }
}

/// A lock to acquire, and its mode.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct LockSpec {
    /// The name: 1 to 512 bytes without control characters.
    pub name: String,
    /// The mode to acquire the lock in.
    pub mode: LockMode,
}

impl LockSpec {
    /// Returns a request for the lock `name` in exclusive mode.
    pub fn exclusive(name: impl Into<String>) -> Self {
        Self { name: name.into(), mode: LockMode::Exclusive }
    }

    /// Returns a request for the lock `name` in shared mode.
    pub fn shared(name: impl Into<String>) -> Self {
        Self { name: name.into(), mode: LockMode::Shared }
    }

    /// Returns a semaphore request for `permits` out of `limit`.
    pub fn permits(name: impl Into<String>, permits: u32, limit: u32) -> Self {
        Self { name: name.into(), mode: LockMode::Permits { permits, limit } }
    }

    pub(crate) fn to_wire(&self) -> v1::LockRequest {
        let (mode, permits, limit) = match self.mode {
            LockMode::Exclusive => (v1::Mode::Exclusive, 0, 0),
            LockMode::Shared => (v1::Mode::Shared, 0, 0),
            LockMode::Permits { permits, limit } => (v1::Mode::Permits, permits, limit),
        };
        v1::LockRequest { name: self.name.clone(), mode: mode.into(), permits, limit }
    }
}

impl<S: Into<String>> From<S> for LockSpec {
    /// Returns a request for the lock `name` in exclusive mode.
    fn from(name: S) -> Self {
        Self::exclusive(name)
    }
}

/// A lock that was granted.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct GrantInfo {
    /// The name of the lock.
    pub name: String,
    /// The mode in which the lock is held.
    pub mode: LockMode,
    /// The fencing token of the grant.
    pub token: Token,
}

/// The slots of an acquire's grants, by lock name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Slots(Box<[(String, Vec<u32>)]>);

impl Slots {
    pub(crate) fn from_wire(grants: &[v1::Grant]) -> Self {
        // A node of 0.7.0 sets only `slot`.
        let slots = |grant: &v1::Grant| grant.slot.map_or_else(|| grant.slots.clone(), |slot| vec![slot]);
        let with_slots = grants.iter().filter(|grant| grant.slot.is_some() || !grant.slots.is_empty());
        Self(with_slots.map(|grant| (grant.name.clone(), slots(grant))).collect())
    }

    pub(crate) fn all(&self, name: &str) -> &[u32] {
        self.0.iter().find(|(lock, _)| lock == name).map_or(&[], |(_, slots)| slots)
    }

    /// Returns the slot of a grant of one permit.
    pub(crate) fn get(&self, name: &str) -> Option<u32> {
        if let [slot] = self.all(name) { Some(*slot) } else { None }
    }
}

impl From<&v1::Grant> for GrantInfo {
    fn from(grant: &v1::Grant) -> Self {
        let mode = LockMode::from_wire(grant.mode(), grant.permits, grant.limit);
        Self { name: grant.name.clone(), mode, token: Token(grant.token) }
    }
}
