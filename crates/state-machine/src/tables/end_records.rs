//! Records of ended grants and leases.
//!
//! Most grants and leases end by release, so a release is recorded as a single bit. With a hashed row per released
//! lease, pruning would have to fetch each row from memory again, which takes an eighth of the time in `apply`.
//!
//! The record of a released lease is retained for at least as many subsequent leases as other end records are. The
//! record of a released token is retained for as long as the release may be retried, because the retry must report
//! success however many holders the lock has had since.
//!
//! Token records are pruned by log time rather than in token order, because a lock can be released long after its token
//! was issued, and a million other locks within the next minute. Log time is therefore divided into buckets of
//! `REQUEST_RETENTION_MS`, and each bucket has its own set of rows.

use super::bitmap::{BITS_PER_ROW, Bitmap};
use super::change_tracker::ChangeTracker;
use super::keys::{LockKey, ReleasedTokensKey, RowKey, SequenceNumber};
use super::rows::{LeaseEnd, LossRecord};
use super::schema::Tables;
use crate::codec::tail;
use crate::{FencingToken, LeaseId, LossReason, REQUEST_RETENTION_MS};

/// Maximum number of expired token rows that a release prunes. More than one, so that pruning outpaces insertion.
const PRUNED_ROWS_PER_RELEASE: usize = 2;

/// Returns whether a bitmap row of released leases is still retained. A row is retained until `max` leases have been
/// created after the last one that it covers.
fn is_row_retained(row: u64, next_lease: u64, max: usize) -> bool {
    (row + 1).saturating_mul(BITS_PER_ROW).saturating_add(max as u64) > next_lease
}

impl Tables {
    fn allocate_sequence(&mut self) -> u64 {
        self.header.next_sequence += 1;
        self.header.next_sequence - 1
    }

    /// Records why a lock was lost, and evicts the oldest record if there are more than `max`.
    pub(crate) fn record_loss(
        &mut self,
        lock: LockKey,
        token: FencingToken,
        reason: LossReason,
        note: &str,
        max: usize,
    ) {
        let (sequence, note) = (self.allocate_sequence(), (!note.is_empty()).then(|| note.into()));
        let dirty_state = self.tracker.record_insert(RowKey::LossRecord(SequenceNumber(sequence)));
        let before =
            self.losses.insert(lock, LossRecord { sequence, token, reason, lost_at: self.now(), note, dirty_state });
        self.track_loss_removal(before);
        if self.losses.len() > max {
            let oldest = self.losses.oldest_sequence();
            let oldest = self.losses.remove(oldest);
            self.track_loss_removal(oldest);
        }
    }

    fn track_loss_removal(&mut self, row: Option<(LockKey, LossRecord)>) {
        if let Some(row @ (_, loss)) = &row {
            let key = || RowKey::LossRecord(SequenceNumber(loss.sequence));
            self.tracker.record_removal(loss.dirty_state, key, || tail::encode(row));
        }
    }

    /// Returns the bitmap row for a lease's release, or `None` if the lease is a session or too old.
    fn released_lease_row(&self, lease: LeaseId, max: usize) -> Option<u64> {
        let row = lease.0 as u64 / BITS_PER_ROW;
        (!lease.is_session() && is_row_retained(row, self.header.next_lease, max)).then_some(row)
    }

    /// Records why a lease ended, and evicts the oldest records beyond `max`.
    pub(crate) fn record_lease_end(&mut self, lease: LeaseId, reason: LossReason, max: usize) {
        if reason == LossReason::Released
            && let Some(row) = self.released_lease_row(lease, max)
        {
            let is_expired = |row| !is_row_retained(row, self.header.next_lease, max);
            self.released_leases.prune(usize::MAX, is_expired, RowKey::ReleasedLeases, &mut self.tracker);
            return self.released_leases.insert(row, lease.0 as u64, RowKey::ReleasedLeases, &mut self.tracker);
        }
        let end = LeaseEnd { sequence: self.allocate_sequence(), reason };
        self.lease_ends.remove(lease, &mut self.tracker);
        self.lease_ends.insert(lease, end, &mut self.tracker);
        if self.lease_ends.len() > max {
            let oldest = self.lease_ends.oldest_lease().expect("the table is not empty");
            self.lease_ends.remove(oldest, &mut self.tracker);
        }
    }

    /// Returns why a lease ended, if that is still on record.
    pub(crate) fn lease_end_reason(&self, lease: LeaseId, max: usize) -> Option<LossReason> {
        let released = || {
            self.released_lease_row(lease, max).is_some_and(|row| self.released_leases.contains(row, lease.0 as u64))
        };
        self.lease_ends.get(lease).map(|end| end.reason).or_else(|| released().then_some(LossReason::Released))
    }

    /// Returns the index of the current time bucket. Buckets are [`REQUEST_RETENTION_MS`] long, so any release that may
    /// still be retried is in this bucket or the previous one.
    pub(super) fn current_time_bucket(&self) -> u64 {
        self.now().0 / REQUEST_RETENTION_MS
    }

    pub(crate) fn record_released_token(&mut self, token: FencingToken) {
        let bucket = self.current_time_bucket();
        self.released_tokens.insert_token(bucket, token, RowKey::ReleasedTokens, &mut self.tracker);
    }

    pub(crate) fn was_released(&self, token: FencingToken) -> bool {
        self.released_tokens.contains_token(self.current_time_bucket(), token)
    }

    pub(crate) fn record_forced_reservation(&mut self, token: FencingToken) {
        let bucket = self.current_time_bucket();
        self.forced_reservations.insert_token(bucket, token, RowKey::ForcedReservations, &mut self.tracker);
    }

    pub(crate) fn was_reservation_forced(&self, token: FencingToken) -> bool {
        self.forced_reservations.contains_token(self.current_time_bucket(), token)
    }
}

impl Bitmap<ReleasedTokensKey> {
    /// Adds a token to the current time bucket, and prunes a few expired rows.
    #[inline]
    fn insert_token(
        &mut self,
        bucket: u64,
        token: FencingToken,
        row_key: fn(ReleasedTokensKey) -> RowKey,
        tracker: &mut ChangeTracker,
    ) {
        let is_expired = |old: ReleasedTokensKey| old.bucket + 1 < bucket;
        self.prune(PRUNED_ROWS_PER_RELEASE, is_expired, row_key, tracker);
        self.insert(ReleasedTokensKey { bucket, row: token.0 / BITS_PER_ROW }, token.0, row_key, tracker);
    }

    fn contains_token(&self, current_bucket: u64, token: FencingToken) -> bool {
        let in_bucket = |bucket| self.contains(ReleasedTokensKey { bucket, row: token.0 / BITS_PER_ROW }, token.0);
        in_bucket(current_bucket) || current_bucket.checked_sub(1).is_some_and(in_bucket)
    }
}
