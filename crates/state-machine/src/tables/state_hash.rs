//! Encodes changed rows and adds them to the state hash.
//!
//! Nodes compare this hash every 64 entries, and at most [`DIRTY_ROWS_MAX`] rows wait to be hashed. The encoded rows
//! are kept for the next checkpoint, which then only has to move a map while it holds the state lock. It sorts the rows
//! after releasing the lock. Encoding all of a checkpoint's rows under that lock would block a thread that heartbeats
//! need.

use super::change_tracker::{self, ChangedRows, DirtyRow, DirtyState};
use super::keys::{HEADER_KEY, RowKey};
use super::schema::Tables;
use crate::codec::{self, tail};

/// Maximum number of dirty rows waiting to be encoded. Encoding this many takes about 10 ms.
const DIRTY_ROWS_MAX: usize = 8_192;

impl Tables {
    /// Returns the encoded value of a row, or `None` if the row does not exist.
    pub(crate) fn encode_row(&self, key: &RowKey) -> Option<Vec<u8>> {
        match key {
            RowKey::LimitOverrides(namespace) => Some(codec::encode(&self.limit_overrides.get(namespace)?.overrides)),
            RowKey::Lease(id) => {
                self.leases.get(id).map(|lease| lease.encode(&self.namespaces, self.sole_calls.get(id)))
            }
            RowKey::Grant(token) => Some(self.grants.get(token)?.encode(&self.locks, &self.leases, &self.requests)),
            RowKey::Waiter(waiter) => self.waiters.get(waiter).map(tail::encode),
            RowKey::Request(id) => self.requests.get(id).map(|request| request.encode(self.shared_details.get(id))),
            RowKey::ClientInstance(client) => self.requests.instance(*client).map(tail::encode),
            RowKey::LossRecord(sequence) => self.losses.get_by_sequence(*sequence).map(tail::encode),
            RowKey::LeaseEnds(chunk) => self.lease_ends.chunk(*chunk).map(|chunk| codec::encode(&chunk.records)),
            RowKey::LockDelay(lock) => self.delays.get(lock).map(tail::encode),
            RowKey::ReleasedLeases(row) => self.released_leases.0.get(row).map(|row| codec::encode(&row.bits)),
            RowKey::ReleasedTokens(row) => self.released_tokens.0.get(row).map(|row| codec::encode(&row.bits)),
            RowKey::ForcedReservations(row) => self.forced_reservations.0.get(row).map(|row| codec::encode(&row.bits)),
            RowKey::RestoreRecord => self.restore_record.as_ref().map(tail::encode),
            RowKey::Principal(principal_id) => self.access.get(*principal_id).map(codec::encode),
            RowKey::AccessSettings => self.access.settings.as_ref().map(codec::encode),
            RowKey::LeaseOwner(lease) => Some(codec::encode(&self.owners.leases.get(lease)?.principal_id)),
            RowKey::WaiterOwner(waiter) => Some(codec::encode(&self.owners.waiters.get(waiter)?.principal_id)),
            RowKey::Reservation(token) => self.reservations.get(token).map(tail::encode),
            RowKey::Latch(number) => self.latches.by_number.get(number).map(tail::encode),
            RowKey::TrackedLock(lock) => self.tracked.rows.get(lock).map(|row| row.history.encode()),
            RowKey::Semaphore(lock) => self.locks.semaphores.get(lock).map(tail::encode),
        }
    }

    fn dirty_state_mut(&mut self, key: &RowKey) -> Option<&mut DirtyState> {
        Some(match key {
            RowKey::LimitOverrides(namespace) => &mut self.limit_overrides.get_mut(namespace)?.dirty_state,
            RowKey::Lease(lease) => &mut self.leases.get_mut(lease)?.dirty_state,
            RowKey::Grant(token) => &mut self.grants.get_mut(token)?.dirty_state,
            RowKey::Waiter(waiter) => &mut self.waiters.get_mut(waiter)?.dirty_state,
            RowKey::Request(request) => &mut self.requests.get_mut(request)?.dirty_state,
            RowKey::ClientInstance(client) => &mut self.requests.instance_mut(*client)?.dirty_state,
            RowKey::LossRecord(sequence) => &mut self.losses.get_by_sequence_mut(*sequence)?.1.dirty_state,
            RowKey::LeaseEnds(chunk) => &mut self.lease_ends.chunk_mut(*chunk)?.dirty_state,
            RowKey::LockDelay(lock) => &mut self.delays.get_mut(lock)?.dirty_state,
            RowKey::ReleasedLeases(row) => &mut self.released_leases.0.get_mut(row)?.dirty_state,
            RowKey::ReleasedTokens(row) => &mut self.released_tokens.0.get_mut(row)?.dirty_state,
            RowKey::ForcedReservations(row) => &mut self.forced_reservations.0.get_mut(row)?.dirty_state,
            RowKey::RestoreRecord => &mut self.restore_record.as_mut()?.dirty_state,
            RowKey::Principal(principal_id) => &mut self.access.entries.get_mut(principal_id)?.dirty_state,
            RowKey::AccessSettings => &mut self.access.settings.as_mut()?.dirty_state,
            RowKey::LeaseOwner(lease) => &mut self.owners.leases.get_mut(lease)?.dirty_state,
            RowKey::WaiterOwner(waiter) => &mut self.owners.waiters.get_mut(waiter)?.dirty_state,
            RowKey::Reservation(token) => &mut self.reservations.get_mut(token)?.dirty_state,
            RowKey::Latch(number) => &mut self.latches.by_number.get_mut(number)?.dirty_state,
            RowKey::TrackedLock(lock) => &mut self.tracked.rows.get_mut(lock)?.dirty_state,
            RowKey::Semaphore(lock) => &mut self.locks.semaphores.get_mut(lock)?.dirty_state,
        })
    }

    fn resolve_dirty_row(&mut self, key: &RowKey, clean_state: DirtyState) -> DirtyRow {
        let Some(dirty_state) = self.dirty_state_mut(key) else { return DirtyRow::Removed };
        if !dirty_state.is_dirty() {
            return DirtyRow::AlreadyHashed;
        }
        *dirty_state = clean_state;
        self.encode_row(key).map_or(DirtyRow::Removed, DirtyRow::Changed)
    }

    /// Returns the hash of all rows, including the header.
    pub(crate) fn state_hash(&mut self) -> u128 {
        let sum = self.hash_dirty_rows();
        sum.wrapping_add(change_tracker::row_hash(HEADER_KEY, &tail::encode(&self.header)))
    }

    /// Like `state_hash`, but does not cache the result.
    pub(crate) fn peek_state_hash(&self) -> u128 {
        let sum = self.tracker.peek_hash(|key| self.encode_row(key));
        sum.wrapping_add(change_tracker::row_hash(HEADER_KEY, &tail::encode(&self.header)))
    }

    pub(crate) fn hash_dirty_rows_if_needed(&mut self) {
        if self.tracker.dirty_row_count() > DIRTY_ROWS_MAX {
            self.hash_dirty_rows();
        }
    }

    fn hash_dirty_rows(&mut self) -> u128 {
        let mut tracker = std::mem::take(&mut self.tracker);
        let sum = tracker.hash_dirty_rows(|key, clean_state| self.resolve_dirty_row(key, clean_state));
        self.tracker = tracker;
        sum
    }

    /// Takes the rows that changed since the last call, excluding the header.
    pub(crate) fn take_changed_rows(&mut self) -> ChangedRows {
        self.hash_dirty_rows();
        self.tracker.take_changes()
    }

    /// Iterates over all row keys except the header's, in ascending order.
    pub(crate) fn row_keys(&self) -> impl Iterator<Item = RowKey> + '_ {
        self.leases
            .keys()
            .copied()
            .map(RowKey::Lease)
            .chain(self.grants.keys().copied().map(RowKey::Grant))
            .chain(self.waiters.keys().copied().map(RowKey::Waiter))
            .chain(self.requests.iter().map(|(id, _)| RowKey::Request(*id)))
            .chain(self.requests.instance_ids().into_iter().map(RowKey::ClientInstance))
            .chain(self.losses.sequence_numbers().map(RowKey::LossRecord))
            .chain(self.lease_ends.chunks().map(RowKey::LeaseEnds))
            .chain(self.delays.keys().cloned().map(RowKey::LockDelay))
            .chain(self.released_leases.0.keys().copied().map(RowKey::ReleasedLeases))
            .chain(self.limit_overrides.keys().cloned().map(RowKey::LimitOverrides))
            .chain(self.released_tokens.0.keys().copied().map(RowKey::ReleasedTokens))
            .chain(self.restore_record.iter().map(|_| RowKey::RestoreRecord))
            .chain(self.access.iter().map(|(principal_id, _)| RowKey::Principal(principal_id)))
            .chain(self.access.settings.iter().map(|_| RowKey::AccessSettings))
            .chain(self.owners.leases.keys().copied().map(RowKey::LeaseOwner))
            .chain(self.owners.waiters.keys().copied().map(RowKey::WaiterOwner))
            .chain(self.reservations.keys().copied().map(RowKey::Reservation))
            .chain(self.latches.by_number.keys().copied().map(RowKey::Latch))
            .chain(self.tracked.rows.keys().cloned().map(RowKey::TrackedLock))
            .chain(self.forced_reservations.0.keys().copied().map(RowKey::ForcedReservations))
            .chain(self.locks.semaphores.keys().cloned().map(RowKey::Semaphore))
    }
}
