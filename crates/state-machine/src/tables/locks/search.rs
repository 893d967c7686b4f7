//! Finds locks by name in steps of bounded work.

use std::ops::Bound;

use super::{LockKey, LockTable};

/// The locks whose key starts with one of `key_prefixes`, and whose name starts with `name_prefix`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KeyFilter<'a> {
    /// In ascending order. They may overlap.
    pub(crate) key_prefixes: &'a [String],
    pub(crate) name_prefix: &'a str,
}

#[derive(Debug, Default)]
pub(crate) struct FoundKeys<'a> {
    pub(crate) keys: Vec<&'a LockKey>,
    /// The number of keys that were examined, but whose name did not match.
    pub(crate) skipped_count: usize,
    /// `keys` has all matches up to this key, which starts with one of the key prefixes. `None` if no more follow.
    pub(crate) resume_after: Option<&'a LockKey>,
}

impl LockTable {
    /// Returns up to `max` matching keys that follow `after`, in order. Examines at most `max` sorted names, whether or
    /// not they match, and each unsorted name once.
    pub(crate) fn search(&self, filter: KeyFilter<'_>, after: Option<&LockKey>, max: usize) -> FoundKeys<'_> {
        assert!(max > 0, "a search must advance");
        let mut found = self.search_sorted_names(filter, after, max);
        let end = found.resume_after;
        found.keys.extend(self.added_names.iter().filter(|key| {
            after.is_none_or(|after| *key > after)
                && end.is_none_or(|end| *key <= end)
                && filter.key_prefixes.iter().any(|prefix| key.as_str().starts_with(prefix))
                && key.name().starts_with(filter.name_prefix)
        }));
        // Both sources still have the names of some removed locks.
        found.keys.retain(|key| self.by_name.contains_key(key));
        if found.keys.len() > max {
            found.resume_after = Some(*found.keys.select_nth_unstable(max - 1).1);
            found.keys.truncate(max);
        }
        found.keys.sort_unstable();
        found.keys.dedup();
        found
    }

    /// Returns the first `max` keys that start with `prefix`, in order.
    ///
    /// Where a search stops depends on which names this node has sorted, and so differs between nodes. This result does
    /// not, so `apply` may use it.
    pub(crate) fn first_keys(&self, prefix: &LockKey, max: usize) -> Vec<&LockKey> {
        let key_prefixes = [prefix.as_str().to_owned()];
        let filter = KeyFilter { key_prefixes: &key_prefixes, name_prefix: "" };
        let mut keys = Vec::new();
        let mut after = None;
        let mut step = max;
        while keys.len() < max {
            let found = self.search(filter, after, step);
            keys.extend(found.keys);
            after = found.resume_after;
            if after.is_none() {
                break;
            }
            // Thousands of names of removed locks can come first. Each search scans all unsorted names, so doubling the
            // step keeps the work from becoming quadratic.
            step = step.saturating_mul(2);
        }
        keys.truncate(max);
        keys
    }

    /// Seeks past the names that cannot match, so that a namespace costs at most two skipped keys, whatever its size.
    fn search_sorted_names(&self, filter: KeyFilter<'_>, after: Option<&LockKey>, max: usize) -> FoundKeys<'_> {
        let mut found = FoundKeys::default();
        let mut last_examined = None;
        // The lowest key that can still match. Appending NUL to a string gives its immediate successor.
        let mut from = after.map_or_else(String::new, |after| [after.as_str(), "\0"].concat());
        for key_prefix in filter.key_prefixes {
            if from < *key_prefix {
                from.clone_from(key_prefix);
            }
            while let Some(key) = self.first_sorted_name_from(&from).filter(|key| key.as_str().starts_with(key_prefix))
            {
                if found.keys.len() + found.skipped_count == max {
                    return FoundKeys { resume_after: last_examined, ..found };
                }
                last_examined = Some(key);
                if key.name().starts_with(filter.name_prefix) {
                    found.keys.push(key);
                    from = [key.as_str(), "\0"].concat();
                    continue;
                }
                found.skipped_count += 1;
                from = if key.name() < filter.name_prefix {
                    [key.namespace(), "\0", filter.name_prefix].concat()
                } else {
                    // A key continues its namespace with NUL, so this sorts after all keys of the namespace.
                    [key.namespace(), "\u{1}"].concat()
                };
            }
        }
        found
    }

    fn first_sorted_name_from(&self, from: &str) -> Option<&LockKey> {
        self.sorted_names.range::<str, _>((Bound::Included(from), Bound::Unbounded)).next()
    }
}
