//! Which locks are waited for, and for how long.
//!
//! There can be hundreds of thousands of waiters, and no index has the oldest first: each wait would pay for it. So a
//! reader goes through some hundred waiters at a time, and others can use the tables in between. The parts count from
//! 0, and after the last one comes None.

use super::state::StateMachine;
use crate::ContendedLock;

impl StateMachine {
    /// The longest that a request of this part has waited, in ms of log time. 0 if the part has none.
    #[must_use]
    pub fn longest_wait_in_chunk(&self, chunk_index: usize) -> Option<u64> {
        let waiters = self.tables.waiters().iter_chunk(chunk_index)?;
        Some(waiters.map(|(_, waiter)| waiter.since.ms_until(self.now())).max().unwrap_or_default())
    }

    /// The locks that the requests of this part wait for, if their namespace is `wanted`, their names begin with
    /// `prefix` and they come after `after`. A lock can be in several parts, and in one part several times.
    /// Requests with a number above `waiter_max` are skipped at almost no cost.
    #[must_use]
    pub fn contended_locks_in_chunk(
        &self,
        wanted: impl Fn(&str) -> bool,
        prefix: &str,
        after: Option<&ContendedLock>,
        waiter_max: u64,
        chunk_index: usize,
    ) -> Option<Vec<ContendedLock>> {
        let numbers = after.map_or(0, |after| after.oldest_waiter)..=waiter_max;
        let waiters = self.tables.waiters().iter_chunk(chunk_index)?.filter(|(id, _)| numbers.contains(&id.0));
        let claims = waiters.map(|(_, waiter)| &waiter.claim).filter(|claim| wanted(&claim.namespace));
        let locks = claims.flat_map(|claim| claim.locks.iter().map(|wanted| (&claim.namespace, &wanted.lock)));
        let contended = locks.filter(|(_, lock)| lock.name().starts_with(prefix)).filter_map(|(namespace, lock)| {
            let waiter = self.tables.locks().get(lock)?.oldest_waiter()?;
            Some(ContendedLock { oldest_waiter: waiter.0, name: lock.name().to_owned(), namespace: namespace.clone() })
        });
        let follows = |lock: &ContendedLock, after: &ContendedLock| {
            (lock.oldest_waiter, &lock.name) > (after.oldest_waiter, &after.name)
        };
        Some(contended.filter(|lock| after.is_none_or(|after| follows(lock, after))).collect())
    }
}
