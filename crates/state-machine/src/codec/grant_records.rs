//! The grants in the history of a tracked lock, kept in encoded form once they have ended.
//!
//! The row of a busy lock is encoded for every state hash and checkpoint. Encoding all of its records each time cost
//! more than recording them.

use std::collections::VecDeque;

use serde::Deserialize;

use super::tail::Tail as _;
use super::value::{decode_prefix, encode_into, encode_with_capacity};
use crate::{FencingToken, HISTORY_GRANTS_MAX, HistoryRecord, LockHistory};

/// At most [`HISTORY_GRANTS_MAX`] records in token order: first the encoded ones, then those in `recent`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(from = "VecDeque<HistoryRecord>")]
pub struct GrantRecords {
    /// The bytes before the first offset belong to dropped records.
    encoded: Vec<u8>,
    offsets: VecDeque<usize>,
    /// Includes every grant that has not ended.
    recent: VecDeque<HistoryRecord>,
}

impl From<VecDeque<HistoryRecord>> for GrantRecords {
    fn from(recent: VecDeque<HistoryRecord>) -> Self {
        Self { recent, ..Self::default() }
    }
}

impl GrantRecords {
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = HistoryRecord> {
        let decode = |offset: &usize| decode_prefix(&mut &self.encoded[*offset..]).expect("`push` encoded the record");
        self.offsets.iter().map(decode).chain(self.recent.iter().cloned())
    }

    fn len(&self) -> usize {
        self.offsets.len() + self.recent.len()
    }

    fn dropped_bytes(&self) -> usize {
        self.offsets.front().copied().unwrap_or(self.encoded.len())
    }

    /// Appends a record, and drops the oldest one if there is no room.
    pub(crate) fn push(&mut self, record: HistoryRecord) {
        if self.len() >= HISTORY_GRANTS_MAX && self.offsets.pop_front().is_none() {
            self.recent.pop_front();
        }
        let dropped = self.dropped_bytes();
        if dropped > self.encoded.len() / 4 {
            self.encoded.drain(..dropped);
            self.offsets.iter_mut().for_each(|offset| *offset -= dropped);
        }
        let ended_count = self.recent.iter().take_while(|record| record.end.is_some()).count();
        for ended in self.recent.drain(..ended_count) {
            self.offsets.push_back(self.encoded.len());
            encode_into(&mut self.encoded, &ended);
        }
        self.recent.push_back(record);
    }

    /// Returns the record of a current grant, unless it was dropped.
    pub(crate) fn current_mut(&mut self, token: FencingToken) -> Option<&mut HistoryRecord> {
        self.recent.iter_mut().rfind(|record| record.granted.is_some_and(|(found, _)| found == token))
    }
}

impl LockHistory<GrantRecords> {
    #[must_use]
    pub fn decoded(&self) -> LockHistory {
        let fixed_fields = super::decode(&self.encode_fixed_fields()).expect("both forms have the same encoding");
        LockHistory {
            is_confidential: self.is_confidential,
            reserved_ms: self.reserved_ms.clone(),
            exit_statuses: self.exit_statuses.clone(),
            failure_streak: self.failure_streak,
            last_success_unix_ms: self.last_success_unix_ms,
            has_last_run_succeeded: self.has_last_run_succeeded,
            ..fixed_fields
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = self.encode_fixed_fields();
        self.write_tail(&mut out);
        out
    }

    /// Returns the same bytes as serializing [`Self::decoded`].
    fn encode_fixed_fields(&self) -> Vec<u8> {
        let Self {
            since_unix_ms,
            last_granted_unix_ms,
            last_released_unix_ms,
            grant_count,
            expired_count,
            grants,
            waits,
            ..
        } = self;
        let head =
            (since_unix_ms, last_granted_unix_ms, last_released_unix_ms, grant_count, expired_count, grants.len());
        let mut out = encode_with_capacity(&head, grants.encoded.len() + 256);
        out.extend_from_slice(&grants.encoded[grants.dropped_bytes()..]);
        grants.recent.iter().for_each(|record| encode_into(&mut out, record));
        encode_into(&mut out, waits);
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{LossReason, Mode, RecordEnd};

    #[test]
    fn records_match_a_plain_queue_while_some_grants_never_end() {
        let (mut actual, mut expected) = (LockHistory::<GrantRecords>::default(), <LockHistory>::default());
        for number in 1..1_000 {
            let (granted, owner) = (Some((FencingToken(number), number)), "o".repeat(number as usize % 9).into());
            let mut record =
                HistoryRecord { granted, owner, principal: String::new(), mode: Mode::Shared, waited_ms: 0, end: None };
            actual.grants.push(record.clone());
            if number % 170 > 0 {
                let reason = LossReason::Released;
                record.end = Some(RecordEnd { unix_ms: number, held_ms: 1, reason, note: String::new() });
                *actual.grants.current_mut(FencingToken(number)).unwrap() = record.clone();
            }
            expected.grants.push_back(record);
            expected.grants.drain(..expected.grants.len().saturating_sub(HISTORY_GRANTS_MAX));
            assert!(actual.grants.iter().eq(expected.grants.clone()), "after grant {number}");
            assert_eq!(actual.encode(), crate::codec::encode(&expected));
            assert!(actual.grants.encoded.len() < 2 * actual.encode().len());
        }
    }
}
