//! Reports rejected Redis commands to the operator, because some libraries swallow the error reply.

mod table;

use std::net::SocketAddr;

use leasehold_consensus::clock::Clock;
use leasehold_proto::v1;
use leasehold_state_machine::{Role, truncated};

pub(super) use self::table::RejectionTable;
use self::table::entry_key;
use crate::auth::ClientContext;
use crate::calls::CallHandler;
use crate::calls::context::peer_queries;

const NAME_BYTES_MAX: usize = 64;
const MESSAGE_BYTES_MAX: usize = 512;

/// A Redis command that was rejected for a reason that a retry cannot cure.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RedisRejection<'a> {
    pub(crate) namespace: &'a str,
    /// From `CLIENT SETNAME`. May be empty.
    pub(crate) client_name: &'a str,
    /// From `CLIENT SETINFO`. May be empty.
    pub(crate) library: &'a str,
    pub(crate) peer: SocketAddr,
    pub(crate) kind: &'static str,
    pub(crate) command: &'a str,
    /// The reason. For a policy, it names the setting to change. It is logged, so it must contain no keys or values.
    pub(crate) message: &'a str,
}

impl CallHandler {
    /// Counts a rejection, and logs its first occurrence.
    pub(crate) fn record_redis_rejection(&self, rejection: RedisRejection<'_>) {
        let RedisRejection { namespace, client_name, library, peer, kind, command, message } = rejection;
        let [client_name, library, command] =
            [client_name, library, command].map(|name| truncated(name, NAME_BYTES_MAX));
        let message = truncated(message, MESSAGE_BYTES_MAX);
        let rejection = RedisRejection { client_name, library, command, message, ..rejection };
        let should_log = self.redis_rejections.lock().record(rejection, Clock::system().monotonic());
        if should_log {
            let [client, library] = [client_name, library].map(leasehold_json::non_empty);
            // `debug bundle` recognizes by the `namespace` field that this line contains names.
            tracing::warn!(
                namespace, client, library, %peer, command, kind, reason = message,
                "rejected a Redis command; `leasehold cluster status` counts further occurrences"
            );
        }
    }

    pub(super) fn local_redis_rejections(&self) -> v1::RedisRejections {
        let entries = self.redis_rejections.lock().list(Clock::system().monotonic());
        v1::RedisRejections { entries, ..Default::default() }
    }

    /// Returns the cluster status with the rejections of all nodes and the warnings about Dapr, for the
    /// namespaces that `client` may read.
    pub(crate) async fn status_with_redis_rejections(&self, client: &ClientContext) -> v1::StatusResponse {
        let query = self.query_peers::<v1::RedisRejections>(peer_queries::REDIS_REJECTIONS);
        let (status, mut responses) = tokio::join!(Box::pin(self.cluster_status()), Box::pin(query));
        responses.insert(self.node.id(), Ok(self.local_redis_rejections()));
        let mut all = v1::RedisRejections::default();
        for (node, response) in responses {
            let with_node = |entry| v1::RedisRejection { nodes: vec![node], ..entry };
            match response {
                Ok(response) => all.entries.extend(response.entries.into_iter().map(with_node)),
                Err(_) => all.unreachable_nodes.push(node),
            }
        }
        merge_entries(&mut all.entries);
        let state = self.node.state();
        all.entries.retain(|entry| client.check_role(&state, Role::Read, &entry.namespace).is_ok());
        let warnings = self.app_ids.warnings(state.now());
        let warnings = warnings.filter(|(namespace, _)| client.check_role(&state, Role::Read, namespace).is_ok());
        let advice = [status.advice].into_iter().chain(warnings.map(|(_, warning)| warning));
        let advice = advice.filter(|text| !text.is_empty()).collect::<Vec<_>>().join("; ");
        v1::StatusResponse { redis_rejections: Some(all), advice, ..status }
    }
}

/// Merges the entries of different nodes that have the same key into the most recent one, and sorts them by key.
fn merge_entries(entries: &mut Vec<v1::RedisRejection>) {
    entries.sort_by(|a, b| (entry_key(a), a.age_ms).cmp(&(entry_key(b), b.age_ms)));
    entries.dedup_by(|older, latest| {
        let is_duplicate = entry_key(older) == entry_key(latest);
        if is_duplicate {
            latest.count = latest.count.saturating_add(older.count);
            latest.nodes.append(&mut older.nodes);
            latest.nodes.sort_unstable();
        }
        is_duplicate
    });
}
