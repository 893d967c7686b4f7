//! Builds the entries of a lock's history.

use leasehold_proto::v1;
use leasehold_state_machine::{FencingToken, HistoryRecord, LockHistory, Mode};

use super::{WireMode, wire_mode};

/// Returns an entry whose times and outcome are not set.
pub(crate) fn history_entry(token: Option<FencingToken>, owner: &str, mode: Option<Mode>) -> v1::HistoryEntry {
    let WireMode { mode, permits, limit } = mode.map(wire_mode).unwrap_or_default();
    let token = token.map_or(0, |token| token.0);
    v1::HistoryEntry { token, owner: owner.to_owned(), mode, permits, limit, ..Default::default() }
}

pub(crate) fn recorded_entry<Grants>(history: &LockHistory<Grants>, record: &HistoryRecord) -> v1::HistoryEntry {
    let ((token, acquired_unix_ms), end) = (record.granted.unzip(), record.end.as_ref());
    v1::HistoryEntry {
        principal: record.principal.clone(),
        waited_ms: Some(record.waited_ms),
        acquired_unix_ms,
        held_ms: token.and(end).map(|end| end.held_ms),
        ended_unix_ms: end.map(|end| end.unix_ms),
        reason: super::loss_reason(end.map(|end| end.reason)).into(),
        note: end.map(|end| end.note.clone()).unwrap_or_default(),
        reserved_ms: token.and_then(|token| history.reserved_ms.get(&token)).copied().unwrap_or(0),
        exit_status: token.and_then(|token| history.exit_statuses.get(&token)).copied(),
        ..history_entry(token, &record.owner, Some(record.mode))
    }
}
