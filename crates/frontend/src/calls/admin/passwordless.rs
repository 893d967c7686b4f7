//! Finds the namespaces that Redis clients use without a password.
//!
//! Redis has no way to name a namespace, so the password selects it. If a team rolls out a token for another namespace,
//! its old and new replicas take different locks for the same key. `leasehold access grant` checks for that.

use leasehold_proto::v1;

use crate::auth::ClientContext;
use crate::calls::CallHandler;
use crate::calls::context::{CallTiming, PASSWORDLESS};
use crate::error::CallResult;

impl CallHandler {
    /// Queries all nodes, because the Redis port and its passwords are settings of each node.
    pub(crate) async fn list_passwordless(
        &self,
        _: v1::ListPasswordlessRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::ListPasswordlessResponse> {
        self.check_secret(&client)?;
        self.access_barrier(time).await?;
        if self.node.state().is_token_required() {
            return Ok(v1::ListPasswordlessResponse::default());
        }
        let (mut reports, _missing) = self.collect_reports::<v1::ListPasswordlessResponse>(PASSWORDLESS).await;
        reports.push(self.local_passwordless());
        let mut namespaces: Vec<String> = reports.into_iter().flat_map(|report| report.namespaces).collect();
        namespaces.sort_unstable();
        namespaces.dedup();
        Ok(v1::ListPasswordlessResponse { namespaces })
    }

    pub(in crate::calls) fn local_passwordless(&self) -> v1::ListPasswordlessResponse {
        let redis = &self.options.redis;
        let is_open = self.options.redis_port != 0 && redis.passwords.is_empty();
        v1::ListPasswordlessResponse { namespaces: is_open.then(|| redis.namespace.clone()).into_iter().collect() }
    }
}
