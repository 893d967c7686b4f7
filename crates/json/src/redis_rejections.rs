//! JSON for the Redis commands that the nodes have rejected.

use leasehold_proto::v1::{RedisRejection, RedisRejections};
use serde::Serialize;

use crate::non_empty;

#[derive(Debug, Serialize)]
pub(crate) struct RedisRejectionsJson<'a> {
    entries: Vec<RedisRejectionJson<'a>>,
    unreachable_nodes: &'a [u64],
}

#[derive(Debug, Serialize)]
struct RedisRejectionJson<'a> {
    namespace: &'a str,
    client_name: Option<&'a str>,
    library: Option<&'a str>,
    address: &'a str,
    kind: &'a str,
    command: &'a str,
    message: &'a str,
    count: u64,
    age_ms: u64,
    nodes: &'a [u64],
}

impl<'a> From<&'a RedisRejections> for RedisRejectionsJson<'a> {
    fn from(RedisRejections { entries, unreachable_nodes }: &'a RedisRejections) -> Self {
        Self { entries: entries.iter().map(Into::into).collect(), unreachable_nodes }
    }
}

impl<'a> From<&'a RedisRejection> for RedisRejectionJson<'a> {
    fn from(entry: &'a RedisRejection) -> Self {
        Self {
            namespace: &entry.namespace,
            client_name: non_empty(&entry.client_name),
            library: non_empty(&entry.library),
            address: &entry.address,
            kind: &entry.kind,
            command: &entry.command,
            message: &entry.message,
            count: entry.count,
            age_ms: entry.age_ms,
            nodes: &entry.nodes,
        }
    }
}
