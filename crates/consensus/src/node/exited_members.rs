//! Finds members whose process has exited.

use std::collections::BTreeSet;

use futures_util::future::join_all;

use super::Node;
use crate::raft::membership;
use crate::types::node_number;

impl Node {
    /// Returns the other nodes whose hosts refuse connections because no process is listening anymore. Excludes nodes
    /// that are merely unresponsive, and nodes that are rejoining with a new data directory.
    pub async fn exited_members(&self) -> Vec<u64> {
        let members: Vec<u64> = membership::latest(&self.instance().raft).nodes().map(|(id, _)| *id).collect();
        let book = &self.instance.transport.address_book;
        let probes = members.into_iter().filter(|id| node_number(*id) != self.id()).map(|id| async move {
            // A refused connection proves nothing unless the member has responded at that address before.
            let refused = match book.verified_address(id) {
                Some(address) => self.instance.transport.is_connection_refused(&address, 1).await,
                None => false,
            };
            (node_number(id), refused)
        });
        let probes = join_all(probes).await;
        let running: BTreeSet<u64> = probes.iter().filter(|(_, refused)| !refused).map(|(id, _)| *id).collect();
        let exited: BTreeSet<u64> = probes.into_iter().map(|(id, _)| id).filter(|id| !running.contains(id)).collect();
        exited.into_iter().collect()
    }
}
