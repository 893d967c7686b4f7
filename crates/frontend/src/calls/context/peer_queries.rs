//! Queries between the frontends of different nodes, for data that is not replicated.
//!
//! A request is the name of a query, and a response is a protobuf message. Both must stay compatible across versions.
//! Responses cover all namespaces, so the requesting node must filter them for its client.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_consensus::{NodeNumber, PeerQueryError};
use prost::Message;

use super::CallContext;

/// Owns data that other nodes query.
pub(crate) trait PeerQueryHandler: Send + Sync {
    /// Returns `None` for a query that belongs to another handler, or that cannot be decoded. Must not block.
    fn respond(&self, query: &[u8]) -> Option<Vec<u8>>;
}

impl CallContext {
    /// Responds to the queries of other nodes for as long as the caller keeps `handlers`.
    pub(crate) fn serve_peer_queries(&self, handlers: &[Arc<dyn PeerQueryHandler>]) {
        // The node owns the callback, and a handler owns the node, so strong references would form a cycle.
        let handlers: Vec<_> = handlers.iter().map(Arc::downgrade).collect();
        self.node.set_query_handler(move |query| {
            for handler in &handlers {
                let handler = handler.upgrade().ok_or(PeerQueryError::Unreachable)?;
                if let Some(response) = handler.respond(query) {
                    return Ok(response);
                }
            }
            Err(PeerQueryError::Unsupported)
        });
    }

    /// Returns the responses of the other nodes, and the nodes that are unreachable or do not support the query.
    pub(in crate::calls) async fn collect_reports<T: Message + Default>(
        &self,
        query: &[u8],
    ) -> (Vec<T>, Vec<NodeNumber>) {
        let responses = Box::pin(self.query_peers(query)).await;
        let missing = responses.iter().filter(|(_, response)| response.is_err()).map(|(node, _)| *node).collect();
        (responses.into_values().flatten().collect(), missing)
    }

    pub(crate) async fn query_peers<T: Message + Default>(
        &self,
        query: &[u8],
    ) -> BTreeMap<NodeNumber, Result<T, PeerQueryError>> {
        let decode = |bytes: Vec<u8>| T::decode(bytes.as_slice()).map_err(|_| PeerQueryError::Unsupported);
        let responses = self.node.query_peers(query).await;
        responses.into_iter().map(|(node, response)| (node, response.and_then(decode))).collect()
    }
}
