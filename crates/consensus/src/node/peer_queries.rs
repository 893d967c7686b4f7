//! Lets a frontend query the frontends of the other nodes. Requests and responses are opaque to this crate.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_proto::peer as pb;
use parking_lot::RwLock;
use tonic::{Code, Status};

use super::Node;
use crate::raft::membership;
use crate::transport::{ConnectionPurpose, Transport};
use crate::types::{Member, NodeNumber, RaftId};

/// The timeout on a fast network.
const QUERY_TIMEOUT: Duration = Duration::from_millis(500);

/// Why a node returned no response to a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerQueryError {
    /// The node is down, is starting or stopping, or did not respond in time.
    Unreachable,
    /// The node's version does not have this query, as during a rolling upgrade. The connection remains usable.
    Unsupported,
}

type QueryResult = Result<Vec<u8>, PeerQueryError>;
type Callback = Box<dyn Fn(&[u8]) -> QueryResult + Send + Sync>;

/// The frontend's callback, once it is registered.
#[derive(Clone, Default)]
pub(crate) struct QueryHandler(Arc<RwLock<Option<Callback>>>);

impl QueryHandler {
    pub(super) fn handle(&self, request: &pb::QueryRequest) -> Result<pb::QueryResponse, Status> {
        match self.0.read().as_ref().map(|callback| callback(&request.payload)) {
            Some(Ok(payload)) => Ok(pb::QueryResponse { payload: payload.into() }),
            Some(Err(PeerQueryError::Unsupported)) => Err(Status::unimplemented("unknown query")),
            Some(Err(PeerQueryError::Unreachable)) | None => Err(Status::unavailable("this node serves no clients")),
        }
    }
}

impl Node {
    /// Registers the callback that responds to [`Node::query_peers`] of other nodes. It must not block.
    pub fn set_query_handler(&self, callback: impl Fn(&[u8]) -> QueryResult + Send + Sync + 'static) {
        *self.instance.query_handler.0.write() = Some(Box::new(callback));
    }

    /// Sends `request` to all other nodes concurrently, with a short timeout. Needs no leader.
    pub async fn query_peers(&self, request: &[u8]) -> BTreeMap<NodeNumber, QueryResult> {
        let instance = self.instance();
        let peers = membership::peers(&instance.raft).into_iter().filter(|(id, _)| id.number() != self.id());
        let queries = peers.map(|(id, member)| async move {
            (id.number(), query_peer(&instance.transport, id, &member, request).await)
        });
        let mut results = BTreeMap::new();
        for (node, result) in join_all(queries).await {
            // A node that is rejoining appears in the membership twice, and responds only under its new Raft id.
            if results.get(&node).is_none_or(QueryResult::is_err) {
                results.insert(node, result);
            }
        }
        results
    }
}

async fn query_peer(transport: &Transport, id: RaftId, member: &Member, request: &[u8]) -> QueryResult {
    let request = transport.request_to(id, member, pb::QueryRequest { payload: request.to_vec().into() });
    let call = async { transport.member_client(id, member, ConnectionPurpose::Query)?.query(request).await };
    match tokio::time::timeout(transport.timing.call_timeout(QUERY_TIMEOUT), call).await {
        Ok(Ok(response)) => Ok(response.into_inner().payload.into()),
        Ok(Err(status)) if status.code() == Code::Unimplemented => Err(PeerQueryError::Unsupported),
        Ok(Err(_)) => {
            transport.handle_rpc_error(id, member, ConnectionPurpose::Query);
            Err(PeerQueryError::Unreachable)
        }
        // The connection is kept: its handshake may only be slow, and keep-alives close it if it is dead.
        Err(_) => Err(PeerQueryError::Unreachable),
    }
}
