//! Lists locks in the order of their namespaces and names.
//!
//! A reader first finds names, a bounded number at a time, and then takes a view of each lock. Others can access the
//! state between any two of these calls.

use super::state::{ClientIdentity, StateMachine};
use crate::tables::keys::LockKey;
use crate::tables::locks::search::KeyFilter;
use crate::{LISTED_MAX, LockView, Principal};

/// The namespaces that a search covers.
#[derive(Debug, Clone, Copy)]
pub enum SearchScope<'a> {
    Namespace(&'a str),
    /// All that this client may read. The others are not examined, so no part of a result can reveal them.
    ReadableBy(Option<&'a Principal>),
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct LockName {
    pub namespace: String,
    pub name: String,
}

/// The result of [`StateMachine::search_locks`].
#[derive(Debug, Default)]
pub struct FoundLocks {
    pub locks: Vec<LockName>,
    /// The number of locks that were examined, but lack the prefix. At most two per namespace.
    pub skipped_count: usize,
    /// Where the search continues, or `None` if it is complete. It can continue even if `locks` is empty.
    pub resume_after: Option<LockName>,
}

impl StateMachine {
    /// Finds up to `max` locks that follow `after`, have a holder, waiter or lock delay, and whose name starts with
    /// `prefix`. `max` must be positive. It also bounds the work, together with a few thousand recently added names.
    #[must_use]
    pub fn search_locks(
        &self,
        scope: SearchScope<'_>,
        prefix: &str,
        after: Option<&LockName>,
        max: usize,
    ) -> FoundLocks {
        let filter = KeyFilter { key_prefixes: &self.key_prefixes(scope), name_prefix: prefix };
        let after = after.map(|after| LockKey::new(&after.namespace, &after.name));
        let found = self.tables.locks().search(filter, after.as_ref(), max);
        FoundLocks {
            locks: found.keys.into_iter().map(LockName::from_key).collect(),
            skipped_count: found.skipped_count,
            resume_after: found.resume_after.map(LockName::from_key),
        }
    }

    /// Returns a lock with at most [`LISTED_MAX`] holders and as many waiters, or `None` if a search no longer finds it.
    #[must_use]
    pub fn listed_lock(&self, namespace: &str, name: &str) -> Option<LockView> {
        let key = LockKey::new(namespace, name);
        self.tables.locks().get(&key).map(|lock| self.lock_view(&key, Some(lock), LISTED_MAX))
    }

    /// Searches a whole namespace in a single pass, and returns the first `max` locks. Only for tests, because its work
    /// is not bounded.
    #[must_use]
    pub fn list_locks(&self, namespace: &str, prefix: &str, after: Option<&str>, max: usize) -> Vec<LockView> {
        let after = after.map(|name| LockName { namespace: namespace.to_owned(), name: name.to_owned() });
        let found = self.search_locks(SearchScope::Namespace(namespace), prefix, after.as_ref(), usize::MAX);
        found.locks.iter().take(max).filter_map(|lock| self.listed_lock(&lock.namespace, &lock.name)).collect()
    }

    /// Returns the prefixes of the keys in `scope`, in ascending order.
    fn key_prefixes(&self, scope: SearchScope<'_>) -> Vec<String> {
        let of_namespace = |namespace: &str| LockKey::with_key_str(namespace, "", str::to_owned);
        let identity = match scope {
            SearchScope::Namespace(namespace) => return vec![of_namespace(namespace)],
            SearchScope::ReadableBy(principal) => self.identify_client(principal),
        };
        match identity {
            Ok(ClientIdentity::Anonymous | ClientIdentity::ClusterSecret) => vec![String::new()],
            Ok(ClientIdentity::Unauthenticated) | Err(_) => Vec::new(),
            // Every role includes reading.
            Ok(ClientIdentity::Principal(id)) => {
                let patterns = self.tables.access().expect_entry(id).namespaces.iter();
                let mut prefixes: Vec<String> = patterns
                    .map(|pattern| pattern.strip_suffix('*').map_or_else(|| of_namespace(pattern), str::to_owned))
                    .collect();
                prefixes.sort_unstable();
                prefixes
            }
        }
    }
}

impl LockName {
    pub(super) fn from_key(key: &LockKey) -> Self {
        Self { namespace: key.namespace().to_owned(), name: key.name().to_owned() }
    }
}
