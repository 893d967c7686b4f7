//! Builds the entries of a lock's history.

use leasehold_proto::v1;
use leasehold_state_machine::{FencingToken, Mode};

use super::{WireMode, wire_mode};

/// Returns an entry whose times and outcome are not set.
pub(crate) fn history_entry(token: Option<FencingToken>, owner: &str, mode: Option<Mode>) -> v1::HistoryEntry {
    let WireMode { mode, permits, limit } = mode.map(wire_mode).unwrap_or_default();
    let token = token.map_or(0, |token| token.0);
    v1::HistoryEntry { token, owner: owner.to_owned(), mode, permits, limit, ..Default::default() }
}
