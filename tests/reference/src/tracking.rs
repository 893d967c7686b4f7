//! Tracked locks, their history and the wall clock that dates it (M113 to M116, M125 to M128).

use std::collections::{BTreeMap, BTreeSet};

use leasehold_state_machine::{
    FailureStreak, FencingToken, HistoryRecord, LEVEL_CONFIDENTIAL_NAMES, LEVEL_REPORTED_SUCCESS,
    LEVEL_RESERVATION_RECORDS, LockHistory, LossReason, NAMESPACE_BYTES_MAX, Outcome, PatternState, RecordEnd,
    RequestId, TrackedPattern,
};

use crate::rows::{Claim, Grant, LockKey};
use crate::validate::{InvalidFields, is_invalid_text};
use crate::{Model, limit_reached};

#[derive(Debug, Clone, Default)]
pub(crate) struct Tracking {
    /// By namespace and pattern.
    pub(crate) patterns: BTreeMap<LockKey, TrackedPattern>,
    /// The patterns that an admin of their namespace set.
    pub(crate) delegated: BTreeSet<LockKey>,
    histories: BTreeMap<LockKey, LockHistory>,
    wall_clock_offset_ms: u64,
}

fn is_prefix(pattern: &LockKey) -> bool {
    pattern.1.ends_with('*')
}

fn is_match(pattern: &LockKey, lock: &LockKey) -> bool {
    pattern.0 == lock.0 && pattern.1.strip_suffix('*').map_or(pattern == lock, |prefix| lock.1.starts_with(prefix))
}

impl Model {
    /// Returns the history of each tracked lock, by namespace and name.
    #[must_use]
    pub fn lock_histories(&self) -> &BTreeMap<(String, String), LockHistory> {
        &self.tracking.histories
    }

    /// Iterates over the patterns, each with its number of tracked locks and whether it is a full prefix.
    pub fn tracked_patterns(&self) -> impl Iterator<Item = (&TrackedPattern, usize, bool)> {
        let patterns = self.tracking.patterns.iter();
        patterns.map(|(key, pattern)| (pattern, self.tracked_count(key), is_prefix(key) && !self.has_room_under(key)))
    }

    fn tracked_count(&self, pattern: &LockKey) -> usize {
        self.tracking.histories.keys().filter(|lock| is_match(pattern, lock)).count()
    }

    fn has_room_under(&self, prefix: &LockKey) -> bool {
        self.tracking.histories.len() < self.bounds.tracked_locks_max
            && self.tracked_count(prefix) < self.bounds.tracked_per_prefix_max
            && !(self.tracking.delegated.contains(prefix) && self.reject_delegated_lock(&prefix.0).is_some())
    }

    pub(crate) fn set_wall_clock(&mut self, unix_ms: u64) -> Outcome {
        self.tracking.wall_clock_offset_ms = unix_ms.wrapping_sub(self.now);
        Outcome::Done
    }

    fn unix_ms(&self) -> u64 {
        self.now.wrapping_add(self.tracking.wall_clock_offset_ms)
    }

    fn reject_pattern(&self, key: &LockKey, pattern: &TrackedPattern) -> Option<Outcome> {
        let times = [pattern.since_unix_ms, pattern.expect_every_ms, pattern.held_max_ms, pattern.wait_max_ms];
        let mut fields = InvalidFields::default();
        fields.add_if(is_invalid_text(&key.0, NAMESPACE_BYTES_MAX), "namespace");
        fields.add_if(is_invalid_text(&key.1, 512) || key.1.chars().rev().skip(1).any(|c| c == '*'), "pattern");
        fields.add_if(times.iter().any(|ms| *ms >= 1 << 63), "pattern");
        let (Tracking { patterns, histories, .. }, locks_max) = (&self.tracking, self.bounds.tracked_locks_max);
        let exceeds_locks = !is_prefix(key) && !histories.contains_key(key) && histories.len() >= locks_max;
        let exceeds_patterns = !patterns.contains_key(key) && patterns.len() >= 128;
        self.reject_invalid_fields(&fields)
            .or_else(|| exceeds_locks.then(|| limit_reached("tracked_locks_max", locks_max as u64)))
            .or_else(|| exceeds_patterns.then(|| limit_reached("tracked_patterns_max", 128)))
    }

    pub(crate) fn track(&mut self, pattern: &TrackedPattern) -> Outcome {
        let key = (pattern.namespace.clone(), pattern.pattern.clone());
        if let Some(rejection) = self.reject_pattern(&key, pattern) {
            return rejection;
        }
        let is_delegated = self.is_sender_namespace_admin();
        if let Some(rejection) = self.reject_delegated_pattern(&key).filter(|_| is_delegated) {
            return rejection;
        }
        if self.tracking.patterns.is_empty() {
            self.set_wall_clock(pattern.since_unix_ms);
        }
        let since_unix_ms = self.tracking.patterns.get(&key).unwrap_or(pattern).since_unix_ms;
        let hidden = self.locks_hidden_by_pattern();
        self.tracking.patterns.insert(key.clone(), TrackedPattern { since_unix_ms, ..pattern.clone() });
        self.set_delegated(&key, is_delegated);
        for lock in hidden {
            if self.has_public_prefix(&lock) {
                self.tracking.histories.entry(lock).or_default().is_confidential = true;
            }
        }
        if let Some(named) = self.tracking.histories.get_mut(&key).filter(|history| history.is_confidential) {
            named.is_confidential = false;
            if named.grant_count == 0 {
                self.tracking.histories.remove(&key);
            }
        }
        let in_use = self.locks(&key.0).into_iter().map(|lock| (lock.namespace, lock.name));
        let matching = in_use.filter(|lock| is_match(&key, lock)).take(self.bounds.tracked_per_prefix_max);
        let untracked: Vec<_> = matching.filter(|lock| !self.tracking.histories.contains_key(lock)).collect();
        if !is_prefix(&key) {
            self.start_history(key);
        }
        for lock in untracked {
            let tokens: Vec<_> = self.tables.holders(&lock).map(|(token, _)| token).collect();
            tokens.into_iter().rev().take(50).rev().for_each(|token| self.record_grant(token, 0));
        }
        Outcome::Done
    }

    pub(crate) fn untrack(&mut self, pattern: &TrackedPattern) {
        let key = (pattern.namespace.clone(), pattern.pattern.clone());
        let mut hidden = self.locks_hidden_by_pattern();
        self.set_delegated(&key, false);
        let Tracking { patterns, histories, .. } = &mut self.tracking;
        patterns.remove(&key);
        if is_prefix(&key) {
            histories.retain(|lock, _| patterns.keys().any(|other| is_match(other, lock)));
        } else if histories.remove(&key).is_some_and(|history| history.is_confidential) {
            hidden.push(key);
        }
        hidden.retain(|lock| self.has_public_prefix(lock));
        let tombstone = LockHistory { since_unix_ms: self.unix_ms(), is_confidential: true, ..LockHistory::default() };
        self.tracking.histories.extend(hidden.into_iter().map(|lock| (lock, tombstone.clone())));
    }

    fn set_delegated(&mut self, key: &LockKey, is_delegated: bool) {
        self.tracking.delegated.remove(key);
        self.tracking.delegated.extend(is_delegated.then(|| key.clone()));
    }

    pub(crate) fn restore_pattern_state(&mut self, state: &PatternState) {
        let key = (state.namespace.clone(), state.pattern.clone());
        if !self.tracking.patterns.contains_key(&key) {
            return;
        }
        self.set_delegated(&key, state.is_delegated);
        for (name, is_confidential) in &state.locks {
            let lock = (key.0.clone(), name.clone());
            if is_match(&key, &lock) && !is_invalid_text(name, 512) {
                if self.tracking.histories.len() < self.bounds.tracked_locks_max {
                    self.start_history(lock.clone());
                }
                self.tracking.histories.entry(lock).and_modify(|history| history.is_confidential |= is_confidential);
            }
        }
    }

    /// Returns the pattern whose options apply to the lock.
    #[must_use]
    pub fn pattern_of(&self, lock: &(String, String)) -> Option<&TrackedPattern> {
        let matching = self.tracking.patterns.iter().filter(|(key, _)| is_match(key, lock));
        matching
            .max_by_key(|(key, _)| (!self.tracking.delegated.contains(key), !is_prefix(key), key.1.len()))
            .map(|(_, pattern)| pattern)
    }

    fn has_public_prefix(&self, lock: &LockKey) -> bool {
        self.pattern_of(lock).is_some_and(|found| found.pattern.ends_with('*') && !found.without_metrics)
    }

    /// Returns the locks that a change of patterns must not expose (M116).
    fn locks_hidden_by_pattern(&self) -> Vec<LockKey> {
        let is_hidden = |lock: &&LockKey| {
            self.level >= LEVEL_CONFIDENTIAL_NAMES
                && self.pattern_of(lock).is_some_and(|pattern| pattern.without_metrics)
        };
        self.tracking.histories.keys().filter(is_hidden).cloned().collect()
    }

    fn start_history(&mut self, lock: LockKey) {
        let history = LockHistory { since_unix_ms: self.unix_ms(), ..LockHistory::default() };
        self.tracking.histories.entry(lock).or_insert(history);
    }

    pub(crate) fn record_grants_of(&mut self, request: RequestId, waited_ms: u64) {
        self.tokens_of(request).into_iter().for_each(|token| self.record_grant(token, waited_ms));
    }

    fn record_grant(&mut self, token: u64, waited_ms: u64) {
        let Grant { lock, owner, principal, mode, granted_at, .. } = self.tables.grants[&token].clone();
        if self.tracking.patterns.keys().any(|pattern| is_match(pattern, &lock) && self.has_room_under(pattern)) {
            self.start_history(lock.clone());
        }
        let unix_ms = self.unix_ms().saturating_sub(self.now - granted_at);
        let Some(history) = self.tracking.histories.get_mut(&lock) else { return };
        let granted = Some((FencingToken(token), unix_ms));
        history.grants.push_back(HistoryRecord { granted, owner: owner.into(), principal, mode, waited_ms, end: None });
        history.grants.drain(..history.grants.len().saturating_sub(50));
        history.grant_count += 1;
        history.last_granted_unix_ms = Some(unix_ms);
    }

    pub(crate) fn record_grant_end(
        &mut self,
        token: u64,
        grant: &Grant,
        reason: LossReason,
        note: &str,
        exit_status: Option<i32>,
    ) {
        let (unix_ms, held_ms) = (self.unix_ms(), self.now - grant.granted_at);
        let Some(history) = self.tracking.histories.get_mut(&grant.lock) else { return };
        history.expired_count += u64::from(reason == LossReason::Expired);
        let is_lost = matches!(reason, LossReason::Expired | LossReason::Forced | LossReason::LeaseClosed);
        let has_failed = exit_status.unwrap_or(0) != 0 || (is_lost && self.level >= LEVEL_REPORTED_SUCCESS);
        if has_failed {
            let last_nonfailure_unix_ms = history.last_released_unix_ms;
            history.failure_streak.get_or_insert(FailureStreak { last_nonfailure_unix_ms });
        }
        if matches!(reason, LossReason::Released | LossReason::LeaseClosed) {
            history.last_released_unix_ms = Some(unix_ms);
            history.failure_streak = history.failure_streak.filter(|_| has_failed);
        }
        if exit_status == Some(0) {
            (history.last_success_unix_ms, history.has_last_run_succeeded) = (Some(unix_ms), true);
        } else if is_lost || reason == LossReason::Released {
            history.has_last_run_succeeded = false;
        }
        let mut records = history.grants.iter_mut();
        if let Some(record) = records.find(|record| record.granted.is_some_and(|(found, _)| found.0 == token)) {
            let note = note.char_indices().take_while(|(at, c)| at + c.len_utf8() <= 128).map(|(_, c)| c).collect();
            record.end = Some(RecordEnd { unix_ms, held_ms, reason, note });
            history.exit_statuses.extend(exit_status.map(|status| (FencingToken(token), status)));
            history.exit_statuses = history.exit_statuses.clone().into_iter().rev().take(50).collect();
        }
    }

    pub(crate) fn record_reservation(&mut self, lock: &LockKey, token: u64, reserved_ms: u64) {
        if let Some(history) = self.tracking.histories.get_mut(lock)
            && self.level >= LEVEL_RESERVATION_RECORDS
        {
            history.reserved_ms.insert(FencingToken(token), reserved_ms);
            history.reserved_ms = history.reserved_ms.clone().into_iter().rev().take(50).collect();
        }
    }

    pub(crate) fn record_failed_wait(&mut self, claim: &Claim, waited_ms: u64, reason: LossReason) {
        let unix_ms = self.unix_ms();
        for lock in claim.lock_keys() {
            let Some(history) = self.tracking.histories.get_mut(&lock) else { continue };
            history.waits.push_back(HistoryRecord {
                granted: None,
                owner: claim.owner.as_str().into(),
                principal: claim.principal.clone(),
                mode: claim.mode_for(&lock.1),
                waited_ms,
                end: Some(RecordEnd { unix_ms, held_ms: 0, reason, note: String::new() }),
            });
            history.waits.drain(..history.waits.len().saturating_sub(10));
        }
    }
}
