//! The minimum hold. A reservation is a grant that has ended and still occupies its lock.

use leasehold_state_machine::{FencingToken, LossReason, ReservationView};

use crate::Model;
use crate::rows::{Grant, LockKey};

impl Model {
    /// Keeps a grant that has just ended as a reservation, if its minimum hold still applies. Returns its length.
    pub(crate) fn reserve_if_ended_early(&mut self, token: u64, grant: &Grant, reason: LossReason) -> u64 {
        let is_early = grant.min_hold_ms > 0 && self.now <= grant.min_hold_end();
        if is_early && matches!(reason, LossReason::Released | LossReason::Expired | LossReason::LeaseClosed) {
            self.tables.add_reservation(token, grant.clone());
            let reserved_ms = grant.min_hold_end() - self.now + 1;
            self.record_reservation(&grant.lock, token, reserved_ms);
            return reserved_ms;
        }
        0
    }

    pub(crate) fn expire_overdue_reservations(&mut self, key: &LockKey) {
        for token in self.reservations_by_end(key) {
            if self.side_effect_budget > 0 && self.tables.reservations[&token].min_hold_end() < self.now {
                self.consume_side_effect_budget(1);
                self.tables.remove_reservation(token);
            }
        }
    }

    pub(crate) fn reservation_views(&self, key: &LockKey) -> Vec<ReservationView> {
        let to_view = |token| {
            let grant = &self.tables.reservations[&token];
            ReservationView {
                token: FencingToken(token),
                owner: grant.owner.clone(),
                mode: grant.mode,
                slots: grant.slots.clone(),
                // The minimum includes its last millisecond.
                left_ms: grant.min_hold_end().saturating_sub(self.now) + 1,
            }
        };
        self.reservations_by_end(key).into_iter().map(to_view).collect()
    }

    /// Returns the tokens of a lock's reservations, starting with the one that ends first.
    fn reservations_by_end(&self, key: &LockKey) -> Vec<u64> {
        let mut tokens: Vec<u64> = self.tables.reservations_of(key).map(|(token, _)| token).collect();
        tokens.sort_by_key(|token| self.tables.reservations[token].min_hold_end());
        tokens
    }
}
