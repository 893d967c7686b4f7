//! Members whose process has ended.

use std::collections::BTreeSet;

use futures_util::future::join_all;

use super::Node;
use crate::raft::membership;
use crate::types::slot_of;

impl Node {
    /// The other members whose hosts refuse connections, because no process listens there any more. A member that is
    /// only silent is not among them, nor is a node that joins again with another data folder.
    pub async fn gone_members(&self) -> Vec<u64> {
        let members: Vec<u64> = membership::latest(&self.parts().raft).nodes().map(|(id, _)| *id).collect();
        let book = &self.parts.transport.book;
        let looked = members.into_iter().filter(|id| slot_of(*id) != self.id()).map(|id| async move {
            // Where it never answered, a refusal says nothing.
            let refused = match book.worked(id) {
                Some(address) => self.parts.transport.is_refused(&address, 1).await,
                None => false,
            };
            (slot_of(id), refused)
        });
        let looked = join_all(looked).await;
        let there: BTreeSet<u64> = looked.iter().filter(|(_, refused)| !refused).map(|(id, _)| *id).collect();
        let gone: BTreeSet<u64> = looked.into_iter().map(|(id, _)| id).filter(|id| !there.contains(id)).collect();
        gone.into_iter().collect()
    }
}
