//! The locks of one side, in a form that is the same for Redis and the cluster.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

#[derive(Debug, Clone, Default)]
pub(super) struct Lock {
    /// The value of a string, or the field of a hash.
    pub(super) owner: Bytes,
    /// `None` for a string.
    pub(super) hold_count: Option<i64>,
    pub(super) remaining_ms: u64,
    /// Only the cluster has tokens.
    pub(super) token: Option<u64>,
    /// Whether the hold count has changed since the grant. Only the cluster records this.
    pub(super) is_recounted: bool,
}

impl Lock {
    pub(super) fn is_same_hold(&self, other: &Self) -> bool {
        (&self.owner, self.hold_count) == (&other.owner, other.hold_count)
    }
}

/// Redisson's record of an unlock that left the lock held, and whose reply the client has not confirmed. It makes a
/// resent unlock count once.
#[derive(Debug)]
pub(super) struct Latch {
    pub(super) key: Bytes,
    pub(super) lock: Bytes,
    pub(super) remaining_ms: u64,
}

#[derive(Debug, Default)]
pub(super) struct Snapshot {
    pub(super) locks: BTreeMap<Bytes, Lock>,
    /// The selected keys that cannot be copied, each with the reason and remedy.
    pub(super) unmovable: BTreeMap<Bytes, String>,
    /// The keys outside the selection that may be locks or counters of the application.
    pub(super) unmatched: BTreeSet<Bytes>,
    /// The unmovable keys that lack only a TTL.
    pub(super) without_ttl: Vec<(Bytes, Lock)>,
    /// Only Redis stores counters. A listed one that does not exist is 0.
    pub(super) counters: BTreeMap<Bytes, u64>,
    /// Only Redis can list latches.
    pub(super) latches: Vec<Latch>,
}

impl Snapshot {
    pub(super) fn insert(&mut self, key: Bytes, lock: Result<Lock, String>) {
        match lock {
            Ok(lock) => drop(self.locks.insert(key, lock)),
            Err(reason) => drop(self.unmovable.insert(key, reason)),
        }
    }

    pub(super) fn highest_counter(&self) -> u64 {
        self.counters.values().copied().max().unwrap_or_default()
    }

    /// Makes the locks without a TTL movable, if the nodes' policy gives them one.
    pub(super) fn set_missing_ttls(&mut self, ttl_ms: Option<u64>) {
        let Some(remaining_ms) = ttl_ms else { return };
        for (key, lock) in self.without_ttl.drain(..) {
            self.unmovable.remove(&key);
            self.locks.insert(key, Lock { remaining_ms, ..lock });
        }
    }

    /// Returns a key that a client has acquired, extended or incremented since `earlier`.
    pub(super) fn first_change_since(&self, earlier: &Self) -> Option<&Bytes> {
        let is_unchanged = |now: &Lock, before: &Lock| {
            now.is_same_hold(before) && now.token == before.token && now.remaining_ms <= before.remaining_ms
        };
        let lock =
            self.locks.iter().find(|(key, now)| !earlier.locks.get(*key).is_some_and(|it| is_unchanged(now, it)));
        let counter = self.counters.iter().find(|(key, now)| earlier.counters.get(*key).is_none_or(|it| *now > it));
        let unmovable = self.unmovable.keys().find(|key| !earlier.unmovable.contains_key(*key));
        lock.map(|(key, _)| key).or(counter.map(|(key, _)| key)).or(unmovable)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acquires_extensions_and_increments_are_changes_but_expiry_is_not() {
        let snapshot = |lock: Option<Lock>, counter| Snapshot {
            locks: lock.into_iter().map(|lock| ("lock".into(), lock)).collect(),
            counters: [("counter".into(), counter)].into(),
            ..Snapshot::default()
        };
        let held = Lock { owner: "a".into(), remaining_ms: 500, ..Lock::default() };
        let before = snapshot(Some(held.clone()), 1);
        let change = |lock, counter| snapshot(lock, counter).first_change_since(&before).cloned();
        assert_eq!(change(Some(Lock { remaining_ms: 400, ..held.clone() }), 1), None);
        assert_eq!(change(None, 1), None);
        assert_eq!(change(None, 2), Some("counter".into()));
        for lock in [
            Lock { remaining_ms: 501, ..held.clone() },
            Lock { owner: "b".into(), ..held.clone() },
            Lock { hold_count: Some(2), ..held.clone() },
            Lock { token: Some(2), ..held },
        ] {
            assert_eq!(change(Some(lock), 1), Some("lock".into()));
        }
        assert!(before.first_change_since(&snapshot(None, 1)).is_some());

        let mut native = snapshot(None, 1);
        native.insert("native".into(), Err("has a holder from another API".to_owned()));
        assert!(native.first_change_since(&before).is_some());
        assert!(native.first_change_since(&native).is_none());
    }
}
