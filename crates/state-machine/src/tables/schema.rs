//! The `Tables` struct, its accessors, and namespace bookkeeping.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::access::AccessTable;
use super::bitmap::Bitmap;
use super::change_tracker::ChangeTracker;
use super::deadlines::DeadlineIndex;
use super::details::CowDetails;
use super::keys::{LockKey, ReleasedTokensKey, WaiterId};
use super::latches::Latches;
use super::lease_ends::LeaseEndTable;
use super::limit_overrides::LimitOverridesRow;
use super::locks::LockTable;
use super::loss_records::LossRecords;
use super::owners::OwnerTable;
use super::queue::Lock;
use super::requests::RequestTable;
use super::reservations::Reservation;
use super::rows::{Grant, Header, Lease, LockDelay, RestoreRecord, Waiter};
use super::tracked_locks::TrackedLocks;
use crate::containers::interner::StringInterner;
use crate::containers::slab::SlotId;
use crate::containers::table::Table;
use crate::{FencingToken, LeaseId, LockCallId, LogTime, RequestId};

/// A namespace with leases, reservations or waiters.
#[derive(Debug, Default)]
pub(crate) struct Namespace {
    /// Number of leases and reservations, plus the number of waiters that will create a lease when granted.
    pub(crate) lease_count: u64,
    pub(crate) sessions: BTreeSet<LeaseId>,
}

/// A task within a session. Deadlock detection determines which actors wait for each other.
pub(crate) type Actor = (LeaseId, Box<str>);

#[derive(Debug, Default)]
pub(crate) struct ActorState {
    pub(crate) grant_count: usize,
    pub(crate) waits: BTreeSet<WaiterId>,
}

pub(crate) type LeaseTable = Table<LeaseId, Lease>;
pub(crate) type NamespaceTable = Table<Arc<str>, Namespace>;

#[derive(Debug, Default)]
pub(crate) struct Tables {
    pub(super) header: Header,
    pub(super) leases: LeaseTable,
    pub(super) grants: Table<FencingToken, Grant>,
    pub(super) waiters: Table<WaiterId, Waiter>,
    pub(super) requests: RequestTable,
    /// Details that all grants of a request share. They are encoded in the request's row, but kept separately in
    /// memory, because few requests have them and a field in `Request` would add 8 bytes per lock.
    pub(super) shared_details: BTreeMap<RequestId, CowDetails>,
    /// The only `Lock` call that can have returned the grant of a lease, if there is exactly one (M138). It is encoded
    /// in the lease's row. A field in `Lease` would add 16 bytes per lock.
    pub(super) sole_calls: BTreeMap<LeaseId, LockCallId>,
    pub(super) losses: LossRecords,
    pub(super) lease_ends: LeaseEndTable,
    pub(super) released_leases: Bitmap<u64>,
    pub(super) released_tokens: Bitmap<ReleasedTokensKey>,
    /// The tokens of recently force-released reservations.
    pub(super) forced_reservations: Bitmap<ReleasedTokensKey>,
    pub(super) delays: Table<LockKey, LockDelay>,
    pub(super) reservations: Table<FencingToken, Reservation>,
    pub(super) latches: Latches,
    pub(super) tracked: TrackedLocks,
    pub(super) limit_overrides: Table<Arc<str>, LimitOverridesRow>,
    pub(super) restore_record: Option<RestoreRecord>,
    pub(super) access: AccessTable,
    pub(super) owners: OwnerTable,

    // The remaining fields are derived from the rows above.
    pub(super) namespaces: NamespaceTable,
    /// Slot of the most recently used namespace, which the next command usually uses too.
    last_namespace_slot: SlotId,
    pub(super) locks: LockTable,
    /// The semaphores whose waiters are not all adjusted to their limits yet.
    pub(super) adjusting_semaphores: BTreeSet<LockKey>,
    pub(super) deadlines: DeadlineIndex,
    pub(super) delays_by_number: BTreeMap<u64, LockKey>,
    /// Number of active lock delays, plus those that grants and waiters may cause.
    pub(super) lock_delay_count: usize,
    /// Number of waiters whose priority is below the default.
    pub(super) negative_priority_count: usize,
    /// Number of leases that are sessions.
    pub(super) session_count: usize,
    pub(super) actors: BTreeMap<Actor, ActorState>,
    pub(super) owner_interner: StringInterner,
    /// A version marker for the limits, compared by pointer. It is replaced whenever a limit changes, and no two state
    /// machines share one.
    pub(super) limits_version: Arc<()>,
    pub(super) tracker: ChangeTracker,
}

/// Generates read-only accessors for the given fields.
macro_rules! getters {
    ($($field:ident: $type:ty,)*) => {$(
        pub(crate) fn $field(&self) -> &$type {
            &self.$field
        }
    )*};
}

impl Tables {
    getters! {
        header: Header,
        leases: LeaseTable,
        grants: Table<FencingToken, Grant>,
        waiters: Table<WaiterId, Waiter>,
        requests: RequestTable,
        losses: LossRecords,
        delays: Table<LockKey, LockDelay>,
        reservations: Table<FencingToken, Reservation>,
        limit_overrides: Table<Arc<str>, LimitOverridesRow>,
        restore_record: Option<RestoreRecord>,
        tracked: TrackedLocks,
        access: AccessTable,
        owners: OwnerTable,
        namespaces: NamespaceTable,
        locks: LockTable,
        adjusting_semaphores: BTreeSet<LockKey>,
        deadlines: DeadlineIndex,
        delays_by_number: BTreeMap<u64, LockKey>,
        lock_delay_count: usize,
        session_count: usize,
        actors: BTreeMap<Actor, ActorState>,
        limits_version: Arc<()>,
        tracker: ChangeTracker,
    }

    /// The header is re-encoded for every hash, so changes to it need not be tracked.
    pub(crate) fn header_mut(&mut self) -> &mut Header {
        &mut self.header
    }

    /// Code outside this module can use the lock only to wake its waiters and to scan its holders and waiters.
    pub(crate) fn lock_mut(&mut self, name: &LockKey) -> Option<&mut Lock> {
        self.locks.get_mut(name)
    }

    /// Reuses the allocation if the same owner was seen recently.
    pub(crate) fn intern_owner(&mut self, owner: &str) -> Arc<str> {
        self.owner_interner.intern(owner)
    }

    pub(crate) fn now(&self) -> LogTime {
        self.header.now
    }

    /// Returns whether `deadline` has passed.
    pub(crate) fn is_due(&self, deadline: LogTime) -> bool {
        self.now() > deadline
    }

    pub(crate) fn namespace(&self, name: &str) -> Option<&Namespace> {
        self.find_namespace(name).map(|slot| self.namespaces.value_at(slot))
    }

    pub(super) fn find_namespace(&self, name: &str) -> Option<SlotId> {
        self.namespaces.find_with_hint(self.last_namespace_slot, name)
    }

    /// Returns the shared allocation of a namespace name, which all rows in the namespace use.
    pub(crate) fn intern_namespace(&self, name: &str) -> Arc<str> {
        self.find_namespace(name).map_or_else(|| name.into(), |slot| self.namespaces.row(slot).key.clone())
    }

    /// Returns the slot of a namespace, inserting it if necessary. The caller must then add a lease to it.
    pub(crate) fn find_or_insert_namespace(&mut self, name: &Arc<str>) -> SlotId {
        self.last_namespace_slot =
            self.find_namespace(name).unwrap_or_else(|| self.namespaces.insert_new(name.clone(), Namespace::default()));
        self.last_namespace_slot
    }

    pub(crate) fn namespace_of(&self, lease: &Lease) -> &Arc<str> {
        &self.namespaces.row(lease.namespace).key
    }

    /// Returns the number of leases in a namespace, including those that its waiters will create.
    pub(crate) fn lease_count_in(&self, namespace: &str) -> u64 {
        self.namespace(namespace).map_or(0, |n| n.lease_count)
    }

    pub(super) fn decrement_lease_count(&mut self, namespace: SlotId) {
        let found = &mut self.namespaces.row_mut(namespace).value;
        found.lease_count -= 1;
        if found.lease_count == 0 {
            self.namespaces.remove_at(namespace);
        }
    }
}
