//! JSON for the history of a lock.

use std::num::NonZeroU64;

use leasehold_proto::v1::{HistoryEntry, HistoryResponse, Mode};
use serde::Serialize;

use crate::{ModeJson, non_empty, reason_name};

/// The current and recent holders of a lock.
#[derive(Debug, Serialize)]
pub struct HistoryJson<'a> {
    entries: Vec<HistoryEntryJson<'a>>,
    since_unix_ms: u64,
    now_unix_ms: u64,
    truncated: bool,
    tracked: bool,
    failed_tries: u64,
    last_failed_try_unix_ms: Option<u64>,
}

impl<'a> From<&'a HistoryResponse> for HistoryJson<'a> {
    fn from(history: &'a HistoryResponse) -> Self {
        Self {
            entries: history.entries.iter().map(Into::into).collect(),
            since_unix_ms: history.since_unix_ms,
            now_unix_ms: history.now_unix_ms,
            truncated: history.truncated,
            tracked: history.tracked,
            failed_tries: history.failed_tries,
            last_failed_try_unix_ms: history.last_failed_try_unix_ms,
        }
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct HistoryEntryJson<'a> {
    token: Option<String>,
    owner: &'a str,
    #[serde(flatten)]
    mode: Option<ModeJson>,
    waited_ms: Option<u64>,
    acquired_unix_ms: Option<u64>,
    held_ms: Option<u64>,
    ended_unix_ms: Option<u64>,
    reason: Option<String>,
    note: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reserved_ms: Option<NonZeroU64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    exit_status: Option<i32>,
    principal: Option<&'a str>,
}

impl<'a> From<&'a HistoryEntry> for HistoryEntryJson<'a> {
    fn from(entry: &'a HistoryEntry) -> Self {
        Self {
            token: (entry.token != 0).then(|| entry.token.to_string()),
            owner: &entry.owner,
            mode: (entry.mode() != Mode::Unspecified).then(|| ModeJson::new(entry.mode(), entry.permits, entry.limit)),
            waited_ms: entry.waited_ms,
            acquired_unix_ms: entry.acquired_unix_ms,
            held_ms: entry.held_ms,
            ended_unix_ms: entry.ended_unix_ms,
            reason: reason_name(entry.reason()),
            note: non_empty(&entry.note),
            reserved_ms: NonZeroU64::new(entry.reserved_ms),
            exit_status: entry.exit_status,
            principal: non_empty(&entry.principal),
        }
    }
}
