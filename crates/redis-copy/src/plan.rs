//! Compares the two sides, and determines what to write and what prevents the copy.

use bytes::Bytes;
use serde::Serialize;

use super::Direction;
use super::args::CopyArgs;
use super::snapshot::{Lock, Selection, Snapshot};

#[derive(Debug, Serialize)]
pub(super) struct Problem {
    key: String,
    reason: String,
}

impl Problem {
    pub(super) fn row(&self) -> [String; 2] {
        [&self.key, &self.reason].map(|text| leasehold_cli::output::sanitize(text))
    }
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Locks to remove from the target, before `puts`.
    pub(super) removals: Vec<(Bytes, Lock)>,
    pub(super) puts: Vec<(Bytes, Lock)>,
    /// The number of locks that only the target has, and that stay there.
    pub(super) leftovers: usize,
    /// Nothing may be written unless this is empty.
    pub(super) problems: Vec<Problem>,
}

pub(super) struct Planner<'a> {
    pub(super) direction: Direction,
    pub(super) args: &'a CopyArgs,
    pub(super) selection: &'a Selection,
    pub(super) source: &'a Snapshot,
    pub(super) target: &'a Snapshot,
    /// See [`super::cluster_side::ClusterSide::probe_token`].
    pub(super) token: u64,
    /// The shortest TTL that the target accepts.
    pub(super) ttl_ms_min: u64,
}

impl Plan {
    fn reject(&mut self, key: &[u8], reason: impl Into<String>) {
        self.problems.push(Problem { key: String::from_utf8_lossy(key).into_owned(), reason: reason.into() });
    }
}

impl Planner<'_> {
    pub(super) fn plan(&self) -> Plan {
        let mut plan = Plan::default();
        for (key, reason) in &self.source.unmovable {
            plan.reject(key, reason);
        }
        for (key, reason) in &self.target.unmovable {
            if self.source.locks.contains_key(key) || self.selection.counters.contains(key) {
                plan.reject(key, format!("at the target, it {reason}"));
            }
        }
        self.check_counters(&mut plan);
        let highest_counter = self.source.counters.values().copied().max().unwrap_or_default();
        for (key, lock) in &self.source.locks {
            self.add_lock(&mut plan, key, lock, highest_counter);
        }
        for (key, lock) in self.target.locks.iter().filter(|(key, _)| !self.source.locks.contains_key(*key)) {
            if self.args.replace {
                plan.removals.push((key.clone(), lock.clone()));
            } else {
                plan.leftovers += 1;
            }
        }
        plan.problems.sort_by(|a, b| a.key.cmp(&b.key));
        plan
    }

    fn check_counters(&self, plan: &mut Plan) {
        for (key, value) in self.source.counters.iter().chain(&self.target.counters) {
            if self.args.no_counters {
                plan.reject(key, "is a fencing counter: replace --no-counters with --counters");
            } else if self.direction == Direction::Import && *value > self.token {
                let remedy = "raise them to the current time with `leasehold cluster transfer-leader`";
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
            Some(old) if old.owner == lock.owner || self.args.replace => plan.removals.push((key.clone(), old.clone())),
            Some(_) => plan.reject(key, "has another owner at the target: if an earlier move left it, add --replace"),
        }
        plan.puts.push((key.clone(), Lock { remaining_ms, ..lock.clone() }));
    }
}
