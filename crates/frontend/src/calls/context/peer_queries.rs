//! Queries between the frontends of different nodes, for data that is not replicated.
//!
//! A request is the name of a query, and a response is a protobuf message. Both must stay compatible across versions.
//! Responses cover all namespaces, so the requesting node must filter them for its client.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_consensus::{NodeNumber, PeerQueryError};
use prost::Message;

use crate::activity::FailedTriesReport;
use crate::calls::CallHandler;

/// The response is a `RedisRejections`.
pub(in crate::calls) const REDIS_REJECTIONS: &[u8] = b"redis-rejections";
/// The name is followed by an `AssignmentTable`, and the response is another.
pub(in crate::calls) const REDIS_ASSIGNMENTS: &[u8] = b"redis-assignments:";
/// The response is a `ListPasswordlessResponse`.
pub(in crate::calls) const PASSWORDLESS: &[u8] = b"passwordless";
/// The response is a `TopReport`.
pub(in crate::calls) const TOP: &[u8] = b"top";
/// The response is a `TrendsReport`.
pub(in crate::calls) const TRENDS: &[u8] = b"trends";
/// The response is a `NodeLatency`.
pub(in crate::calls) const LATENCY: &[u8] = b"latency";
/// The response is a `FailedTriesReport`.
pub(in crate::calls) const FAILED_TRIES: &[u8] = b"failed-tries";

impl CallHandler {
    pub(in crate::calls) fn serve_peer_queries(self: &Arc<Self>) {
        // The node owns the callback, so a strong reference would form a cycle.
        let calls = Arc::downgrade(self);
        self.node.set_query_handler(move |request| {
            let calls = calls.upgrade().ok_or(PeerQueryError::Unreachable)?;
            match request {
                REDIS_REJECTIONS => Ok(calls.local_redis_rejections().encode_to_vec()),
                PASSWORDLESS => Ok(calls.local_passwordless().encode_to_vec()),
                TOP => Ok(calls.local_top().encode_to_vec()),
                TRENDS => Ok(calls.local_trends().encode_to_vec()),
                LATENCY => Ok(calls.local_latency().encode_to_vec()),
                FAILED_TRIES => Ok(FailedTriesReport::new(calls.local_failed_tries()).encode_to_vec()),
                _ => request
                    .strip_prefix(REDIS_ASSIGNMENTS)
                    .and_then(|table| calls.merge_redis_assignments(table))
                    .ok_or(PeerQueryError::Unsupported),
            }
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

    pub(in crate::calls) async fn query_peers<T: Message + Default>(
        &self,
        query: &[u8],
    ) -> BTreeMap<NodeNumber, Result<T, PeerQueryError>> {
        let decode = |bytes: Vec<u8>| T::decode(bytes.as_slice()).map_err(|_| PeerQueryError::Unsupported);
        let responses = self.node.query_peers(query).await;
        responses.into_iter().map(|(node, response)| (node, response.and_then(decode))).collect()
    }
}
