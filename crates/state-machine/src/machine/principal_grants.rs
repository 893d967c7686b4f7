//! Lists the grants of one principal.
//!
//! Leases are not indexed by principal, because every acquire would pay for the index. Readers instead scan the owned
//! leases in chunks, as in [`super::contention`].

use super::state::StateMachine;
use crate::{FencingToken, GrantView};

impl StateMachine {
    /// Returns the fencing tokens of a principal's grants in this chunk, in no particular order. Returns `None` past
    /// the last chunk or if the principal does not exist.
    #[must_use]
    pub fn principal_tokens_in_chunk(&self, principal: &str, chunk_index: usize) -> Option<Vec<FencingToken>> {
        let principal_id = self.principal_id(principal).ok()?;
        let owners = self.tables.owners().leases.iter_chunk(chunk_index)?;
        let owned = owners.filter(|(_, owner)| owner.principal_id == principal_id);
        let leases = owned.filter_map(|(lease, _)| self.tables.leases().get(lease));
        Some(leases.flat_map(|lease| lease.grants.as_slice()).copied().collect())
    }

    /// Returns the grant with this token, or `None` if it has ended.
    #[must_use]
    pub fn grant_view(&self, token: FencingToken) -> Option<GrantView> {
        let lock = self.tables.lock_of(self.tables.grants().get(&token)?);
        Some(GrantView {
            namespace: lock.namespace().to_owned(),
            name: lock.name().to_owned(),
            holder: self.holder_view(token)?,
            waiter_count: self.waiter_count(lock.namespace(), lock.name()),
        })
    }
}
