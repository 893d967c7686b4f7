//! Records the history of tracked locks (RULES.md, M114, M125 and M126).

use std::collections::BTreeMap;

use super::state::StateMachine;
use crate::tables::keys::LockKey;
use crate::tables::rows::{Grant, Waiter};
use crate::{
    FailureStreak, FencingToken, GrantOutcome, HISTORY_GRANTS_MAX, HISTORY_NOTE_BYTES_MAX, HISTORY_WAITS_MAX,
    HistoryRecord, LEVEL_REPORTED_SUCCESS, LEVEL_RESERVATION_RECORDS, LossReason, RecordEnd, truncated,
};

impl StateMachine {
    /// Returns whether a tracked prefix has room for a lock that is not tracked yet.
    fn has_room_to_track(&self, lock: &LockKey) -> bool {
        self.tables.tracked().prefixes.iter().any(|prefix| self.has_room_under(prefix) && lock.starts_with(&prefix.key))
    }

    /// Runs a release. The status applies to every grant that it releases, including the other grants of a hold.
    #[inline]
    pub(super) fn with_exit_status<T>(&mut self, exit_status: Option<i32>, release: impl FnOnce(&mut Self) -> T) -> T {
        let outer = std::mem::replace(&mut self.exit_status, exit_status);
        let outcome = release(self);
        self.exit_status = outer;
        outcome
    }

    /// Returns the exit status of a grant that ends now. A release can also expire or cancel grants, which have none.
    pub(super) fn exit_status_for(&self, reason: LossReason) -> Option<i32> {
        if reason == LossReason::Released { self.exit_status } else { None }
    }

    #[inline]
    pub(super) fn add_grants_to_history(&mut self, granted: &GrantOutcome, waited_ms: u64) {
        if !self.tables.tracked().is_empty() {
            granted.grants.iter().for_each(|lock| self.add_grant_to_history(lock.token, waited_ms));
        }
    }

    pub(super) fn add_grant_to_history(&mut self, token: FencingToken, waited_ms: u64) {
        let slot = self.tables.grants().find(&token).expect("a held token has a grant");
        let lock = self.tables.lock_of(self.tables.grants().value_at(slot));
        let row = match self.tables.tracked().find(lock) {
            Some(row) => row,
            None if self.has_room_to_track(lock) => self.tables.insert_tracked_lock(&lock.clone()),
            None => return,
        };
        let Grant { owner, details, mode, granted_at, .. } = self.tables.grants().value_at(slot);
        let unix_ms = self.tables.unix_ms().saturating_sub(granted_at.ms_until(self.now()));
        let (owner, principal) = (owner.clone(), details.principal.clone());
        let record =
            HistoryRecord { granted: Some((token, unix_ms)), owner, principal, mode: *mode, waited_ms, end: None };
        let history = self.tables.history_mut(row);
        history.last_granted_unix_ms = Some(unix_ms);
        history.grant_count = history.grant_count.saturating_add(1);
        history.grants.push(record);
    }

    #[inline]
    pub(super) fn end_grant_in_history(
        &mut self,
        lock: &LockKey,
        token: FencingToken,
        held_ms: u64,
        reason: LossReason,
        note: &str,
    ) {
        let Some(row) = self.tables.tracked().find(lock) else { return };
        let (unix_ms, exit_status) = (self.tables.unix_ms(), self.exit_status_for(reason));
        let counts_losses = self.level() >= LEVEL_REPORTED_SUCCESS;
        let is_failure = match reason {
            LossReason::Released => Some(exit_status.is_some_and(|status| status != 0)),
            LossReason::LeaseClosed => Some(counts_losses),
            LossReason::Expired | LossReason::Forced => counts_losses.then_some(true),
            LossReason::Cancelled | LossReason::Converted => None,
        };
        let history = self.tables.history_mut(row);
        if let Some(is_failure) = is_failure {
            let last_nonfailure_unix_ms = history.last_nonfailure_unix_ms();
            history.failure_streak = is_failure.then_some(FailureStreak { last_nonfailure_unix_ms });
            history.has_last_run_succeeded = exit_status == Some(0);
            if history.has_last_run_succeeded {
                history.last_success_unix_ms = Some(unix_ms);
            }
        }
        match reason {
            LossReason::Released | LossReason::LeaseClosed => history.last_released_unix_ms = Some(unix_ms),
            LossReason::Expired => history.expired_count = history.expired_count.saturating_add(1),
            LossReason::Cancelled | LossReason::Forced | LossReason::Converted => {}
        }
        if let Some(record) = history.grants.current_mut(token) {
            let note = truncated(note, HISTORY_NOTE_BYTES_MAX).to_owned();
            record.end = Some(RecordEnd { unix_ms, held_ms, reason, note });
            if let Some(exit_status) = exit_status {
                insert_newest(&mut history.exit_statuses, token, exit_status);
            }
        }
    }

    pub(super) fn add_reservation_to_history(&mut self, lock: &LockKey, token: FencingToken, reserved_ms: u64) {
        if let Some(row) = self.tables.tracked().find(lock)
            && self.level() >= LEVEL_RESERVATION_RECORDS
        {
            insert_newest(&mut self.tables.history_mut(row).reserved_ms, token, reserved_ms);
        }
    }

    pub(super) fn add_failed_wait_to_history(&mut self, Waiter { claim, queued_at, .. }: &Waiter, reason: LossReason) {
        for requested in &claim.locks {
            let Some(row) = self.tables.tracked().find(&requested.lock) else { continue };
            let record = HistoryRecord {
                granted: None,
                owner: self.tables.owner_of(claim),
                principal: claim.details.principal.clone(),
                mode: requested.mode,
                waited_ms: queued_at.ms_until(self.now()),
                end: Some(RecordEnd { unix_ms: self.tables.unix_ms(), held_ms: 0, reason, note: String::new() }),
            };
            let waits = &mut self.tables.history_mut(row).waits;
            if waits.len() >= HISTORY_WAITS_MAX {
                waits.pop_front();
            }
            waits.push_back(record);
        }
    }
}

/// Adds a value for a grant, and keeps at most as many values as the history has grants.
fn insert_newest<T>(values: &mut BTreeMap<FencingToken, T>, token: FencingToken, value: T) {
    values.insert(token, value);
    if values.len() > HISTORY_GRANTS_MAX {
        values.pop_first();
    }
}
