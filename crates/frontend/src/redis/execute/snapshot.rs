//! Reads the state of a program's keys.

use leasehold_redis_semantics::{CompanionKey, Entry, HeldKey, names};
use leasehold_state_machine::{ExclusiveHolder, FencingToken, HolderSummary, LogTime, StateMachine};

use crate::calls::context::state_lag_ms;
use crate::calls::locks::holder_summaries;
use crate::redis::errors::{CommandError, Result};

pub(super) fn hold_count(holder: &ExclusiveHolder) -> Option<i64> {
    // A native client can set any value, also on a lease that other locks share.
    names::decode_hold_count(&holder.value).filter(|_| !holder.is_session && holder.lease_grant_count == 1)
}

/// The state of a program's locks at one point in time.
pub(super) struct LockSnapshot {
    pub(super) holders: Vec<HolderSummary>,
    pub(super) entries: Vec<Entry>,
}

impl LockSnapshot {
    /// Remaining TTLs are as of `clock`, the result of a read barrier. `reserved` names a lock that an acquire has just
    /// found reserved for its waiters.
    pub(super) fn read(
        state: &StateMachine,
        namespace: &str,
        names: &[String],
        clock: Option<LogTime>,
        reserved: Option<&str>,
    ) -> Self {
        let (lag_ms, holders) = (state_lag_ms(state, clock), holder_summaries(state, namespace, names, clock));
        let entry = |(name, summary): (&String, &HolderSummary)| match summary {
            // To the client, the key exists but has no owner.
            HolderSummary::Free if reserved == Some(name) => Entry::InLockDelay { remaining_ms: 1 },
            HolderSummary::Free => companion_entry(state, namespace, name, lag_ms).unwrap_or(Entry::Absent),
            HolderSummary::Delayed { left_ms } => Entry::InLockDelay { remaining_ms: *left_ms },
            HolderSummary::Exclusive(holder) => Entry::Held(HeldKey {
                owner: names::owner_to_value(&holder.owner),
                remaining_ms: holder.left_ms,
                hold_count: hold_count(holder),
            }),
            HolderSummary::NonExclusive { .. } => Entry::NonExclusive,
        };
        let entries = names.iter().zip(&holders).map(entry).collect();
        Self { holders, entries }
    }

    /// Returns the holder of a key that an effect modifies.
    pub(super) fn holder(&self, key: usize) -> Result<&ExclusiveHolder> {
        match self.holders.get(key) {
            Some(HolderSummary::Exclusive(holder)) => Ok(holder),
            // Reachable only through a bug in the evaluator. The command had no effect, so return an error.
            _ => {
                let problem = format!("internal error: key {key} is being modified but is not held");
                Err(CommandError::rejected("internal", problem))
            }
        }
    }
}

fn companion_entry(state: &StateMachine, namespace: &str, name: &str, lag_ms: u64) -> Option<Entry> {
    match CompanionKey::parse(name.as_bytes())? {
        CompanionKey::Latch => {
            let latch = state.get_latch(namespace, name)?;
            Some(Entry::Latch {
                result: latch.result.to_string().into(),
                remaining_ms: latch.left_ms.checked_sub(lag_ms)?,
            })
        }
        CompanionKey::TokenCounter(lock) => {
            // As in Redis, the locks `a` and `{a}` share a counter.
            let without_braces = lock.strip_prefix('{').and_then(|rest| rest.strip_suffix('}'));
            let locks = without_braces.into_iter().chain([lock]);
            let token = locks.filter_map(|lock| latest_token(state, namespace, lock)).max()?;
            Some(Entry::LatestToken(token.0.to_string().into()))
        }
        CompanionKey::Channel | CompanionKey::SignalList(_) => None,
    }
}

fn latest_token(state: &StateMachine, namespace: &str, name: &str) -> Option<FencingToken> {
    let lock = state.get_lock_truncated(namespace, name, 1)?;
    lock.holders.first().map(|holder| holder.token).or(lock.last_lost.map(|loss| loss.token))
}
