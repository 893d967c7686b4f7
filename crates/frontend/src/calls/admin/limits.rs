//! Reads and changes limits.

use leasehold_proto::v1;
use leasehold_state_machine::{
    ChangeLimits, Limit, LimitChange, LimitChangeOutcome, Limits, NamespaceUsage, Operation, Outcome,
};

use super::AdminCalls;
use crate::auth::ClientContext;
use crate::auth::audit::AuditAction;
use crate::calls::context::{ALL_NAMESPACES, CallTiming};
use crate::error::{CallError, CallResult};
use crate::metrics::limit_use;
use crate::{convert, validate};

impl AdminCalls {
    /// Returns the limits of a namespace or of the whole cluster.
    pub(crate) async fn get_limits(
        &self,
        message: v1::GetLimitsRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::GetLimitsResponse> {
        let namespace = validate::namespace_or_all(message.namespace)?;
        let scope = namespace.as_deref().unwrap_or(ALL_NAMESPACES);
        self.context.prepare_read(message.stale, time, &client, scope).await?;
        drop(self.context.authorized_state(&client, scope)?);
        Ok(v1::GetLimitsResponse { limits: self.limits_with_usage(namespace.as_deref()).await })
    }

    pub(crate) async fn set_limits(
        &self,
        message: v1::SetLimitsRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::SetLimitsResponse> {
        self.context.check_health()?;
        let namespace = validate::namespace_or_all(message.namespace)?;
        let fixed_limits = self.context.state().cluster_usage();
        let changes = validate::limit_changes(&message.changes, namespace.as_deref(), &fixed_limits)?;
        let change = ChangeLimits { namespace: namespace.clone(), changes: changes.clone() };
        let audit = self.context.begin_audit(client, AuditAction::SetLimits(change.clone()));
        let changed = async {
            self.context.check_may_administer(&client, namespace.as_deref().unwrap_or(ALL_NAMESPACES))?;
            let operation = Operation::ChangeLimits(change);
            match self.context.submit_audited(&client, operation, time.deadline()).await?.into_certain()? {
                Outcome::LimitsChanged(changed) if changed.len() == changes.len() => Ok(changed),
                other => Err(CallError::from_outcome(other, "ChangeLimits")),
            }
        };
        let changed = audit.finish(changed.await, |_| "done")?;
        // The change is committed, so the call must not fail. If the barrier fails, the reported usage may be slightly
        // stale.
        let _best_effort = self.context.read_barrier(time).await;
        let mut limits = self.limits_with_usage(namespace.as_deref()).await;
        let to_message = |(changed, change): (&LimitChangeOutcome, &LimitChange)| {
            let index = limits.iter().position(|info| info.name == changed.limit.name())?;
            let mut limit = std::mem::take(&mut limits[index]);
            // Use the value from the outcome. This node may not have applied the change yet, or may have applied a
            // later one.
            (limit.value, limit.own) = (changed.new_value, namespace.is_some() && change.value.is_some());
            Some(v1::LimitChanged { value_before: changed.old_value, limit: Some(limit) })
        };
        Ok(v1::SetLimitsResponse { limits: changed.iter().zip(&changes).filter_map(to_message).collect() })
    }

    /// Returns all limits and their usage from the local state. Without a namespace, the fixed cluster-wide limits are
    /// appended.
    async fn limits_with_usage(&self, namespace: Option<&str>) -> Vec<v1::LimitInfo> {
        let (effective, defaults, overridden, fixed_limits) = {
            let state = self.context.state();
            let cluster = state.cluster_limits().clone();
            match namespace {
                None => (cluster, Limits::default(), Vec::new(), state.cluster_usage().to_vec()),
                Some(name) => (state.limits(name).into_owned(), cluster, state.overridden_limits(name), Vec::new()),
            }
        };
        let info = |limit: Limit| {
            convert::namespace_limit(limit, limit.get(&effective), limit.get(&defaults), overridden.contains(&limit))
        };
        let mut limits: Vec<v1::LimitInfo> = Limit::ALL.into_iter().map(info).collect();
        let (used, used_by) = match namespace {
            Some(name) => (self.context.state().lease_count_in(name), String::new()),
            None => {
                let has_cluster_limit = |usage: &NamespaceUsage| usage.leases_max == effective.leases_max;
                let fullest = limit_use::fullest_namespaces(self.context.node(), 1, has_cluster_limit).await.pop();
                fullest.map_or((0, String::new()), |usage| (usage.lease_count, usage.namespace.to_string()))
            }
        };
        if let Some(leases) = limits.iter_mut().find(|info| info.name == Limit::LeasesMax.name()) {
            (leases.used, leases.used_by) = (Some(used), used_by);
        }
        limits.extend(fixed_limits.into_iter().map(convert::cluster_limit));
        limits
    }
}
