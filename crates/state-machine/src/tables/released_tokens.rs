//! Which grants were ended by a release, for as long as that release may be sent again.
//!
//! The answer to a release can be lost. Whoever sends it again must hear that it worked, however many holders the lock
//! has had since. The table of losses cannot tell that, because it has one loss for each lock.
//!
//! Releases are the most frequent command, so this costs one bit for each, as in [`super::releases`]. These bits are
//! forgotten by log time, not by number: a lock can be released long after its token was made, and a million others in
//! the next minute. So there is a set of rows for each period, and a row takes less memory than the grant whose release
//! made it.

use std::collections::BTreeMap;

use super::all::Tables;
use super::keys::RowKey;
use super::ledger::{Ledger, Stamp};
use super::releases::{Bits, Row, place};
use crate::{FencingToken, LogTime, REMEMBER_MS, codec};

/// How many old rows a release forgets. With more than one, there are ever fewer of them.
const FORGOTTEN_PER_RELEASE: usize = 2;

/// The period of a release, and the row of its token within it. The oldest period comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Place {
    pub(crate) period: u64,
    pub(crate) row: u64,
}

impl Place {
    /// Whether its period has begun.
    pub(crate) fn is_begun(self, now: LogTime) -> bool {
        self.period <= period(now)
    }
}

/// The period that a moment belongs to. What happened [`REMEMBER_MS`] ago belongs to this one or to the one before.
fn period(at: LogTime) -> u64 {
    at.0 / REMEMBER_MS
}

#[derive(Debug, Default)]
pub(crate) struct ReleasedTokens(BTreeMap<Place, Row>);

impl ReleasedTokens {
    pub(crate) fn contains(&self, token: FencingToken, now: LogTime) -> bool {
        let ((row, word, bit), now) = (place(token.0), period(now));
        let in_period = |period| self.0.get(&Place { period, row }).is_some_and(|row| row.bits[word] & bit != 0);
        in_period(now) || now.checked_sub(1).is_some_and(in_period)
    }

    /// Remembers a release, and forgets some rows that are too old.
    fn insert(&mut self, token: FencingToken, now: LogTime, ledger: &mut Ledger) {
        let period = period(now);
        for _ in 0..FORGOTTEN_PER_RELEASE {
            let Some(oldest) = self.0.first_entry().filter(|oldest| oldest.key().period + 1 < period) else { break };
            let (key, row) = oldest.remove_entry();
            ledger.note_removed(row.stamp, || RowKey::ReleasedTokens(key), || codec::encode(&row.bits));
        }
        let (row, word, bit) = place(token.0);
        let key = Place { period, row };
        let new = || Row { bits: Bits::default(), stamp: ledger.note_added(RowKey::ReleasedTokens(key)) };
        let Row { bits, stamp } = self.0.entry(key).or_insert_with(new);
        *stamp = ledger.note_change(*stamp, || RowKey::ReleasedTokens(key), || codec::encode(bits));
        bits[word] |= bit;
    }

    pub(crate) fn row(&self, key: Place) -> Option<&Row> {
        self.0.get(&key)
    }

    pub(crate) fn row_mut(&mut self, key: Place) -> Option<&mut Row> {
        self.0.get_mut(&key)
    }

    /// All rows in order.
    pub(crate) fn rows(&self) -> impl Iterator<Item = Place> + '_ {
        self.0.keys().copied()
    }

    /// All tokens that are remembered, each with the row that it lies in.
    pub(crate) fn tokens(&self) -> impl Iterator<Item = (Place, FencingToken)> + '_ {
        self.0.iter().flat_map(|(key, row)| row.numbers(key.row).map(|token| (*key, FencingToken(token))))
    }

    /// Adds a row that was read back.
    pub(crate) fn restore(&mut self, key: Place, bits: Bits) {
        self.0.insert(key, Row { bits, stamp: Stamp::default() });
    }
}

impl Tables {
    /// Remembers that a grant was released.
    pub(crate) fn put_released_token(&mut self, token: FencingToken) {
        self.released_tokens.insert(token, self.header.now, &mut self.ledger);
    }
}
