//! What is remembered of grants and leases that have ended.
//!
//! Releases are the most frequent ends, so they cost one bit each. A row for each released lease, found by hash, would
//! be fetched from memory again only to be forgotten, which takes an eighth of the time of `apply`.
//!
//! Released leases are kept for at least as many leases as other ends. Released tokens are kept for as long as the
//! release may be sent again: its sender must hear that it worked, however many holders the lock has had since. These
//! are forgotten by log time, because a lock can be released long after its token was made, and a million others in the
//! next minute. So there is a set of rows for each period.

use super::all::Tables;
use super::bit_rows::NUMBERS_PER_ROW;
use super::keys::{Age, LockKey, Place, RowKey};
use super::rows::{LeaseEnd, Loss};
use crate::codec::tail;
use crate::{FencingToken, LeaseId, LossReason, REMEMBER_MS};

/// How many old rows of tokens a release forgets. With more than one, there are ever fewer of them.
const FORGOTTEN_PER_RELEASE: usize = 2;

/// Whether a row of released leases is kept: until `max` leases were made after those of the row.
fn is_kept(row: u64, next_lease: u64, max: usize) -> bool {
    (row + 1).saturating_mul(NUMBERS_PER_ROW).saturating_add(max as u64) > next_lease
}

impl Tables {
    fn next_age(&mut self) -> u64 {
        self.header.next_loss += 1;
        self.header.next_loss - 1
    }

    /// Remembers why a lock was lost, and forgets the oldest loss beyond `max`.
    pub(crate) fn put_loss(&mut self, lock: LockKey, token: FencingToken, reason: LossReason, note: &str, max: usize) {
        let (number, note) = (self.next_age(), (!note.is_empty()).then(|| note.into()));
        let stamp = self.ledger.note_added(RowKey::Loss(Age(number)));
        let before = self.losses.insert(lock, Loss { number, token, reason, at: self.now(), note, stamp });
        self.note_loss_removed(before);
        if self.losses.len() > max {
            let oldest = self.losses.oldest();
            let oldest = self.losses.remove(oldest);
            self.note_loss_removed(oldest);
        }
    }

    fn note_loss_removed(&mut self, row: Option<(LockKey, Loss)>) {
        if let Some(row @ (_, loss)) = &row {
            self.ledger.note_removed(loss.stamp, || RowKey::Loss(Age(loss.number)), || tail::encode(row));
        }
    }

    /// The row of bits for a lease, if its release is remembered there. Those of sessions are not.
    fn release_row(&self, lease: LeaseId, max: usize) -> Option<u64> {
        let row = lease.0 as u64 / NUMBERS_PER_ROW;
        (!lease.is_session() && is_kept(row, self.header.next_lease, max)).then_some(row)
    }

    /// Remembers why a lease ended, and forgets the oldest ends beyond `max`.
    pub(crate) fn put_lease_end(&mut self, lease: LeaseId, reason: LossReason, max: usize) {
        if reason == LossReason::Released
            && let Some(row) = self.release_row(lease, max)
        {
            let is_old = |row| !is_kept(row, self.header.next_lease, max);
            self.releases.forget(usize::MAX, is_old, RowKey::Released, &mut self.ledger);
            return self.releases.insert(row, lease.0 as u64, RowKey::Released, &mut self.ledger);
        }
        let end = LeaseEnd { number: self.next_age(), reason };
        self.lease_ends.remove(lease, &mut self.ledger);
        self.lease_ends.insert(lease, end, &mut self.ledger);
        if self.lease_ends.len() > max {
            let oldest = self.lease_ends.oldest().expect("there are too many");
            self.lease_ends.remove(oldest, &mut self.ledger);
        }
    }

    /// Why a lease ended, if that is remembered.
    pub(crate) fn lease_end(&self, lease: LeaseId, max: usize) -> Option<LossReason> {
        let released = || self.release_row(lease, max).is_some_and(|row| self.releases.contains(row, lease.0 as u64));
        self.lease_ends.get(lease).map(|end| end.reason).or_else(|| released().then_some(LossReason::Released))
    }

    /// The current period. What happened [`REMEMBER_MS`] ago belongs to this one or to the one before.
    pub(super) fn period(&self) -> u64 {
        self.now().0 / REMEMBER_MS
    }

    /// Remembers that a grant was released, and forgets some rows that are too old.
    pub(crate) fn put_released_token(&mut self, token: FencingToken) {
        let place = Place { period: self.period(), row: token.0 / NUMBERS_PER_ROW };
        let is_old = |old: Place| old.period + 1 < place.period;
        self.released_tokens.forget(FORGOTTEN_PER_RELEASE, is_old, RowKey::ReleasedTokens, &mut self.ledger);
        self.released_tokens.insert(place, token.0, RowKey::ReleasedTokens, &mut self.ledger);
    }

    pub(crate) fn was_released(&self, token: FencingToken) -> bool {
        let (now, row) = (self.period(), token.0 / NUMBERS_PER_ROW);
        let in_period = |period| self.released_tokens.contains(Place { period, row }, token.0);
        in_period(now) || now.checked_sub(1).is_some_and(in_period)
    }
}
