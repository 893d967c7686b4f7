//! The minimum hold: starts, ends and describes reservations (RULES.md, M104 to M107).

use super::state::StateMachine;
use crate::tables::change_tracker::DirtyState;
use crate::tables::keys::LockKey;
use crate::tables::reservations::Reservation;
use crate::tables::rows::{Grant, RenewalState};
use crate::{FencingToken, LossReason, ReservationView};

impl StateMachine {
    /// Returns the length of the reservation that a grant leaves if it ends now, or 0. A cancelled grant was never
    /// used, and its reservation would block the next attempt of the same request.
    #[inline]
    pub(super) fn reservation_ms(&self, grant: &Grant, reason: LossReason) -> u64 {
        if grant.details.min_hold_ms == 0 {
            return 0;
        }
        let until = grant.granted_at.plus_ms(grant.details.min_hold_ms);
        if self.tables.is_due(until) || matches!(reason, LossReason::Forced | LossReason::Cancelled) {
            return 0;
        }
        // The deadline is inclusive.
        self.now().ms_until(until).saturating_add(1)
    }

    /// Reserves the lock of a grant that has just ended, for the rest of its minimum hold.
    pub(super) fn reserve_lock(&mut self, lock: &LockKey, token: FencingToken, grant: &Grant) {
        let until = grant.granted_at.plus_ms(grant.details.min_hold_ms);
        let reservation = Reservation {
            lock: lock.clone(),
            mode: grant.mode,
            permit_slot: grant.permit_slot,
            owner: grant.owner.clone(),
            until,
            slot_list: grant.details.slot_list.clone(),
            dirty_state: DirtyState::default(),
        };
        self.tables.insert_reservation(token, reservation);
    }

    /// Returns the reason with which the release of a hold ends one of its grants (M117).
    pub(super) fn hold_end_reason(&self, grant: &Grant) -> LossReason {
        let is_unused = self.tables.lease_of(grant).value.renewal_state == RenewalState::UNCONFIRMED_HOLD;
        if is_unused { LossReason::Cancelled } else { LossReason::Released }
    }

    pub(super) fn end_reservation(&mut self, token: FencingToken) {
        let reservation = self.tables.remove_reservation(token);
        self.freed_locks.insert(reservation.lock);
    }

    /// Ends the due reservations of a lock, as far as the entry's side-effect budget allows.
    pub(super) fn expire_reservations_if_due(&mut self, lock: &LockKey) {
        while self.side_effects_left > 0 {
            let first = self.tables.reservations_of(lock).next();
            let Some((token, _)) = first.filter(|(_, first)| self.tables.is_due(first.until)) else { return };
            self.consume_side_effect_budget(1);
            self.end_reservation(token);
        }
    }

    /// Iterates over the reservations of a lock, starting with the one that ends first.
    pub(super) fn reservation_views(&self, lock: &LockKey) -> impl DoubleEndedIterator<Item = ReservationView> {
        self.tables.reservations_of(lock).map(|(token, reservation)| ReservationView {
            token,
            owner: reservation.owner.to_string(),
            mode: reservation.mode,
            slots: reservation.slots().numbers(),
            // The deadline is inclusive.
            left_ms: self.now().ms_until(reservation.until) + 1,
        })
    }
}
