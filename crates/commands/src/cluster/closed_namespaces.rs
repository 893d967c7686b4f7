//! The part of `cluster status` and `cluster health` about namespaces that are closed to Redis clients.

use leasehold_client::{ClientOptions, OwningSide, StatusResponse, redis_moves};
use leasehold_command_io::output::sanitize;
use serde::Serialize;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Owner {
    Unknown,
    Redis,
    Cluster,
}

#[derive(Debug, Serialize)]
pub(crate) struct ClosedNamespace {
    namespace: String,
    /// `None` if it is closed to all Redis users.
    user: Option<String>,
    owner: Owner,
    reason: String,
}

impl ClosedNamespace {
    /// Reads the state of one node, because the status must also work without a quorum. Returns `None` if that fails,
    /// or if the client lacks a token and therefore got a reduced status.
    pub(super) async fn list(options: &ClientOptions, status: &StatusResponse) -> Option<Vec<Self>> {
        // The status shows which nodes respond.
        let is_down = |address: &String| status.nodes.iter().any(|node| !node.up && node.address == *address);
        let mut options = options.clone();
        options.endpoints.sort_by_key(is_down);
        let closed = redis_moves(&options, true).await.ok()?.moves.into_iter().filter(|record| record.closed);
        let closed = closed.map(|record| Self {
            owner: match record.owner() {
                OwningSide::Unspecified => Owner::Unknown,
                OwningSide::Redis => Owner::Redis,
                OwningSide::Cluster => Owner::Cluster,
            },
            namespace: record.namespace,
            user: Some(record.user).filter(|user| !user.is_empty()),
            reason: record.closed_reason,
        });
        Some(closed.collect())
    }

    /// Describes the namespaces whose clients may have no open side: after a restore, or an interrupted move to Redis.
    pub(crate) async fn find_problems(options: &ClientOptions, status: &StatusResponse) -> Vec<String> {
        match Self::list(options, status).await {
            Some(closed) => closed.iter().filter(|it| it.owner != Owner::Redis).map(Self::describe).collect(),
            None => vec!["no node has reported whether a namespace is closed to Redis clients".to_owned()],
        }
    }

    pub(super) fn describe(&self) -> String {
        let scope = self.user.as_ref().map(|user| format!("for the user {user:?}, ")).unwrap_or_default();
        sanitize(&format!("{scope}{}", self.reason))
    }
}
