//! Why locks were last lost, for the youngest losses, at most one for each lock.
//!
//! A loss is stored under its age, not under its lock. Neighbours by age come and go together, so they can share a page
//! of the checkpoint.

use std::collections::VecDeque;

use super::keys::{Age, LockKey};
use super::restore_error::{RestoreError, inconsistent};
use super::rows::Loss;
use crate::FencingToken;
use crate::containers::slots::SlotId;
use crate::containers::table::Table;

#[derive(Debug, Default)]
pub(crate) struct Losses {
    by_age: Table<Age, (LockKey, Loss)>,
    by_lock: Table<LockKey, SlotId>,
    by_token: Table<FencingToken, SlotId>,
    /// The oldest ages in order, as far as they were looked up. Some have gone since. All other losses are younger.
    oldest: VecDeque<Age>,
}

impl Losses {
    pub(crate) fn len(&self) -> usize {
        self.by_age.len()
    }

    pub(crate) fn of_lock(&self, lock: &LockKey) -> Option<&Loss> {
        self.by_lock.get(lock).map(|at| &self.by_age.at(*at).1)
    }

    /// The loss of the grant with this token, and its lock.
    pub(crate) fn of_token(&self, token: FencingToken) -> Option<&(LockKey, Loss)> {
        self.by_token.get(&token).map(|at| self.by_age.at(*at))
    }

    /// The lowest age. There must be a loss.
    pub(super) fn oldest(&mut self) -> Age {
        loop {
            match self.oldest.front() {
                Some(age) if self.by_age.contains_key(age) => return *age,
                Some(_) => drop(self.oldest.pop_front()),
                // Ages only grow, so this is not repeated before as many losses have gone.
                None => self.oldest.extend(self.by_age.keys()),
            }
        }
    }

    pub(crate) fn row(&self, age: Age) -> Option<&(LockKey, Loss)> {
        self.by_age.get(&age)
    }

    pub(super) fn row_mut(&mut self, age: Age) -> Option<&mut (LockKey, Loss)> {
        self.by_age.get_mut(&age)
    }

    pub(super) fn ages(&self) -> impl Iterator<Item = Age> + '_ {
        self.by_age.keys().copied()
    }

    /// Adds a loss with a new age and a new token. Returns the earlier loss of the lock, which is removed.
    #[must_use]
    pub(super) fn insert(&mut self, lock: LockKey, loss: Loss) -> Option<(LockKey, Loss)> {
        let (age, token) = (Age(loss.number), loss.token);
        let at = self.by_age.add(age, (lock.clone(), loss));
        self.by_token.add(token, at);
        let before = self.by_age.take(self.by_lock.insert(lock, at)?).value;
        self.by_token.remove(&before.1.token);
        Some(before)
    }

    pub(super) fn remove(&mut self, age: Age) -> Option<(LockKey, Loss)> {
        let (lock, loss) = self.by_age.remove(&age)?;
        self.by_token.remove(&loss.token);
        self.by_lock.remove(&lock);
        Some((lock, loss))
    }

    /// Adds a row that was read back.
    pub(super) fn restore(&mut self, age: Age, (lock, loss): (LockKey, Loss)) -> Result<(), RestoreError> {
        let known = self.by_lock.contains_key(&lock) || self.by_token.contains_key(&loss.token);
        if known || loss.number != age.0 {
            return Err(inconsistent(format!("loss record {} is duplicated or misnumbered", age.0)));
        }
        let before = self.insert(lock, loss);
        debug_assert!(before.is_none());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tables::ledger::Stamp;
    use crate::{LogTime, LossReason};

    /// With few locks, years can pass before the oldest is asked for, and any number of ages can lie between two
    /// losses.
    #[test]
    fn the_oldest_is_found_however_many_came_and_went() {
        let mut losses = Losses::default();
        for (number, name) in [(1, "a"), (1 << 40, "a"), (1 << 41, "b"), (1 << 42, "c")] {
            let (token, reason) = (FencingToken(number), LossReason::Released);
            let loss = Loss { number, token, reason, at: LogTime(0), note: None, stamp: Stamp::default() };
            drop(losses.insert(LockKey::new("n", name), loss));
        }
        for number in [1 << 40, 1 << 41, 1 << 42] {
            assert_eq!(losses.oldest(), Age(number));
            losses.remove(Age(number));
        }
    }
}
