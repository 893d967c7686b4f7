//! Records why locks were most recently lost, with at most one record per lock.
//!
//! Records are keyed by sequence number rather than by lock. Consecutive records are added and removed together, so
//! they can share a checkpoint page.

use std::collections::VecDeque;

use super::keys::{LockKey, SequenceNumber};
use super::restore_error::{RestoreError, inconsistency_error};
use super::rows::LossRecord;
use crate::FencingToken;
use crate::containers::slab::SlotId;
use crate::containers::table::Table;

#[derive(Debug, Default)]
pub(crate) struct LossRecords {
    by_sequence: Table<SequenceNumber, (LockKey, LossRecord)>,
    by_lock: Table<LockKey, SlotId>,
    by_token: Table<FencingToken, SlotId>,
    /// Cache of the lowest sequence numbers, in ascending order. Some may have been removed since. All other records
    /// are newer.
    oldest_sequence: VecDeque<SequenceNumber>,
}

impl LossRecords {
    pub(crate) fn len(&self) -> usize {
        self.by_sequence.len()
    }

    pub(crate) fn get_by_lock(&self, lock: &LockKey) -> Option<&LossRecord> {
        self.by_lock.get(lock).map(|slot| &self.by_sequence.value_at(*slot).1)
    }

    /// Returns the lock and the loss record of the grant with this token.
    pub(crate) fn get_by_token(&self, token: FencingToken) -> Option<&(LockKey, LossRecord)> {
        self.by_token.get(&token).map(|slot| self.by_sequence.value_at(*slot))
    }

    /// Returns the lowest sequence number. The table must not be empty.
    pub(super) fn oldest_sequence(&mut self) -> SequenceNumber {
        loop {
            match self.oldest_sequence.front() {
                Some(sequence) if self.by_sequence.contains_key(sequence) => return *sequence,
                Some(_) => drop(self.oldest_sequence.pop_front()),
                // Refill the cache. Sequence numbers only increase, so the next refill happens only after all of these
                // records are removed.
                None => self.oldest_sequence.extend(self.by_sequence.keys()),
            }
        }
    }

    pub(crate) fn get_by_sequence(&self, sequence: SequenceNumber) -> Option<&(LockKey, LossRecord)> {
        self.by_sequence.get(&sequence)
    }

    pub(super) fn get_by_sequence_mut(&mut self, sequence: SequenceNumber) -> Option<&mut (LockKey, LossRecord)> {
        self.by_sequence.get_mut(&sequence)
    }

    pub(super) fn sequence_numbers(&self) -> impl Iterator<Item = SequenceNumber> + '_ {
        self.by_sequence.keys().copied()
    }

    /// Adds a record with a new sequence number and token. Removes and returns the lock's previous record.
    #[must_use]
    pub(super) fn insert(&mut self, lock: LockKey, loss: LossRecord) -> Option<(LockKey, LossRecord)> {
        let (sequence, token) = (SequenceNumber(loss.sequence), loss.token);
        let slot = self.by_sequence.insert_new(sequence, (lock.clone(), loss));
        self.by_token.insert_new(token, slot);
        let before = self.by_sequence.remove_at(self.by_lock.insert(lock, slot)?).value;
        self.by_token.remove(&before.1.token);
        Some(before)
    }

    pub(super) fn remove(&mut self, sequence: SequenceNumber) -> Option<(LockKey, LossRecord)> {
        let (lock, loss) = self.by_sequence.remove(&sequence)?;
        self.by_token.remove(&loss.token);
        self.by_lock.remove(&lock);
        Some((lock, loss))
    }

    /// Adds a row read from a checkpoint or snapshot.
    pub(super) fn restore(&mut self, sequence: SequenceNumber, row: (LockKey, LossRecord)) -> Result<(), RestoreError> {
        let (lock, loss) = row;
        let is_duplicate = self.by_lock.contains_key(&lock) || self.by_token.contains_key(&loss.token);
        if is_duplicate || loss.sequence != sequence.0 {
            return Err(inconsistency_error(format!("loss record {} is duplicated or misnumbered", sequence.0)));
        }
        let before = self.insert(lock, loss);
        debug_assert!(before.is_none());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tables::change_tracker::DirtyState;
    use crate::{LogTime, LossReason};

    /// With few locks, years can pass before a record is evicted, so gaps between sequence numbers can be arbitrarily
    /// large.
    #[test]
    fn oldest_loss_is_found_despite_sequence_gaps() {
        let mut losses = LossRecords::default();
        for (sequence, name) in [(1, "a"), (1 << 40, "a"), (1 << 41, "b"), (1 << 42, "c")] {
            let (token, reason) = (FencingToken(sequence), LossReason::Released);
            let loss = LossRecord {
                sequence,
                token,
                reason,
                lost_at: LogTime(0),
                note: None,
                dirty_state: DirtyState::default(),
            };
            drop(losses.insert(LockKey::new("n", name), loss));
        }
        for sequence in [1 << 40, 1 << 41, 1 << 42] {
            assert_eq!(losses.oldest_sequence(), SequenceNumber(sequence));
            losses.remove(SequenceNumber(sequence));
        }
    }
}
