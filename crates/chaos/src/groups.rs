//! Groups the locks whose names differ only in ids. The same code takes all locks of a group, so faults rotate over the
//! groups, and the verdict needs evidence for each.

use std::collections::{HashMap, HashSet, VecDeque};
use std::time::Duration;

use leasehold_command_io::output::sanitize;

/// Each group needs this much [evidence](Group::evidence) for the run to pass.
pub(super) const TAKEOVERS_MIN: u64 = 3;
/// If more names than this differ in just one word, that word is an id without digits, such as a user name.
const SIBLINGS_MAX: usize = 32;
const HOLD_TIMES_MAX: usize = 21;

#[derive(Debug, Clone, Default)]
pub(super) struct Group {
    pub(super) namespace: String,
    /// The names, with `*` for each id.
    pub(super) pattern: String,
    /// Set as long as only one lock of the group has been seen.
    only_name: Option<String>,
    pub(super) is_excluded: bool,
    /// Whether any grant was not shared. A shared holder cannot be fenced, so its takeover would prove nothing.
    pub(super) has_writers: bool,
    /// The number of grants that a copy received.
    pub(super) grants: u64,
    /// How often another process got a lock while its holder was frozen or cut off.
    pub(super) takeovers: u64,
    /// How often that holder ran afterward.
    pub(super) stale_holders: u64,
    /// How often a stale holder then showed that its storage had rejected it. Counted only for a leader's lock.
    pub(super) rejections: u64,
    /// How many of the takeovers happened while the lock counted as a leader's.
    pub(super) leader_takeovers: u64,
    /// The total time of the holds that their holders released of their own accord.
    pub(super) released_time: Duration,
    /// The total time of the holds that ended in a takeover, each up to its fault.
    pub(super) taken_over_time: Duration,
    /// How often no other process got the lock of a holder that was frozen or cut off.
    pub(super) uncontended: u64,
    /// The longest of all grants.
    pub(super) ttl: Duration,
    pub(super) min_hold: Duration,
    pub(super) lock_delay: Duration,
    /// How long the latest holds lasted that their holders ended themselves.
    pub(super) hold_times: VecDeque<Duration>,
    /// The time spent on faults for this group. The group with the least is next.
    pub(super) attack_time: Duration,
    /// The number of attempts without a takeover since the last one.
    pub(super) misses: u32,
}

impl Group {
    pub(super) fn label(&self) -> String {
        let name = sanitize(self.only_name.as_ref().unwrap_or(&self.pattern));
        if self.namespace == "default" { name } else { format!("{name} (namespace {})", sanitize(&self.namespace)) }
    }

    /// Returns the median time of a hold, or `None` if no holder has released a lock of its own accord.
    pub(super) fn typical_hold(&self) -> Option<Duration> {
        let mut times = Vec::from(self.hold_times.clone());
        times.sort_unstable();
        times.get(times.len() / 2).copied()
    }

    /// Returns whether the lock counts as a leader's, which it does unless its holders have spent more time in holds
    /// that they released than in holds that were taken over.
    ///
    /// A lock that is taken for each job soon passes that test: a takeover cuts one hold short, and the successor then
    /// completes a whole one. A leader releases its lock only as an exception, for example after a database error.
    /// The test compares times rather than counts, because a leader that retries while its database starts can release
    /// hundreds of times in a second.
    pub(super) fn is_leader(&self) -> bool {
        self.released_time <= self.taken_over_time
    }

    /// Returns how long a holder usually works, or `None` for a leader, whose few releases do not show that.
    pub(super) fn job_time(&self) -> Option<Duration> {
        self.typical_hold().filter(|_| !self.is_leader())
    }

    /// Returns the number of stale holders that were at work. A lock that is released is held for the work. A leader
    /// also holds its lock while it is idle, and from outside, its polling and logging look like work.
    pub(super) fn evidence(&self) -> u64 {
        if self.is_leader() { self.rejections } else { self.stale_holders }
    }

    pub(super) fn record_hold_time(&mut self, time: Duration) {
        self.hold_times.push_front(time);
        self.hold_times.truncate(HOLD_TIMES_MAX);
    }

    /// Returns how long a frozen holder blocks its lock.
    pub(super) fn expiry_time(&self) -> Duration {
        (self.ttl + self.lock_delay).max(self.min_hold)
    }

    fn absorb(&mut self, other: &Self) {
        self.has_writers |= other.has_writers;
        self.grants += other.grants;
        self.takeovers += other.takeovers;
        self.stale_holders += other.stale_holders;
        self.rejections += other.rejections;
        self.leader_takeovers += other.leader_takeovers;
        self.released_time += other.released_time;
        self.taken_over_time += other.taken_over_time;
        self.uncontended += other.uncontended;
        self.ttl = self.ttl.max(other.ttl);
        self.min_hold = self.min_hold.max(other.min_hold);
        self.lock_delay = self.lock_delay.max(other.lock_delay);
        other.hold_times.iter().for_each(|time| self.record_hold_time(*time));
    }
}

/// Identifies a group, also after it has been merged into another. Compare two with [`Groups::are_same`].
#[derive(Debug, Clone, Copy)]
#[cfg_attr(test, derive(PartialEq))]
pub(super) struct GroupId(usize);

#[derive(Debug, Default)]
pub(super) struct Groups {
    /// The values of `--exclude`.
    pub(super) exclusions: Vec<String>,
    groups: Vec<Group>,
    /// By namespace and pattern, the groups that have not been merged.
    ids: HashMap<(String, String), GroupId>,
    merged_into: HashMap<usize, GroupId>,
    /// By namespace and pattern, the groups that match it if one of their words is an id.
    siblings: HashMap<(String, String), Vec<GroupId>>,
    /// The patterns that had too many siblings.
    merged: HashSet<(String, String)>,
}

impl Groups {
    pub(super) fn excluding(exclusions: Vec<String>) -> Self {
        Self { exclusions, ..Self::default() }
    }

    /// Returns the groups whose locks a copy has taken, in the order of their first requests.
    pub(super) fn iter(&self) -> impl Iterator<Item = (GroupId, &Group)> {
        let all = self.groups.iter().enumerate().filter(|(_, group)| group.grants > 0);
        all.map(|(index, group)| (GroupId(index), group))
    }

    /// Returns the group that now has the locks of this one.
    fn resolve(&self, id: GroupId) -> GroupId {
        self.merged_into.get(&id.0).map_or(id, |merged| self.resolve(*merged))
    }

    pub(super) fn are_same(&self, first: Option<GroupId>, second: Option<GroupId>) -> bool {
        first.zip(second).is_some_and(|(first, second)| self.resolve(first).0 == self.resolve(second).0)
    }

    /// Returns [`Group::typical_hold`], or zero if it is unknown.
    pub(super) fn typical_hold_of(&self, id: Option<GroupId>) -> Duration {
        id.and_then(|id| self.get(id).typical_hold()).unwrap_or_default()
    }

    pub(super) fn get(&self, id: GroupId) -> &Group {
        &self.groups[self.resolve(id).0]
    }

    pub(super) fn get_mut(&mut self, id: GroupId) -> &mut Group {
        let index = self.resolve(id).0;
        &mut self.groups[index]
    }

    /// Returns the group of a lock, which may be a new one.
    pub(super) fn assign(&mut self, namespace: &str, name: &str) -> GroupId {
        let (masked, key) = (mask_ids(name), |pattern: &String| (namespace.to_owned(), pattern.clone()));
        let wider = wider_patterns(&masked);
        let excludes = |text: &&String| *text == name || **text == masked || (*text != "*" && wider.contains(text));
        let exclusion = self.exclusions.iter().find(excludes);
        let pattern = exclusion.or(wider.iter().find(|pattern| self.merged.contains(&key(pattern)))).unwrap_or(&masked);
        if let Some(&id) = self.ids.get(&key(pattern)) {
            self.groups[id.0].only_name.take_if(|only| only != name);
            return id;
        }
        let id = self.find_or_insert(key(pattern));
        self.groups[id.0].only_name = Some(name.to_owned());
        for pattern in if self.groups[id.0].is_excluded { &[] } else { &wider[..] } {
            let siblings = self.siblings.entry(key(pattern)).or_default();
            siblings.push(id);
            if siblings.len() > SIBLINGS_MAX {
                return self.merge(key(pattern));
            }
        }
        id
    }

    fn find_or_insert(&mut self, key: (String, String)) -> GroupId {
        *self.ids.entry(key).or_insert_with_key(|(namespace, pattern)| {
            let (namespace, pattern, is_excluded) =
                (namespace.clone(), pattern.clone(), self.exclusions.contains(pattern));
            self.groups.push(Group { namespace, pattern, is_excluded, ..Group::default() });
            GroupId(self.groups.len() - 1)
        })
    }

    /// Replaces the siblings under a pattern with one group.
    fn merge(&mut self, key: (String, String)) -> GroupId {
        let merged = self.find_or_insert(key.clone());
        self.groups[merged.0].only_name = None;
        for GroupId(index) in self.siblings.remove(&key).unwrap_or_default() {
            if !self.merged_into.contains_key(&index) {
                let sibling = std::mem::take(&mut self.groups[index]);
                self.groups[merged.0].absorb(&sibling);
                self.ids.remove(&(sibling.namespace, sibling.pattern));
                self.merged_into.insert(index, merged);
            }
        }
        self.merged.insert(key);
        merged
    }
}

/// Returns the patterns in which one more word is an id.
fn wider_patterns(pattern: &str) -> Vec<String> {
    let mut start = 0;
    let widen = |part: &str| {
        let (word, before) = (part.trim_end_matches(is_separator), &pattern[..start]);
        start += part.len();
        (!word.is_empty() && word != "*").then(|| format!("{before}*{}", &pattern[before.len() + word.len()..]))
    };
    pattern.split_inclusive(is_separator).filter_map(widen).collect()
}

fn is_separator(character: char) -> bool {
    !character.is_alphanumeric() && character != '*'
}

/// Replaces each id with `*`: a word with a digit, a hash, or a run of such words, such as a date or a UUID. A word that
/// only ends in a number keeps its letters.
fn mask_ids(name: &str) -> String {
    let mut pattern = String::new();
    for part in name.split_inclusive(is_separator) {
        let word = part.trim_end_matches(is_separator);
        let letters = word.trim_end_matches(|character: char| character.is_ascii_digit());
        let continues_id = ["*-", "*.", "*:", "*_"].iter().any(|end| pattern.ends_with(end));
        let is_hex = word.len() >= 4 && word.bytes().all(|byte| byte.is_ascii_hexdigit());
        let is_id = (letters.is_empty() && !word.is_empty())
            || letters.contains(|character: char| character.is_ascii_digit())
            || (is_hex && (letters != word || word.len() >= 6 || pattern.ends_with("*-")));
        match (is_id, continues_id) {
            (true, true) => _ = pattern.pop(),
            (true, false) => pattern.push('*'),
            (false, _) => pattern.extend([letters, if letters == word { "" } else { "*" }]),
        }
        pattern += &part[word.len()..];
    }
    pattern
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_of_all_common_forms_are_masked() {
        for (name, pattern) in [
            ("scheduler", "scheduler"),
            ("customer/17", "customer/*"),
            ("shard3", "shard*"),
            ("{tenant:9}:order:12:lock", "{tenant:*}:order:*:lock"),
            ("job-abcdefab-beef-4bad-a123-123456789abc", "job-*"),
            ("report/2026-12-31T10:00:00", "report/*"),
            ("host_10.0.0.7_deploy", "host_*_deploy"),
            ("cus_x7Kq9z/feed", "cus_*/feed"),
            ("größe→7", "größe→*"),
            ("a//b", "a//b"),
        ] {
            assert_eq!(mask_ids(name), pattern);
        }
    }

    fn labels(groups: &mut Groups, names: impl Iterator<Item = String>) -> Vec<(String, u64, bool)> {
        for name in names {
            let id = groups.assign("default", &name);
            groups.get_mut(id).grants += 1;
        }
        groups.iter().map(|(_, group)| (group.label(), group.grants, group.is_excluded)).collect()
    }

    #[test]
    fn word_with_many_values_is_an_id_and_other_locks_stay_apart() {
        let mut groups = Groups::default();
        let first = groups.assign("default", "app/aa@example.com");
        let users = ('a'..='z').flat_map(|user| ["a", "b"].map(|last| format!("app/{user}{last}@example.com")));
        let found = labels(&mut groups, ["app/s3-sync".to_owned()].into_iter().chain(users));
        assert_eq!(found, [("app/s3-sync".to_owned(), 1, false), ("app/*@example.com".to_owned(), 52, false)]);
        assert_eq!(groups.get(first).grants, 52);
        let [merged, other] =
            ["default", "other"].map(|namespace| Some(groups.assign(namespace, "app/zz@example.com")));
        assert!(groups.are_same(Some(first), merged) && !groups.are_same(Some(first), other));
    }

    #[test]
    fn exclusion_takes_a_name_or_a_pattern_but_no_prefix() {
        let mut groups = Groups::excluding(["a/1", "b/*", "*"].map(str::to_owned).into());
        let names = ["a/1", "a/2", "b/1", "b/tmp", "b/2/x", "7", "dog"].map(str::to_owned);
        let found = labels(&mut groups, names.into_iter());
        let included: Vec<_> = found.iter().filter(|(.., is_excluded)| !is_excluded).map(|(name, ..)| name).collect();
        assert_eq!(included, ["a/2", "b/2/x", "dog"]);
    }
}
