//! Finds the namespaces that Redis clients use without a password.
//!
//! Redis has no way to name a namespace, so the password selects it. If a team rolls out a token for another namespace,
//! its old and new replicas take different locks for the same key. `leasehold access grant` checks for that.

use leasehold_proto::v1;
use prost::Message;

use super::AdminCalls;
use crate::auth::ClientContext;
use crate::calls::context::{CallTiming, PeerQueryHandler};
use crate::error::CallResult;

/// The peer query whose response is a `ListPasswordlessResponse`.
const QUERY: &[u8] = b"passwordless";

impl AdminCalls {
    /// Queries all nodes, because the Redis port and its passwords are settings of each node.
    pub(crate) async fn list_passwordless(
        &self,
        _: v1::ListPasswordlessRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::ListPasswordlessResponse> {
        self.context.check_secret(&client)?;
        self.access_barrier(time).await?;
        if self.context.state().is_token_required() {
            return Ok(v1::ListPasswordlessResponse::default());
        }
        let (mut reports, _missing) = self.context.collect_reports::<v1::ListPasswordlessResponse>(QUERY).await;
        reports.push(self.local_passwordless());
        let mut namespaces: Vec<String> = reports.into_iter().flat_map(|report| report.namespaces).collect();
        namespaces.sort_unstable();
        namespaces.dedup();
        Ok(v1::ListPasswordlessResponse { namespaces })
    }

    fn local_passwordless(&self) -> v1::ListPasswordlessResponse {
        let redis = &self.context.options().redis;
        let is_open = self.context.options().redis_port != 0 && redis.passwords.is_empty();
        v1::ListPasswordlessResponse { namespaces: is_open.then(|| redis.namespace.clone()).into_iter().collect() }
    }
}

impl PeerQueryHandler for AdminCalls {
    fn respond(&self, query: &[u8]) -> Option<Vec<u8>> {
        (query == QUERY).then(|| self.local_passwordless().encode_to_vec())
    }
}
