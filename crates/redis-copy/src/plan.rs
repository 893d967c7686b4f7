//! Compares the two sides, and determines what to write and what prevents the copy.

use bytes::Bytes;
use serde::Serialize;

use super::Side;
use super::args::CopyArgs;
use super::selection::Selection;
use super::snapshot::{Lock, Snapshot};

const UNMATCHED_SHOWN_MAX: usize = 20;

#[derive(Debug, Clone, Serialize)]
pub(super) struct Problem {
    key: String,
    reason: String,
}

impl Problem {
    /// `key` can also be a pattern or a flag.
    pub(super) fn new(key: &[u8], reason: impl Into<String>) -> Self {
        Self { key: String::from_utf8_lossy(key).into_owned(), reason: reason.into() }
    }

    pub(super) fn row(&self) -> [String; 2] {
        [&self.key, &self.reason].map(|text| leasehold_command_io::output::sanitize(text))
    }
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Locks to remove from the target, before `puts`.
    pub(super) removals: Vec<(Bytes, Lock)>,
    pub(super) puts: Vec<(Bytes, Lock)>,
    /// The locks that only the target has, and that stay there.
    pub(super) leftovers: Vec<Bytes>,
    pub(super) counters: usize,
    /// Nothing may be written unless this is empty.
    pub(super) problems: Vec<Problem>,
}

pub(super) struct Planner<'a> {
    pub(super) to: Side,
    pub(super) args: &'a CopyArgs,
    pub(super) selection: &'a Selection,
    pub(super) source: &'a Snapshot,
    pub(super) target: &'a Snapshot,
    /// Returns whether a lock of the target may be removed.
    pub(super) is_outdated: &'a dyn Fn(&[u8]) -> bool,
    /// See [`super::cluster_side::ClusterSide::probe`].
    pub(super) token: u64,
    /// The shortest TTL that the target accepts.
    pub(super) ttl_ms_min: u64,
}

impl Plan {
    fn reject(&mut self, key: &[u8], reason: impl Into<String>) {
        self.problems.push(Problem::new(key, reason));
    }

    /// Rejects a plan without locks, which is also the result of a wrong pattern, database or server.
    pub(super) fn require_lock(&mut self, args: &CopyArgs, source: Side) {
        if self.puts.is_empty() && self.problems.is_empty() && !args.allow_empty {
            let reason = format!(
                "match no lock on {source}: check them, the direction and the database, or add --allow-empty if none \
                 is held now"
            );
            self.reject(b"the patterns", reason);
        }
    }
}

impl Planner<'_> {
    pub(super) fn plan(&self) -> Plan {
        let mut plan = Plan { counters: self.source.counters.len() + self.target.counters.len(), ..Plan::default() };
        for (key, reason) in &self.source.unmovable {
            plan.reject(key, reason);
        }
        for (key, reason) in &self.target.unmovable {
            if self.source.locks.contains_key(key) || self.selection.counters.contains(key) {
                plan.reject(key, format!("at the target, it {reason}"));
            }
        }
        self.check_unmatched(&mut plan);
        self.check_counters(&mut plan);
        let highest_counter = self.source.highest_counter();
        for (key, lock) in &self.source.locks {
            self.add_lock(&mut plan, key, lock, highest_counter);
        }
        for (key, lock) in self.target.locks.iter().filter(|(key, _)| !self.source.locks.contains_key(*key)) {
            if (self.is_outdated)(key) {
                plan.removals.push((key.clone(), lock.clone()));
            } else {
                plan.leftovers.push(key.clone());
            }
        }
        plan.problems.sort_by(|a, b| a.key.cmp(&b.key));
        plan
    }

    fn check_unmatched(&self, plan: &mut Plan) {
        // Redis also keeps the counters while the cluster owns the locks.
        let on_target = self.target.unmatched.iter().filter(|_| self.to == Side::Redis);
        for key in self
            .source
            .unmatched
            .iter()
            .chain(on_target)
            .filter(|_| !self.args.allow_unmatched)
            .take(UNMATCHED_SHOWN_MAX)
        {
            let reason = "is outside the patterns, and would be left behind: add it to them, or to --counters if it is \
                          a counter (delete it if it is unused; --allow-unmatched skips this check)";
            plan.reject(key, reason);
        }
    }

    fn check_counters(&self, plan: &mut Plan) {
        for (key, value) in self.source.counters.iter().chain(&self.target.counters) {
            if self.args.no_counters {
                plan.reject(key, "is a fencing counter: replace --no-counters with --counters");
            } else if self.to == Side::Cluster && *value > self.token {
                let remedy = "retry once they have passed it (they follow the clock)";
                plan.reject(key, format!("is {value}, above the cluster's tokens ({}): {remedy}", self.token));
            }
        }
    }

    fn add_lock(&self, plan: &mut Plan, key: &Bytes, lock: &Lock, highest_counter: u64) {
        // The cluster cannot list latches, so the target could not recognize a resent unlock.
        if lock.is_recounted && !self.args.force {
            plan.reject(key, "was re-entered, so an interrupted unlock could count twice: wait for its release");
        }
        let mut remaining_ms = lock.remaining_ms.max(self.ttl_ms_min);
        match self.target.locks.get(key) {
            None => {}
            // A re-entry returns the grant's token, so a grant that is older than a counter must be replaced.
            Some(old) if old.is_same_hold(lock) && old.token.is_none_or(|token| token > highest_counter) => {
                remaining_ms = remaining_ms.max(old.remaining_ms);
            }
            Some(old) if old.owner == lock.owner || (self.is_outdated)(key) => {
                plan.removals.push((key.clone(), old.clone()))
            }
            Some(_) => plan.reject(key, "has another owner at the target: if an earlier move left it, add --replace"),
        }
        plan.puts.push((key.clone(), Lock { remaining_ms, ..lock.clone() }));
    }
}
