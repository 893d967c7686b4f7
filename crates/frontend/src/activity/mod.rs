//! Counts this node's calls by lock, namespace and principal, in memory.
//!
//! A call updates the pending counts of its [`CallSource`] and one sketch entry per lock. Everything else is derived
//! when the counts are read, or when a step of [`STEP_MS`] ends.
//!
//! Every table has a fixed limit. Together they stay below 8 MiB, even if all names have the maximum length.

pub(crate) mod cpu_wait;
pub(crate) mod latency;
mod messages;
mod reports;
mod sketch;
#[cfg(test)]
mod tests;
mod totals;
pub(crate) mod trends;

use std::collections::{HashMap, VecDeque};
use std::hash::BuildHasher;
use std::sync::Arc;
use std::time::Duration;

use foldhash::fast::FixedState;

pub(crate) use self::messages::{CallCounts, FailedTries, FailedTriesReport, NamedCounts, TopReport};
pub(crate) use self::reports::sum_by_name;
use self::sketch::Sketch;
use self::totals::CappedTotals;
pub(crate) use self::totals::{CallTotals, OTHER};

pub(crate) const STEP_MS: u64 = 10_000;
/// The number of completed steps that `top` covers in addition to the current one.
const WINDOW_STEPS: usize = 6;
const PENDING_SOURCES_MAX: usize = 512;

/// A principal in a namespace that it is authorized to use or read.
#[derive(Debug)]
pub(crate) struct CallSource {
    /// A hash of everything that the names and the authorization were derived from.
    pub(crate) key: u64,
    /// Empty if the call covers all namespaces, or refers to a lease or request that this node does not have.
    pub(crate) namespace: String,
    pub(crate) principal: String,
}

pub(crate) struct Activity {
    /// Counts that are not yet included in `sources`, `principals` and the totals, by [`CallSource::key`].
    pending: HashMap<u64, (Arc<CallSource>, CallCounts), FixedState>,
    busy_locks: Sketch,
    /// Separate from `busy_locks`, so that uncontended traffic cannot evict a contended lock.
    contended_locks: Sketch,
    sources: Sketch,
    /// Separate from `sources`, which misses a principal that spreads its calls over many namespaces.
    principals: Sketch,
    namespace_totals: CappedTotals,
    principal_totals: CappedTotals,
    call_count: u64,
    /// Monotonic time.
    step_started_at: Duration,
    /// With their start times, oldest first.
    completed_steps: VecDeque<(Duration, TopReport)>,
}

impl Activity {
    /// `hasher` must have a random seed, because names are compared by their hashes.
    pub(crate) fn new(hasher: &FixedState, now: Duration) -> Self {
        let sketch = |index: u8| Sketch::new(FixedState::with_seed(hasher.hash_one(index)));
        Self {
            pending: HashMap::default(),
            busy_locks: sketch(0),
            contended_locks: sketch(1),
            sources: sketch(2),
            principals: sketch(3),
            namespace_totals: CappedTotals::default(),
            principal_totals: CappedTotals::default(),
            call_count: 0,
            step_started_at: now,
            completed_steps: VecDeque::new(),
        }
    }

    /// Adds `counts` once to the source with this key, and once to each lock. Calls `resolve` unless the source was
    /// used recently, and records nothing if that returns `None`.
    pub(crate) fn record<'a>(
        &mut self,
        key: u64,
        resolve: impl FnOnce() -> Option<Arc<CallSource>>,
        locks: impl IntoIterator<Item = &'a str>,
        counts: CallCounts,
    ) -> Option<Arc<CallSource>> {
        let (source, pending) = match self.pending.get_mut(&key) {
            Some(found) => found,
            None => {
                if self.pending.len() >= PENDING_SOURCES_MAX {
                    self.flush_pending();
                }
                self.pending.entry(key).or_insert((resolve()?, CallCounts::default()))
            }
        };
        *pending += counts;
        self.call_count += counts.calls;
        let sketch = if counts.contended > 0 { &mut self.contended_locks } else { &mut self.busy_locks };
        for lock in locks {
            sketch.add(&source.namespace, lock, counts);
        }
        Some(Arc::clone(source))
    }

    #[cold]
    fn flush_pending(&mut self) {
        for (_, (source, counts)) in self.pending.drain() {
            self.principals.add("", &source.principal, counts);
            self.principal_totals.add(&source.principal, counts);
            if !source.namespace.is_empty() {
                self.sources.add(&source.namespace, &source.principal, counts);
                self.namespace_totals.add(&source.namespace, counts);
            }
        }
    }

    pub(crate) fn call_count(&self) -> u64 {
        self.call_count
    }

    pub(crate) fn totals(&mut self) -> CallTotals {
        self.flush_pending();
        CallTotals { namespaces: self.namespace_totals.to_vec(), principals: self.principal_totals.to_vec() }
    }

    fn current_step(&mut self) -> TopReport {
        self.flush_pending();
        TopReport {
            locks: self.busy_locks.heaviest().chain(self.contended_locks.heaviest()).collect(),
            sources: self.sources.heaviest().collect(),
            principals: self.principals.heaviest().collect(),
            window_ms: 0,
        }
    }

    pub(crate) fn end_step(&mut self, now: Duration) {
        let step = (std::mem::replace(&mut self.step_started_at, now), self.current_step());
        if self.completed_steps.len() == WINDOW_STEPS {
            self.completed_steps.pop_front();
        }
        self.completed_steps.push_back(step);
        for sketch in [&mut self.busy_locks, &mut self.contended_locks, &mut self.sources, &mut self.principals] {
            sketch.clear();
        }
    }

    pub(crate) fn top(&mut self, now: Duration) -> TopReport {
        let mut report = self.current_step();
        self.completed_steps.iter().for_each(|(_, step)| report.append(step.clone()));
        let started_at = self.completed_steps.front().map_or(self.step_started_at, |(at, _)| *at);
        TopReport { window_ms: now.saturating_sub(started_at).as_millis() as u64, ..report }
    }
}
