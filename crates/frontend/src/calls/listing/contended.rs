//! Finds contended locks, longest wait first.

use leasehold_consensus::{Node, ReadPacer};
use leasehold_state_machine::ContendedLock;

use super::scope::ListScope;
use crate::error::CallResult;

/// Finding this many contended locks costs about as much as copying one row into a response.
const FOUND_PER_ROW: usize = 4;

impl ListScope<'_> {
    /// Returns up to `limit` contended locks that follow `after`, longest wait first.
    pub(in crate::calls) async fn scan_contended_locks(
        &self,
        node: &Node,
        prefix: &str,
        after: Option<&ContendedLock>,
        limit: usize,
    ) -> CallResult<Vec<ContendedLock>> {
        let (mut longest, mut pacer) = (Vec::new(), ReadPacer::default());
        // Once `limit` locks have been found, locks whose first waiter arrived later can be skipped.
        let mut waiter_id_max = u64::MAX;
        for chunk_index in 0.. {
            let found = {
                let state = node.state();
                self.authorize(&state)?;
                let includes = |namespace: &str| self.includes(&state, namespace);
                state.contended_locks_in_chunk(includes, prefix, after, waiter_id_max, chunk_index)
            };
            let Some(found) = found else { break };
            pacer.record_rows(found.len() / FOUND_PER_ROW).await;
            longest.extend(found);
            if longest.len() >= 2 * limit {
                dedup_and_truncate(&mut longest, limit);
                waiter_id_max = longest.get(limit - 1).map_or(waiter_id_max, |last| last.oldest_waiter_id);
                pacer.record_rows(limit).await;
            }
            pacer.record_chunk().await;
        }
        dedup_and_truncate(&mut longest, limit);
        Ok(longest)
    }
}

/// Removes duplicate locks, sorts the rest, and keeps the first `limit`.
fn dedup_and_truncate(found: &mut Vec<ContendedLock>, limit: usize) {
    // The state is scanned in chunks, and a waiter can leave in between. If a lock is found twice, keep the entry with
    // the higher `oldest_waiter_id`, which is the more recent one.
    found.sort_unstable_by(|one, other| {
        let by_name = (&one.namespace, &one.name).cmp(&(&other.namespace, &other.name));
        by_name.then(other.oldest_waiter_id.cmp(&one.oldest_waiter_id))
    });
    found.dedup_by(|next, kept| next.name == kept.name && next.namespace == kept.namespace);
    found.sort_unstable();
    found.truncate(limit);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contended_lock(oldest_waiter_id: u64, name: &str) -> ContendedLock {
        ContendedLock { oldest_waiter_id, name: name.into(), namespace: "".into() }
    }

    #[test]
    fn duplicate_locks_keep_their_latest_waiter() {
        let mut found = vec![
            contended_lock(5, "b"),
            contended_lock(1, "a"),
            contended_lock(3, "c"),
            contended_lock(5, "a"),
            contended_lock(9, "d"),
            contended_lock(3, "c"),
        ];
        dedup_and_truncate(&mut found, 3);
        assert_eq!(found, [contended_lock(3, "c"), contended_lock(5, "a"), contended_lock(5, "b")]);
    }
}
