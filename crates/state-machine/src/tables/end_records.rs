//! What is remembered of grants and leases that have ended.
//!
//! Releases are the most frequent ends, so they cost one bit each. A row for each released lease, found by hash, would
//! be fetched from memory again only to be forgotten, which takes an eighth of the time of `apply`.
//!
//! Released leases are kept for at least as many leases as other ends. Released tokens are kept for as long as the
//! release may be sent again: its sender must hear that it worked, however many holders the lock has had since. These
//! are forgotten by log time, because a lock can be released long after its token was made, and a million others in the
//! next minute. So there is a set of rows for each period.

use super::bitmap::BITS_PER_ROW;
use super::keys::{LockKey, ReleasedTokensKey, RowKey, SequenceNumber};
use super::rows::{LeaseEnd, LossRecord};
use super::schema::Tables;
use crate::codec::tail;
use crate::{FencingToken, LeaseId, LossReason, REQUEST_RETENTION_MS};

/// How many old rows of tokens a release forgets. With more than one, there are ever fewer of them.
const PRUNED_ROWS_PER_RELEASE: usize = 2;

/// Whether a row of released leases is kept: until `max` leases were made after those of the row.
fn is_retained(row: u64, next_lease: u64, max: usize) -> bool {
    (row + 1).saturating_mul(BITS_PER_ROW).saturating_add(max as u64) > next_lease
}

impl Tables {
    fn next_sequence(&mut self) -> u64 {
        self.header.next_sequence += 1;
        self.header.next_sequence - 1
    }

    /// Remembers why a lock was lost, and forgets the oldest loss beyond `max`.
    pub(crate) fn record_loss(
        &mut self,
        lock: LockKey,
        token: FencingToken,
        reason: LossReason,
        note: &str,
        max: usize,
    ) {
        let (sequence, note) = (self.next_sequence(), (!note.is_empty()).then(|| note.into()));
        let dirty_state = self.tracker.record_insert(RowKey::Loss(SequenceNumber(sequence)));
        let before =
            self.losses.insert(lock, LossRecord { sequence, token, reason, at: self.now(), note, dirty_state });
        self.track_loss_removal(before);
        if self.losses.len() > max {
            let oldest = self.losses.oldest_sequence();
            let oldest = self.losses.remove(oldest);
            self.track_loss_removal(oldest);
        }
    }

    fn track_loss_removal(&mut self, row: Option<(LockKey, LossRecord)>) {
        if let Some(row @ (_, loss)) = &row {
            self.tracker.record_removal(
                loss.dirty_state,
                || RowKey::Loss(SequenceNumber(loss.sequence)),
                || tail::encode(row),
            );
        }
    }

    /// The row of bits for a lease, if its release is remembered there. Those of sessions are not.
    fn released_lease_row(&self, lease: LeaseId, max: usize) -> Option<u64> {
        let row = lease.0 as u64 / BITS_PER_ROW;
        (!lease.is_session() && is_retained(row, self.header.next_lease, max)).then_some(row)
    }

    /// Remembers why a lease ended, and forgets the oldest ends beyond `max`.
    pub(crate) fn record_lease_end(&mut self, lease: LeaseId, reason: LossReason, max: usize) {
        if reason == LossReason::Released
            && let Some(row) = self.released_lease_row(lease, max)
        {
            let is_expired = |row| !is_retained(row, self.header.next_lease, max);
            self.released_leases.prune(usize::MAX, is_expired, RowKey::ReleasedLeases, &mut self.tracker);
            return self.released_leases.insert(row, lease.0 as u64, RowKey::ReleasedLeases, &mut self.tracker);
        }
        let end = LeaseEnd { sequence: self.next_sequence(), reason };
        self.lease_ends.remove(lease, &mut self.tracker);
        self.lease_ends.insert(lease, end, &mut self.tracker);
        if self.lease_ends.len() > max {
            let oldest = self.lease_ends.oldest_lease().expect("there are too many");
            self.lease_ends.remove(oldest, &mut self.tracker);
        }
    }

    /// Why a lease ended, if that is remembered.
    pub(crate) fn lease_end_reason(&self, lease: LeaseId, max: usize) -> Option<LossReason> {
        let released = || {
            self.released_lease_row(lease, max).is_some_and(|row| self.released_leases.contains(row, lease.0 as u64))
        };
        self.lease_ends.get(lease).map(|end| end.reason).or_else(|| released().then_some(LossReason::Released))
    }

    /// The current period. What happened [`REQUEST_RETENTION_MS`] ago belongs to this one or to the one before.
    pub(super) fn retention_period(&self) -> u64 {
        self.now().0 / REQUEST_RETENTION_MS
    }

    /// Remembers that a grant was released, and forgets some rows that are too old.
    pub(crate) fn record_released_token(&mut self, token: FencingToken) {
        let key = ReleasedTokensKey { period: self.retention_period(), row: token.0 / BITS_PER_ROW };
        let is_expired = |old: ReleasedTokensKey| old.period + 1 < key.period;
        self.released_tokens.prune(PRUNED_ROWS_PER_RELEASE, is_expired, RowKey::ReleasedTokens, &mut self.tracker);
        self.released_tokens.insert(key, token.0, RowKey::ReleasedTokens, &mut self.tracker);
    }

    pub(crate) fn was_released(&self, token: FencingToken) -> bool {
        let (now, row) = (self.retention_period(), token.0 / BITS_PER_ROW);
        let in_period = |period| self.released_tokens.contains(ReleasedTokensKey { period, row }, token.0);
        in_period(now) || now.checked_sub(1).is_some_and(in_period)
    }
}
