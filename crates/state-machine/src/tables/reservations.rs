//! Reservations. A grant that ends before its minimum hold leaves one, which blocks the same requests (M105).

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::change_tracker::DirtyState;
use super::deadlines::ExpiryItem;
use super::keys::{LockKey, RowKey};
use super::permit_slots::{PermitSlot, Slots};
use super::schema::Tables;
use crate::codec::tail::{self, tail};
use crate::{FencingToken, LEVEL_SLOT_LISTS, LogTime, Mode};

/// Keyed by the token of the grant.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Reservation {
    pub(crate) lock: LockKey,
    pub(crate) mode: Mode,
    pub(crate) permit_slot: Option<PermitSlot>,
    pub(crate) owner: Arc<str>,
    /// End of the minimum hold, inclusive.
    pub(crate) until: LogTime,
    #[serde(skip)]
    pub(crate) slot_list: Vec<PermitSlot>,
    #[serde(skip)]
    pub(crate) dirty_state: DirtyState,
}

tail!(Reservation { 1 => slot_list since LEVEL_SLOT_LISTS, });

impl Reservation {
    pub(crate) fn slots(&self) -> Slots<'_> {
        Slots(self.permit_slot, &self.slot_list)
    }
}

impl Tables {
    /// Iterates over the reservations of a lock, starting with the one that ends first.
    pub(crate) fn reservations_of(
        &self,
        lock: &LockKey,
    ) -> impl DoubleEndedIterator<Item = (FencingToken, &Reservation)> {
        let lock = if self.reservations.len() == 0 { None } else { self.locks.get(lock) };
        let tokens = lock.into_iter().flat_map(|lock| lock.reservations());
        tokens.map(|token| (token, self.reservations.get(&token).expect("a lock's reservations exist")))
    }

    pub(crate) fn insert_reservation(&mut self, token: FencingToken, mut reservation: Reservation) {
        reservation.dirty_state = self.tracker.record_insert(RowKey::Reservation(token));
        self.index_reservation(token, reservation);
    }

    /// Like `insert_reservation`, but without change tracking. Also used for restored rows.
    pub(super) fn index_reservation(&mut self, token: FencingToken, reservation: Reservation) {
        self.deadlines.insert(reservation.until, ExpiryItem::Reservation(token));
        self.locks.update_or_insert(&reservation.lock, |lock| lock.add_reservation(token, &reservation));
        let namespace = self.find_or_insert_namespace(&self.intern_namespace(reservation.lock.namespace()));
        self.namespaces.row_mut(namespace).value.lease_count += 1;
        self.reservations.insert_new(token, reservation);
    }

    pub(crate) fn remove_reservation(&mut self, token: FencingToken) -> Reservation {
        let removed = self.reservations.remove(&token).expect("the reservation exists");
        self.tracker.record_removal(removed.dirty_state, || RowKey::Reservation(token), || tail::encode(&removed));
        self.deadlines.remove(removed.until, ExpiryItem::Reservation(token));
        let lock = self.locks.find(&removed.lock).expect("a reserved lock exists");
        self.locks.update(lock, |lock| lock.remove_reservation(token, &removed));
        self.decrement_lease_count(self.find_namespace(removed.lock.namespace()).expect("its namespace exists"));
        removed
    }
}
