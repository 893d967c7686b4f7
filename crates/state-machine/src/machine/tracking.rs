//! Starts and stops tracking locks, and reads the tracked ones (RULES.md, M113 and M115).

use super::lock_search::LockName;
use super::state::StateMachine;
use crate::codec::GrantRecords;
use crate::tables::keys::LockKey;
use crate::tables::tracked_locks::TrackedPrefix;
use crate::validate::{self, invalid_field, limit_reached};
use crate::{HISTORY_GRANTS_MAX, LockHistory, Outcome, Rejection, TrackedLockView, TrackedPattern};

/// The longest possible lock name.
pub(super) const PATTERN_BYTES_MAX: usize = 512;

impl StateMachine {
    pub(super) fn check_pattern(&self, pattern: &TrackedPattern) -> Result<(), Rejection> {
        validate::check_namespace(&pattern.namespace)?;
        validate::check_text("pattern", &pattern.pattern, PATTERN_BYTES_MAX)?;
        if pattern.prefix().unwrap_or(&pattern.pattern).contains('*') {
            return Err(invalid_field("pattern", "may contain * only at the end"));
        }
        // A backup is a TOML file, whose numbers are signed.
        if [pattern.since_unix_ms, pattern.expect_every_ms, pattern.held_max_ms, pattern.wait_max_ms]
            .into_iter()
            .any(|ms| i64::try_from(ms).is_err())
        {
            return Err(invalid_field("pattern", "has a time of 2^63 ms or more"));
        }
        let (rows, max) = (&self.tables.tracked().rows, self.bounds.tracked_locks_max);
        let needs_row = pattern.prefix().is_none() && self.lock_history(&pattern.namespace, &pattern.pattern).is_none();
        if needs_row && rows.len() >= max { Err(limit_reached("tracked_locks_max", max as u64)) } else { Ok(()) }
    }

    /// Tracks the lock that a pattern names, or the locks under its prefix that are in use. The pattern must be stored.
    pub(super) fn start_tracking(&mut self, pattern: &TrackedPattern) {
        let key = LockKey::new(&pattern.namespace, pattern.prefix().unwrap_or(&pattern.pattern));
        if pattern.prefix().is_none() {
            self.unmark_confidential(&key);
        }
        self.tables.index_tracked_prefixes();
        let mut locks: Vec<LockKey> = if pattern.prefix().is_some() {
            let in_use = self.tables.locks().first_keys(&key, self.bounds.tracked_per_prefix_max);
            in_use.into_iter().cloned().collect()
        } else {
            vec![key]
        };
        locks.retain(|lock| !self.tables.tracked().rows.contains_key(lock));
        for lock in locks {
            if pattern.prefix().is_none() {
                self.tables.insert_tracked_lock(&lock);
            }
            let holders = self.tables.locks().get(&lock).map_or(&[][..], |lock| lock.holders());
            let newest = holders[holders.len().saturating_sub(HISTORY_GRANTS_MAX)..].to_vec();
            newest.into_iter().for_each(|token| self.add_grant_to_history(token, 0));
        }
    }

    /// Drops the history of the locks that no pattern matches any more. If `removed` names one lock, drops its history
    /// even under a tracked prefix, so that a retired job does not stay overdue.
    pub(super) fn stop_tracking(&mut self, removed: &TrackedPattern) {
        let is_retired = removed.prefix().is_none();
        let is_dropped = |lock: &&LockKey| {
            removed.matches(lock.namespace(), lock.name()) && (is_retired || self.pattern_of(lock).is_none())
        };
        let dropped: Vec<_> = self.tables.tracked().rows.keys().filter(is_dropped).cloned().collect();
        dropped.into_iter().for_each(|lock| self.tables.remove_tracked_lock(lock));
        self.tables.index_tracked_prefixes();
    }

    pub(super) fn pattern_of(&self, lock: &LockKey) -> Option<&TrackedPattern> {
        applicable_pattern(self.patterns_with_delegation(), lock)
    }

    pub(super) fn patterns_with_delegation(&self) -> impl Iterator<Item = (&TrackedPattern, bool)> {
        self.tables.tracked_patterns().map(|pattern| (pattern, self.tables.is_delegated(pattern)))
    }

    pub(super) fn has_room_under(&self, prefix: &TrackedPrefix) -> bool {
        self.tables.tracked().rows.len() < self.bounds.tracked_locks_max
            && prefix.lock_count < self.bounds.tracked_per_prefix_max
            && prefix.namespace_lock_count.is_none_or(|count| self.exhausted_lock_quota(count).is_none())
    }

    pub(super) fn set_wall_clock(&mut self, unix_ms: u64) -> Outcome {
        self.tables.header_mut().wall_clock_offset_ms = unix_ms.wrapping_sub(self.now().0);
        Outcome::Done
    }

    /// Returns Unix time minus log time, in ms modulo 2^64, or `None` if nothing is tracked.
    #[must_use]
    pub fn wall_clock_offset_ms(&self) -> Option<u64> {
        (!self.tables.tracked().is_empty()).then_some(self.tables.header().wall_clock_offset_ms)
    }

    #[must_use]
    pub fn lock_history(&self, namespace: &str, name: &str) -> Option<&LockHistory<GrantRecords>> {
        let rows = &self.tables.tracked().rows;
        LockKey::with_key_str(namespace, name, |key| rows.find(key)).map(|slot| &rows.value_at(slot).history)
    }

    /// Returns the names of the tracked locks, in order.
    #[must_use]
    pub fn tracked_lock_names(&self) -> Vec<LockName> {
        let rows = self.tables.tracked().rows.iter().filter(|(_, row)| !row.history.is_tombstone());
        rows.map(|(key, _)| LockName::from_key(key)).collect()
    }

    /// Returns a lock if it is tracked. This compares its name with every pattern.
    #[must_use]
    pub fn tracked_lock(&self, lock: &LockName) -> Option<TrackedLockView<'_>> {
        let rows = &self.tables.tracked().rows;
        let row = rows.row(LockKey::with_key_str(&lock.namespace, &lock.name, |key| rows.find(key))?);
        let history = Some(&row.value.history).filter(|history| !history.is_tombstone())?;
        let (namespace, name, pattern) = (row.key.namespace(), row.key.name(), self.pattern_of(&row.key)?);
        Some(TrackedLockView { namespace, name, pattern, history, lock: self.get_lock_truncated(namespace, name, 1) })
    }

    /// Iterates over the tracked locks, by namespace and name. Only for tests, because a node reads one at a time.
    pub fn tracked_locks(&self) -> impl Iterator<Item = TrackedLockView<'_>> {
        self.tracked_lock_names().into_iter().filter_map(|lock| self.tracked_lock(&lock))
    }

    /// Iterates over the patterns, each with its number of tracked locks and whether it has no room for more.
    pub fn tracked_patterns(&self) -> impl Iterator<Item = (&TrackedPattern, usize, bool)> {
        let mut prefixes = self.tables.tracked().prefixes.iter();
        self.tables.tracked_patterns().map(move |pattern| match pattern.prefix().and_then(|_| prefixes.next()) {
            Some(prefix) => (pattern, prefix.lock_count, !self.has_room_under(prefix)),
            None => (pattern, 1, false),
        })
    }
}

/// Returns the pattern that names the lock, or else its longest prefix. Each pattern comes with whether it is
/// delegated. A delegated one applies only if no other matches (M127).
pub(super) fn applicable_pattern<'a>(
    patterns: impl Iterator<Item = (&'a TrackedPattern, bool)>,
    lock: &LockKey,
) -> Option<&'a TrackedPattern> {
    let (namespace, name) = (lock.namespace(), lock.name());
    let matching = patterns.filter(|(pattern, _)| pattern.matches(namespace, name));
    matching
        .max_by_key(|(pattern, is_delegated)| (!is_delegated, pattern.prefix().map_or(usize::MAX, str::len)))
        .map(|(pattern, _)| pattern)
}
