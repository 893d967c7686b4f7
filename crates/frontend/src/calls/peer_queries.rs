//! Queries between the frontends of different nodes, for data that is not replicated.
//!
//! A request is the name of a query, and a response is a protobuf message. Both must stay compatible across versions.
//! Responses cover all namespaces, so the requesting node must filter them for its client.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_consensus::{NodeNumber, PeerQueryError};
use prost::Message;

use super::CallHandler;

/// The response is a `RedisRejections`.
pub(super) const REDIS_REJECTIONS: &[u8] = b"redis-rejections";

impl CallHandler {
    pub(super) fn serve_peer_queries(self: &Arc<Self>) {
        // The node owns the callback, so a strong reference would form a cycle.
        let calls = Arc::downgrade(self);
        self.node.set_query_handler(move |request| {
            let calls = calls.upgrade().ok_or(PeerQueryError::Unreachable)?;
            match request {
                REDIS_REJECTIONS => Ok(calls.local_redis_rejections().encode_to_vec()),
                _ => Err(PeerQueryError::Unsupported),
            }
        });
    }

    pub(super) async fn query_peers<T: Message + Default>(
        &self,
        query: &[u8],
    ) -> BTreeMap<NodeNumber, Result<T, PeerQueryError>> {
        let decode = |bytes: Vec<u8>| T::decode(bytes.as_slice()).map_err(|_| PeerQueryError::Unsupported);
        let responses = self.node.query_peers(query).await;
        responses.into_iter().map(|(node, response)| (node, response.and_then(decode))).collect()
    }
}
