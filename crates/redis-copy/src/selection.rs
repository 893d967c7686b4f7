//! The keys that a copy covers, and how to find them on each side.

use std::collections::BTreeSet;

use bytes::Bytes;
use leasehold_redis_semantics::glob;

/// The prefix of the keys that this command locks for its own checks.
pub(super) const PROBE_PREFIX: &str = "leasehold:probe:";
/// The prefix of the key in which a closed Redis names the move that closed it.
pub(super) const MARKER_PREFIX: &str = "leasehold:closed:";
/// The prefixes of the keys that libraries keep beside their locks.
const COMPANION_PREFIXES: [&str; 3] = ["redisson_lock", "redisson_unlock", "lock-signal:"];

#[derive(Debug, Clone, Default)]
pub(super) struct Selection {
    pub(super) patterns: Vec<String>,
    pub(super) counters: BTreeSet<Bytes>,
    /// Key patterns of the lock user. A key that matches only these would be left behind.
    pub(super) watched: Vec<String>,
    /// If set, a key on Redis is a lock only if it also matches one of these patterns of the lock user.
    pub(super) usable: Option<Vec<String>>,
    pub(super) reports_unusable: bool,
}

impl Selection {
    pub(super) fn matches(&self, key: &[u8]) -> bool {
        matches_any(&self.patterns, key)
    }

    /// Returns whether a key that the lock user cannot use is a problem. The pattern `*` names no key in particular.
    pub(super) fn must_report_unusable(&self, key: &[u8]) -> bool {
        self.reports_unusable && self.patterns.iter().any(|it| it != "*" && matches_any(std::slice::from_ref(it), key))
    }

    /// Returns whether every key that matches `pattern` is selected or needs no copy. For a pattern of counters, that
    /// rests on the operator's list.
    pub(super) fn covers(&self, pattern: &str) -> bool {
        let prefix = literal_prefix(pattern);
        let covers =
            |own: &String| own.strip_suffix('*').is_some_and(|it| it == literal_prefix(own) && prefix.starts_with(it));
        // Such a pattern would cover a lock as well as the counters.
        let is_for_counters = !prefix.is_empty()
            && self.counters.iter().any(|key| glob::matches(pattern.as_bytes(), key))
            && !may_overlap(&self.patterns, &[pattern.to_owned()]);
        self.patterns.iter().any(|own| own == pattern || covers(own))
            || (prefix == pattern && (self.matches(pattern.as_bytes()) || self.counters.contains(pattern.as_bytes())))
            || is_for_counters
            || is_for_companions(pattern)
    }

    /// Returns patterns for `SCAN MATCH` that cover all keys of interest.
    ///
    /// Each costs a pass over the keyspace, so they are merged into one with a class for each position of their
    /// prefixes: `lock:*` and `redisson_*` give `[lr][eo][cd][ik][:s]*`.
    pub(super) fn scan_patterns(&self) -> Vec<String> {
        let all = self.patterns.iter().chain(&self.watched).map(String::as_str).chain(["redisson_*"]);
        let (with_prefix, without): (Vec<_>, Vec<_>) = all.partition(|it| it.starts_with(is_safe_in_class));
        if without.contains(&"*") {
            return vec!["*".to_owned()];
        }
        let class = |position: usize| {
            let characters = with_prefix.iter().map(|it| it.chars().take_while(|c| is_safe_in_class(*c)).nth(position));
            Some(format!("[{}]", String::from_iter(characters.collect::<Option<BTreeSet<char>>>()?)))
        };
        let merged = (0..).map_while(class).chain(["*".to_owned()]).collect();
        without.into_iter().map(str::to_owned).chain([merged]).collect()
    }
}

pub(super) fn matches_any(patterns: &[String], key: &[u8]) -> bool {
    ![PROBE_PREFIX, MARKER_PREFIX].iter().any(|own| key.starts_with(own.as_bytes()))
        && patterns.iter().any(|it| glob::matches(it.as_bytes(), key))
}

/// Returns false only if no key can match a pattern of each list.
pub(super) fn may_overlap(first: &[String], second: &[String]) -> bool {
    let overlaps = |a: &str, b: &str| a.starts_with(b) || b.starts_with(a);
    first.iter().any(|a| second.iter().any(|b| overlaps(literal_prefix(a), literal_prefix(b))))
}

pub(super) fn is_for_companions(pattern: &str) -> bool {
    COMPANION_PREFIXES.iter().any(|prefix| pattern.starts_with(prefix))
}

fn literal_prefix(pattern: &str) -> &str {
    pattern.split(['*', '?', '[', '\\']).next().unwrap_or_default()
}

fn is_safe_in_class(character: char) -> bool {
    character.is_ascii_graphic() && !"*?[]\\^-".contains(character)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selection(patterns: &[&str]) -> Selection {
        let patterns = patterns.iter().map(ToString::to_string).collect();
        Selection { patterns, counters: ["fence:a".into(), "app:fence".into()].into(), ..Selection::default() }
    }

    #[test]
    fn scan_patterns_cover_every_selected_key_and_exclude_a_cache() {
        assert_eq!(selection(&["lock:*"]).scan_patterns(), ["[lr][eo][cd][ik][:s]*"]);
        assert_eq!(selection(&["lock:*", "*"]).scan_patterns(), ["*"]);
        let scan = selection(&["my-lock:*", "*:mutex", "é*", "job[12]"]).scan_patterns();
        for key in ["my-lock:a", "a:mutex", "éa", "job2", "redisson_lock_token:{job1}"] {
            assert!(matches_any(&scan, key.as_bytes()), "{key} {scan:?}");
        }
        assert!(!matches_any(&scan, b"cache:1"));
    }

    #[test]
    fn pattern_of_the_user_is_covered_only_if_none_of_its_locks_can_be_missed() {
        let selection = selection(&["lock:*", "*:mutex", "app:lock:*"]);
        for pattern in ["lock:*", "lock:a?", "*:mutex", "a:mutex", "fence:a", "app:fence", "redisson_lock*"] {
            assert!(selection.covers(pattern), "{pattern}");
        }
        for pattern in ["*", "lock*", "mutex:*", "app:*", "redisson_*", "job"] {
            assert!(!selection.covers(pattern), "{pattern}");
        }
        assert!(self::selection(&["lock:*"]).covers("fence:*"));
    }
}
