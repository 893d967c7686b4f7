//! Reports rejected Redis commands to the operator, because some libraries swallow the error reply.

mod table;

use std::net::SocketAddr;

use futures_util::future::BoxFuture;
use leasehold_consensus::clock::Clock;
use leasehold_proto::v1;
use leasehold_state_machine::{Role, truncated};
use parking_lot::Mutex;
use prost::Message;

use self::table::{RejectionTable, entry_key};
use crate::auth::ClientContext;
use crate::calls::admin::{ApiReport, ApiReporter};
use crate::calls::context::{CallContext, PeerQueryHandler};

/// The peer query whose response is a `RedisRejections`.
const QUERY: &[u8] = b"redis-rejections";
const NAME_BYTES_MAX: usize = 64;
const MESSAGE_BYTES_MAX: usize = 512;

/// A Redis command that was rejected for a reason that a retry cannot cure.
#[derive(Debug, Clone, Copy)]
pub(super) struct RedisRejection<'a> {
    pub(super) namespace: &'a str,
    /// From `CLIENT SETNAME`. May be empty.
    pub(super) client_name: &'a str,
    /// From `CLIENT SETINFO`. May be empty.
    pub(super) library: &'a str,
    pub(super) peer: SocketAddr,
    pub(super) kind: &'static str,
    pub(super) command: &'a str,
    /// The reason. For a policy, it names the setting to change. It is logged, so it must contain no keys or values.
    pub(super) message: &'a str,
}

/// The commands that this node has rejected. A node without a Redis port has one too, and reports those of the others.
#[derive(Default)]
pub(crate) struct RejectedCommands(Mutex<RejectionTable>);

impl RejectedCommands {
    /// Counts a rejection, and logs its first occurrence.
    pub(super) fn record(&self, rejection: RedisRejection<'_>) {
        let RedisRejection { namespace, client_name, library, peer, kind, command, message } = rejection;
        let [client_name, library, command] =
            [client_name, library, command].map(|name| truncated(name, NAME_BYTES_MAX));
        let message = truncated(message, MESSAGE_BYTES_MAX);
        let rejection = RedisRejection { client_name, library, command, message, ..rejection };
        let should_log = self.0.lock().record(rejection, Clock::system().monotonic());
        if should_log {
            let [client, library] = [client_name, library].map(leasehold_json::non_empty);
            // `debug bundle` recognizes by the `namespace` field that this line contains names.
            tracing::warn!(
                namespace, client, library, %peer, command, kind, reason = message,
                "rejected a Redis command; `leasehold cluster status` counts further occurrences"
            );
        }
    }

    fn local_rejections(&self) -> v1::RedisRejections {
        let entries = self.0.lock().list(Clock::system().monotonic());
        v1::RedisRejections { entries, ..Default::default() }
    }

    /// Returns the rejections of all nodes, in the namespaces that `client` may read.
    async fn collect(&self, context: &CallContext, client: &ClientContext) -> v1::RedisRejections {
        let mut responses = context.query_peers::<v1::RedisRejections>(QUERY).await;
        responses.insert(context.node().id(), Ok(self.local_rejections()));
        let mut all = v1::RedisRejections::default();
        for (node, response) in responses {
            let with_node = |entry| v1::RedisRejection { nodes: vec![node], ..entry };
            match response {
                Ok(response) => all.entries.extend(response.entries.into_iter().map(with_node)),
                Err(_) => all.unreachable_nodes.push(node),
            }
        }
        merge_entries(&mut all.entries);
        let state = context.state();
        all.entries.retain(|entry| client.check_role(&state, Role::Read, &entry.namespace).is_ok());
        all
    }
}

impl PeerQueryHandler for RejectedCommands {
    fn respond(&self, query: &[u8]) -> Option<Vec<u8>> {
        (query == QUERY).then(|| self.local_rejections().encode_to_vec())
    }
}

impl ApiReporter for RejectedCommands {
    fn report<'a>(&'a self, context: &'a CallContext, client: &'a ClientContext) -> BoxFuture<'a, ApiReport> {
        Box::pin(async move {
            ApiReport { redis_rejections: Some(self.collect(context, client).await), ..Default::default() }
        })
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
