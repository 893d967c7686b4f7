//! The checker's report.

use std::collections::BTreeMap;
use std::fmt;

use crate::history::Record;

/// The invariants in docs/correctness.md that the checker can verify.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invariant {
    C1,
    C2,
    C3,
    C4,
    C5,
    C6,
    C7,
    C8,
    C9,
    C10,
    C11,
    C12,
    C13,
    C14,
    C15,
    C16,
    C17,
    C18,
    C20,
    C21,
    Linearizable,
    HeldLock,
    Moving,
}

impl Invariant {
    fn description(self) -> &'static str {
        match self {
            Self::C1 => "every node applies the same log, as the model does",
            Self::C2 => "fencing tokens strictly increase",
            Self::C3 => "grants are linearizable",
            Self::C4 => "no lease ends early",
            Self::C5 => "an expiry is not late",
            Self::C6 => "nothing acknowledged is lost",
            Self::C7 => "one effect per request id",
            Self::C8 => "grants follow the queue, never to the dead",
            Self::C9 => "only the holder releases or renews",
            Self::C10 => "a guarded resource loses no update",
            Self::C11 => "log time is monotonic and never ahead of real time",
            Self::C12 => "reads are linearizable",
            Self::C13 => "without faults there is progress",
            Self::C14 => "waiters are notified of their grants",
            Self::C15 => "a revoked caller is gone from one entry on",
            Self::C16 => "a repeated request gets one grant, and none after its release",
            Self::C17 => "no conflicting grant is made during a minimum hold",
            Self::C18 => "a slot has one holder",
            Self::C20 => "grants stay within a stored limit, and no change of it ends one",
            Self::C21 => "a cancelled wait is over, and no holder is cancelled",
            Self::Linearizable => "each lock has one order of all that was done to it",
            Self::HeldLock => "a lock that was held throughout still has its token",
            Self::Moving => "locks keep moving",
        }
    }
}

impl fmt::Display for Invariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?} ({})", self.description())
    }
}

/// A violation of an invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The violated invariant.
    pub invariant: Invariant,
    /// A description that includes the relevant tokens, indexes and times.
    pub message: String,
    /// The few calls that show the violation, in the order in which they began. Empty if only a log shows it.
    pub calls: Vec<Record>,
}

/// The description of a violation: a message, or a message and the calls that show the violation.
pub struct Finding {
    message: String,
    calls: Vec<Record>,
}

impl From<String> for Finding {
    fn from(message: String) -> Self {
        Self { message, calls: Vec::new() }
    }
}

impl From<(String, Vec<&Record>)> for Finding {
    fn from((message, mut calls): (String, Vec<&Record>)) -> Self {
        calls.sort_by_key(|call| (call.invoked_at, std::ptr::from_ref(*call)));
        calls.dedup();
        Self { message, calls: calls.into_iter().cloned().collect() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.message)
    }
}

/// Maximum number of violations listed per invariant. Further ones are only counted.
const LISTED_VIOLATIONS_MAX: usize = 10;

/// The number of checks per invariant and the violations found.
#[derive(Debug, Clone, Default)]
pub struct Report {
    violations: Vec<Violation>,
    counts: BTreeMap<Invariant, CheckCounts>,
    cases: BTreeMap<&'static str, u64>,
    pub(super) decided_lock_count: usize,
    pub(super) undecided_locks: Vec<String>,
}

#[derive(Debug, Clone, Copy, Default)]
struct CheckCounts {
    checked: usize,
    violated: usize,
    skipped: usize,
}

impl Report {
    /// Records one check of an invariant. If `holds` is false, calls `describe` for the violation's message.
    pub fn check<F: Into<Finding>>(&mut self, invariant: Invariant, holds: bool, describe: impl FnOnce() -> F) {
        let count = self.counts.entry(invariant).or_default();
        count.checked += 1;
        if !holds {
            count.violated += 1;
            if count.violated <= LISTED_VIOLATIONS_MAX {
                let Finding { message, calls } = describe().into();
                self.violations.push(Violation { invariant, message, calls });
            }
        }
    }

    /// Records one check of an invariant, which holds if no counterexample was `found`.
    pub fn check_no_counterexample<T, F: Into<Finding>>(
        &mut self,
        invariant: Invariant,
        found: Option<T>,
        describe: impl FnOnce(T) -> F,
    ) {
        match found {
            Some(found) => self.check(invariant, false, || describe(found)),
            None => self.record_passed(invariant, 1),
        }
    }

    pub fn record_passed(&mut self, invariant: Invariant, checks: usize) {
        self.counts.entry(invariant).or_default().checked += checks;
    }

    /// Counts a situation that a run must reach for a check to be meaningful.
    pub fn record_case(&mut self, case: &'static str) {
        *self.cases.entry(case).or_default() += 1;
    }

    /// Returns how often the run reached each of the situations that the checks depend on.
    #[must_use]
    pub fn cases(&self) -> &BTreeMap<&'static str, u64> {
        &self.cases
    }

    /// Counts checks that could not be performed.
    pub fn record_skipped(&mut self, invariant: Invariant, checks: usize) {
        self.counts.entry(invariant).or_default().skipped += checks;
    }

    /// Returns the number of checks of an invariant that could not be performed.
    #[must_use]
    pub fn skipped_count(&self, invariant: Invariant) -> usize {
        self.counts.get(&invariant).map_or(0, |count| count.skipped)
    }

    /// Returns the first few violations of each invariant.
    #[must_use]
    pub fn violations(&self) -> &[Violation] {
        &self.violations
    }

    /// Returns the number of checks performed for an invariant. If it is 0, the run did not test the invariant.
    #[must_use]
    pub fn checked_count(&self, invariant: Invariant) -> usize {
        self.counts.get(&invariant).map_or(0, |count| count.checked)
    }

    /// Returns the number of checks of an invariant that found a violation.
    #[must_use]
    pub fn violated_count(&self, invariant: Invariant) -> usize {
        self.counts.get(&invariant).map_or(0, |count| count.violated)
    }

    /// Returns the number of locks for which the search for a linearization came to a result.
    #[must_use]
    pub fn decided_lock_count(&self) -> usize {
        self.decided_lock_count
    }

    /// Returns the locks for which that search was cut short. They do not count as violations.
    #[must_use]
    pub fn undecided_locks(&self) -> &[String] {
        &self.undecided_locks
    }

    /// Returns whether no violation was found.
    #[must_use]
    pub fn is_clean(&self) -> bool {
        self.violations.is_empty()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (invariant, count) in &self.counts {
            let skipped = if count.skipped == 0 { String::new() } else { format!(", {} left out", count.skipped) };
            writeln!(f, "{invariant:?}: {} of {} facts broken{skipped}", count.violated, count.checked)?;
        }
        for violation in &self.violations {
            writeln!(f, "{violation}")?;
        }
        Ok(())
    }
}
