//! The history of a lock.

use std::cmp::Reverse;

use leasehold_proto::v1;
use leasehold_state_machine::{HISTORY_GRANTS_MAX, LISTED_MAX, LockHistory};

use super::ReadCalls;
use crate::auth::ClientContext;
use crate::calls::context::{CallTiming, applied_index, state_lag_ms};
use crate::error::CallResult;
use crate::{convert, validate};

impl ReadCalls {
    /// Returns the current and recent holders of a lock. Linearizable.
    pub(crate) async fn history(
        &self,
        message: v1::HistoryRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::HistoryResponse> {
        let namespace = validate::namespace(message.namespace)?;
        validate::lock_name("name", &message.name)?;
        let limit = validate::item_count("limit", message.limit)?;
        let clock = self.context.prepare_read(false, time, &client, &namespace).await?;
        let (recorded, lock, read_index) = {
            let state = self.context.authorized_state(&client, &namespace)?;
            let lock = state.get_lock_truncated(&namespace, &message.name, LISTED_MAX);
            let lock = lock.unwrap_or_else(|| convert::free_lock_view(namespace, message.name));
            let recorded = state.lock_history(&lock.namespace, &lock.name).map(LockHistory::decoded);
            (recorded, lock.advanced_by(state_lag_ms(&state, clock)), applied_index(&state))
        };
        self.wait_for_events(read_index).await?;
        let mut response = self.event_bus.history(&lock, read_index, limit).await;
        if let Some(recorded) = recorded {
            merge_recorded(&mut response, &recorded, limit);
            if let Some(failed) = self.statistics.failed_tries().await.remove(&(lock.namespace, lock.name)) {
                (response.failed_tries, response.last_failed_try_unix_ms) = (failed.count, Some(failed.last_unix_ms));
            }
        }
        Ok(response)
    }
}

/// Adds the replicated history of a tracked lock to this node's recent events, which may reach further back.
fn merge_recorded(response: &mut v1::HistoryResponse, recorded: &LockHistory, limit: usize) {
    let entries = &mut response.entries;
    // Waits have no token. Both sources end with the same wait, so the newest ones are the duplicates.
    entries.extract_if(.., |entry| entry.token == 0).take(recorded.waits.len()).for_each(drop);
    entries.extend(recorded.waits.iter().rev().map(|record| convert::recorded_entry(recorded, record)));
    for grant in recorded.grants.iter().map(|record| convert::recorded_entry(recorded, record)) {
        match entries.iter_mut().find(|entry| entry.token == grant.token) {
            Some(entry) => {
                *entry = v1::HistoryEntry {
                    held_ms: grant.held_ms.or(entry.held_ms),
                    note: std::mem::take(&mut entry.note),
                    reserved_ms: grant.reserved_ms.max(entry.reserved_ms),
                    ..grant
                }
            }
            None => entries.push(grant),
        }
    }
    entries.sort_by_key(|entry| Reverse((entry.ended_unix_ms.unwrap_or(u64::MAX), entry.token)));
    response.truncated |= entries.len() > limit;
    entries.truncate(limit);
    let oldest_kept = recorded.grants.front().filter(|_| recorded.grant_count > HISTORY_GRANTS_MAX as u64);
    let since_unix_ms =
        oldest_kept.and_then(|record| record.granted).map_or(recorded.since_unix_ms, |(_, unix_ms)| unix_ms);
    (response.tracked, response.since_unix_ms) = (true, response.since_unix_ms.min(since_unix_ms));
}
