//! Queries for contended locks and wait times.
//!
//! There can be hundreds of thousands of waiters, and they are not indexed by age because every wait would pay for the
//! index. Readers instead scan a few hundred waiters at a time, so that others can access the state in between. Chunks
//! are numbered from 0, and an index past the last chunk yields `None`.

use std::sync::Arc;

use super::state::StateMachine;
use crate::ContendedLock;

impl StateMachine {
    /// Returns the longest time that a request in this chunk has waited, in ms of log time, or 0 if the chunk is empty.
    #[must_use]
    pub fn longest_wait_in_chunk(&self, chunk_index: usize) -> Option<u64> {
        let waiters = self.tables.waiters().iter_chunk(chunk_index)?;
        Some(waiters.map(|(_, waiter)| waiter.queued_at.ms_until(self.now())).max().unwrap_or_default())
    }

    /// Returns the namespace and age, in ms of log time, of each grant in this chunk of the grants.
    pub fn holder_ages_in_chunk(&self, chunk_index: usize) -> Option<impl Iterator<Item = (&Arc<str>, u64)>> {
        let grants = self.tables.grants().iter_chunk(chunk_index)?;
        Some(grants.map(|(_, grant)| {
            (self.tables.namespace_of(&self.tables.lease_of(grant).value), grant.granted_at.ms_until(self.now()))
        }))
    }

    /// Returns the locks that the requests in this chunk are waiting for. A lock is included only if `wanted` accepts
    /// its namespace, its name starts with `prefix`, and it sorts after `after`. It can appear in several chunks, and
    /// more than once in a chunk. Waiters with an id above `waiter_id_max` are skipped at almost no cost.
    #[must_use]
    pub fn contended_locks_in_chunk(
        &self,
        wanted: impl Fn(&str) -> bool,
        prefix: &str,
        after: Option<&ContendedLock>,
        waiter_id_max: u64,
        chunk_index: usize,
    ) -> Option<Vec<ContendedLock>> {
        let waiter_ids = after.map_or(0, |after| after.oldest_waiter_id)..=waiter_id_max;
        let waiters = self.tables.waiters().iter_chunk(chunk_index)?.filter(|(id, _)| waiter_ids.contains(&id.0));
        let claims = waiters.map(|(_, waiter)| &waiter.claim).filter(|claim| wanted(&claim.namespace));
        let locks = claims.flat_map(|claim| claim.locks.iter().map(|wanted| (&claim.namespace, &wanted.lock)));
        let contended = locks.filter(|(_, lock)| lock.name().starts_with(prefix)).filter_map(|(namespace, lock)| {
            let waiter = self.tables.locks().get(lock)?.oldest_waiter()?;
            Some(ContendedLock {
                oldest_waiter_id: waiter.0,
                name: lock.name().to_owned(),
                namespace: namespace.clone(),
            })
        });
        let follows = |lock: &ContendedLock, after: &ContendedLock| {
            (lock.oldest_waiter_id, &lock.name) > (after.oldest_waiter_id, &after.name)
        };
        Some(contended.filter(|lock| after.is_none_or(|after| follows(lock, after))).collect())
    }
}
