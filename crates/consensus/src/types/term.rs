//! Raft terms that exceed all earlier terms, including those lost in a rollback of the data directory (RULES.md, M101).
//!
//! Operators may roll a data directory back to an older copy. If such nodes simply incremented their stored term, two
//! leaders could write different entries under the same log id, and a node with the lost entries could win an election
//! against nodes that have moved on. The upper bits of a term therefore hold the current time. The lower bits count
//! elections, and are the only part shown to users.

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use openraft::vote::RaftTerm;
use serde::{Deserialize, Serialize};

/// Number of low bits of a term that count elections. At older format levels, a term has no time part and uses only
/// these bits.
const ELECTION_COUNT_BITS: u32 = 20;

/// Given the time of the last known election, returns the current Unix time, or `None` if the term should not include
/// the time.
pub(crate) type TermClock = Arc<dyn Fn(Duration) -> Option<Duration> + Send + Sync>;

tokio::task_local! {
    static TERM_CLOCK: TermClock;
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Term(pub(crate) u64);

impl Term {
    pub(crate) fn election_count(self) -> u64 {
        self.0 & ((1 << ELECTION_COUNT_BITS) - 1)
    }

    /// Returns the term for an election at the Unix time `now`.
    fn next_at(self, now: Option<Duration>) -> Self {
        let now = now.and_then(|now| u64::try_from(now.as_millis()).ok());
        let now = now.and_then(|ms| ms.checked_mul(1 << ELECTION_COUNT_BITS)).unwrap_or(0);
        let next = Self(self.0 + 1);
        Self(next.0.max(now | next.election_count()))
    }
}

/// Required by openraft's test suite.
#[cfg(test)]
impl From<u64> for Term {
    fn from(term: u64) -> Self {
        Self(term)
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.election_count(), f)
    }
}

impl RaftTerm for Term {
    fn next(&self) -> Self {
        let last = Duration::from_millis(self.0 >> ELECTION_COUNT_BITS);
        self.next_at(TERM_CLOCK.try_with(|clock| clock(last)).ok().flatten())
    }

    fn as_u64(&self) -> Option<u64> {
        Some(self.election_count())
    }
}

/// Runs openraft, or one of its tasks, with the node's term clock.
pub(crate) fn with_clock<F: Future>(clock: TermClock, task: F) -> impl Future<Output = F::Output> {
    TERM_CLOCK.scope(clock, task)
}

/// Returns the term clock of the current task.
pub(crate) fn current_clock() -> Option<TermClock> {
    TERM_CLOCK.try_with(Arc::clone).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_millis(1_800_000_000_000);

    #[test]
    fn election_count_increases_by_one_per_term() {
        let mut term = Term(7);
        for (elections, now) in [(8, None), (9, Some(NOW)), (10, Some(NOW)), (11, Some(NOW / 2)), (12, None)] {
            let next = term.next_at(now);
            assert!(next > term && next.election_count() == elections, "{term:?} {next:?}");
            term = next;
        }
        assert_eq!(term.0 >> ELECTION_COUNT_BITS, 1_800_000_000_000);
    }

    #[test]
    fn later_election_has_greater_term_after_rollback() {
        let lost_term = Term(1_000).next_at(Some(NOW));
        assert!(Term(3).next_at(Some(NOW + Duration::from_millis(1))) > lost_term);
    }

    #[test]
    fn term_increases_when_election_count_overflows() {
        let last = Term(Term(0).next_at(Some(NOW)).0 | ((1 << ELECTION_COUNT_BITS) - 1));
        assert!(last.next_at(Some(NOW)) > last && last.next_at(None) > last);
    }
}
