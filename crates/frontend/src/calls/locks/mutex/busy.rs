//! Describes what keeps a `Lock` from its lock. Each function returns the end of the sentence "lock 'a' is busy".

use std::time::Duration;

use leasehold_platform::duration;
use leasehold_proto::v1;
use leasehold_state_machine::StateMachine;

use crate::validate::MutexHold;

pub(super) fn describe(busy: &v1::Busy) -> String {
    let left = |ms| duration::format(Duration::from_millis(ms));
    match busy.holders.as_slice() {
        [] if busy.min_hold_left_ms > 0 => format!(": its minimum hold ends in {}", left(busy.min_hold_left_ms)),
        [] if busy.delay_left_ms > 0 => format!(": its lock delay ends in {}", left(busy.delay_left_ms)),
        [] => String::new(),
        [first, others @ ..] => describe_holders(&first.owner, first.token, !others.is_empty()),
    }
}

/// For a call whose deadline left no time for the outcome of its last command. The state may lag.
pub(super) fn describe_from_state(state: &StateMachine, hold: &MutexHold) -> String {
    let Some(lock) = state.get_lock_truncated(&hold.namespace, &hold.lock.name, 1) else { return String::new() };
    let first = lock.holders.first();
    first.map(|first| describe_holders(&first.owner, first.token.0, lock.holder_count > 1)).unwrap_or_default()
}

fn describe_holders(owner: &str, token: u64, has_others: bool) -> String {
    format!(": held by '{owner}' (token {token}){}", if has_others { " and others" } else { "" })
}
