//! The bounded table of the Redis commands that one node has rejected.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use leasehold_proto::v1;

use super::RedisRejection;

const ENTRIES_MAX: usize = 256;
const ENTRIES_PER_NAMESPACE_MAX: usize = 16;
/// How long an entry is kept after its last occurrence.
const RETENTION: Duration = Duration::from_secs(24 * 60 * 60);
/// Minimum time between log lines for entries that evicted another. Without it, clients that keep evicting each other
/// would cause a log line for every command.
const OVERFLOW_LOG_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug)]
struct Entry {
    /// `address` and `age_ms` are filled in when the entry is listed.
    rejection: v1::RedisRejection,
    last_peer: SocketAddr,
    last_at: Duration,
    is_logged: bool,
}

/// All times are monotonic.
#[derive(Debug, Default)]
pub(super) struct RejectionTable {
    entries: Vec<Entry>,
    next_overflow_log_at: Duration,
}

/// Returns the fields that identify an entry. The address is not one of them, so that the replicas of a service share
/// an entry.
pub(super) fn entry_key(entry: &v1::RedisRejection) -> [&str; 5] {
    [&entry.namespace, &entry.client_name, &entry.library, &entry.kind, &entry.command]
}

impl RejectionTable {
    /// Counts an occurrence. Returns whether the caller should log it, which is true at most once per entry.
    pub(super) fn record(&mut self, rejection: RedisRejection<'_>, now: Duration) -> bool {
        self.remove_expired(now);
        let RedisRejection { namespace, client_name, library, peer, kind, command, message } = rejection;
        let key = [namespace, client_name, library, kind, command];
        let mut should_log = false;
        let index = self.entries.iter().position(|entry| entry_key(&entry.rejection) == key).unwrap_or_else(|| {
            match self.entry_to_evict(namespace) {
                Some(index) => drop(self.entries.swap_remove(index)),
                None => should_log = true,
            }
            let [namespace, client_name, library, kind, command] = key.map(str::to_owned);
            let rejection = v1::RedisRejection { namespace, client_name, library, kind, command, ..Default::default() };
            self.entries.push(Entry { rejection, last_peer: peer, last_at: now, is_logged: should_log });
            self.entries.len() - 1
        });
        let entry = &mut self.entries[index];
        (entry.last_peer, entry.last_at) = (peer, now);
        entry.rejection.count += 1;
        message.clone_into(&mut entry.rejection.message);
        if !entry.is_logged && now >= self.next_overflow_log_at {
            self.next_overflow_log_at = now + OVERFLOW_LOG_INTERVAL;
            (entry.is_logged, should_log) = (true, true);
        }
        should_log
    }

    pub(super) fn list(&mut self, now: Duration) -> Vec<v1::RedisRejection> {
        self.remove_expired(now);
        let to_message = |entry: &Entry| v1::RedisRejection {
            address: entry.last_peer.to_string(),
            age_ms: u64::try_from(now.saturating_sub(entry.last_at).as_millis()).unwrap_or(u64::MAX),
            ..entry.rejection.clone()
        };
        self.entries.iter().map(to_message).collect()
    }

    fn remove_expired(&mut self, now: Duration) {
        self.entries.retain(|entry| now < entry.last_at + RETENTION);
    }

    /// Returns the index of the entry that must make room for a new one in `namespace`, if any.
    ///
    /// It belongs to the namespace with the most entries, and within it to the most common kind. Neither a namespace
    /// nor one problem with many client names can therefore displace the others.
    fn entry_to_evict(&self, namespace: &str) -> Option<usize> {
        let mut by_namespace: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (index, entry) in self.entries.iter().enumerate() {
            by_namespace.entry(&entry.rejection.namespace).or_default().push(index);
        }
        let oldest_first = |index: &usize| Reverse(self.entries[*index].last_at);
        let (largest, indexes) = by_namespace.into_iter().max_by_key(|(name, indexes)| {
            (indexes.len(), *name == namespace, indexes.iter().map(oldest_first).max())
        })?;
        let is_namespace_full = largest == namespace && indexes.len() >= ENTRIES_PER_NAMESPACE_MAX;
        if !is_namespace_full && self.entries.len() < ENTRIES_MAX {
            return None;
        }
        let kind = |index: &usize| &self.entries[*index].rejection.kind;
        let same_kind_count = |index: &usize| indexes.iter().filter(|other| kind(other) == kind(index)).count();
        indexes.iter().copied().max_by_key(|index| (same_kind_count(index), oldest_first(index)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn rejection<'a>(namespace: &'a str, client_name: &'a str) -> RedisRejection<'a> {
        let peer = SocketAddr::from(([10, 0, 0, 1], 1));
        RedisRejection { namespace, client_name, library: "", peer, kind: "policy", command: "DEL", message: "no" }
    }

    #[test]
    fn entry_is_logged_once_and_expires_a_day_after_its_last_occurrence() {
        let mut table = RejectionTable::default();
        assert!(table.record(rejection("a", "worker"), Duration::ZERO));
        let replica = RedisRejection { peer: ([10, 0, 0, 2], 2).into(), ..rejection("a", "worker") };
        assert!(!table.record(replica, RETENTION - SECOND));
        let [entry] = table.list(RETENTION).try_into().unwrap();
        assert_eq!((entry.count, entry.age_ms, entry.address.as_str()), (2, 1_000, "10.0.0.2:2"));
        assert_eq!(table.list(2 * RETENTION - SECOND), []);
        assert!(table.record(replica, 2 * RETENTION));
    }

    #[test]
    fn many_client_names_displace_no_other_kind_and_do_not_flood_the_log() {
        let mut table = RejectionTable::default();
        table.record(RedisRejection { kind: "rare", ..rejection("a", "") }, Duration::ZERO);
        let lines = (0..1_000).filter(|client| table.record(rejection("a", &client.to_string()), SECOND)).count();
        let entries = table.list(SECOND);
        assert_eq!((lines, entries.len()), (ENTRIES_PER_NAMESPACE_MAX, ENTRIES_PER_NAMESPACE_MAX));
        assert!(entries.iter().any(|entry| entry.kind == "rare"));
        assert!(table.record(rejection("b", ""), SECOND), "another namespace is logged immediately");
        assert!(table.record(rejection("a", "999"), SECOND + OVERFLOW_LOG_INTERVAL), "the line was only deferred");
    }

    #[test]
    fn full_table_evicts_from_the_largest_namespace() {
        let mut table = RejectionTable::default();
        table.record(rejection("early", ""), Duration::ZERO);
        for client in 0..1_000 {
            table.record(rejection(&(client % 40).to_string(), &client.to_string()), SECOND);
        }
        table.record(rejection("late", ""), SECOND);
        let entries = table.list(SECOND);
        assert_eq!(entries.len(), ENTRIES_MAX);
        for namespace in ["early", "late"] {
            assert!(entries.iter().any(|entry| entry.namespace == namespace), "{namespace}");
        }
    }
}
